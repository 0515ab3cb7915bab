//! The thread that compresses the batches of a client's producers, so that its loop never waits for that.

use std::sync::mpsc::{Sender, channel};

type Job = Box<dyn FnOnce() + Send>;

/// The thread begins with the first job, and ends after this is dropped. Each pipeline bounds its own jobs.
#[derive(Debug, Default)]
pub(crate) struct Compressor(Option<Sender<Job>>);

impl Compressor {
    /// Returns false if there can be no thread.
    pub fn start(&mut self) -> bool {
        if self.0.is_none() {
            let (sender, jobs) = channel::<Job>();
            let thread = std::thread::Builder::new().name("twostep-lz4".to_owned());
            let spawned = thread.spawn(move || jobs.into_iter().for_each(|job| job()));
            self.0 = spawned.ok().map(|_| sender);
        }
        self.0.is_some()
    }

    pub fn run(&self, job: impl FnOnce() + Send + 'static) {
        let sender = self.0.as_ref().expect("the thread has started");
        sender.send(Box::new(job)).expect("no job panics");
    }
}
