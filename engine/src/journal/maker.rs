//! Makes the next segments, from [`retired`](super::retired) ones if it can, and removes old ones. It
//! has a thread of its own: a new file or a removed one can take as long as hundreds of syncs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{
    Receiver, RecvTimeoutError, SyncSender, TryRecvError, TrySendError, sync_channel,
};
use std::thread;
use std::time::Duration;

use super::error::JournalError;
use super::format::Owner;
use super::retired::RetiredSegments;
use super::segment::{self, RetiredSegment, Segment};
use crate::disk::folder::Folder;

/// The most tasks that wait for the thread.
const TASKS_MAX: usize = 4;
/// How long the thread rests after a failure. The writer asks again at once, and a full disk may
/// refuse at once.
const REST: Duration = Duration::from_millis(100);

/// The handle of the thread. The thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Maker {
    tasks: SyncSender<Task>,
    made: Receiver<io::Result<Spare>>,
    /// What [`Maker::has_made`] has found.
    found: Option<io::Result<Spare>>,
    /// The length of all retired segments. Bytes.
    retired_bytes: Arc<AtomicU64>,
}

/// A segment that was made ahead.
#[derive(Debug)]
pub(super) struct Spare {
    pub segment: Segment,
    pub is_recycled: bool,
}

#[derive(Debug)]
enum Task {
    Make { number: u64, length: u64 },
    Retire(Vec<RetiredSegment>),
}

impl Maker {
    /// Starts the thread. It calls `wake` when a segment is ready.
    pub fn start(
        folder: Arc<dyn Folder>,
        owner: Owner,
        wake: impl Fn() + Send + 'static,
    ) -> Result<Maker, JournalError> {
        let (tasks, to_do) = sync_channel(TASKS_MAX);
        let (done, made) = sync_channel(TASKS_MAX);
        let retired_bytes = Arc::new(AtomicU64::new(0));
        let mut retired = RetiredSegments::new(Arc::clone(&folder), Arc::clone(&retired_bytes));
        let work = move || {
            while let Ok(task) = to_do.recv() {
                match task {
                    Task::Make { number, length } => {
                        let recycled = retired.recycle(owner, number, length);
                        let is_recycled = recycled.is_some();
                        let create = || segment::create(&*folder, owner, number, length);
                        let segment = recycled.map_or_else(create, Ok);
                        let segment = segment.map(|segment| Spare {
                            segment,
                            is_recycled,
                        });
                        let segment = segment.map_err(|error| match error {
                            JournalError::Io { source, .. } => source,
                            other => io::Error::other(other),
                        });
                        if segment.is_err() {
                            thread::sleep(REST);
                        }
                        if done.send(segment).is_err() {
                            return;
                        }
                        wake();
                    }
                    Task::Retire(segments) => retired.add(segments),
                }
            }
        };
        let thread = thread::Builder::new().name("journal segments".to_owned());
        thread.spawn(work).map_err(JournalError::Thread)?;
        Ok(Maker {
            tasks,
            made,
            found: None,
            retired_bytes,
        })
    }

    /// Requests a segment; false if too many tasks wait.
    pub fn ask(&self, number: u64, length: u64) -> bool {
        self.tasks.try_send(Task::Make { number, length }).is_ok()
    }

    /// The next segment, or why it cannot be created, if that is known within `patience`.
    pub fn wait(&mut self, patience: Duration) -> Option<io::Result<Spare>> {
        if self.found.is_some() {
            return self.found.take();
        }
        match self.made.recv_timeout(patience) {
            Ok(made) => Some(made),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err(ended())),
        }
    }

    pub fn has_made(&mut self) -> bool {
        self.found = self.take();
        self.found.is_some()
    }

    pub fn take(&mut self) -> Option<io::Result<Spare>> {
        self.found.take().or_else(|| match self.made.try_recv() {
            Ok(made) => Some(made),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Err(ended())),
        })
    }

    /// Recycles or removes segments in this order. They stay in `segments` if too many tasks wait.
    pub fn retire(&self, segments: &mut Vec<RetiredSegment>) {
        if segments.is_empty() {
            return;
        }
        let bytes = segments.iter().map(|segment| segment.length).sum();
        self.retired_bytes.fetch_add(bytes, Ordering::Relaxed);
        let task = Task::Retire(std::mem::take(segments));
        if let Err(TrySendError::Full(Task::Retire(back))) = self.tasks.try_send(task) {
            self.retired_bytes.fetch_sub(bytes, Ordering::Relaxed);
            *segments = back;
        }
    }

    /// The length of the files that are not recycled or removed yet.
    pub fn retired_bytes(&self) -> u64 {
        self.retired_bytes.load(Ordering::Relaxed)
    }
}

fn ended() -> io::Error {
    io::Error::other("the thread that creates segments has ended")
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use twostep_crypto::{ClusterId, Epoch, NodeId};

    use super::*;
    use crate::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
    use crate::disk::memory::MemoryFolder;

    /// A writer that asked again after each failure once kept a core busy.
    #[test]
    fn a_full_disk_is_asked_a_few_times_a_second() {
        let disk = DiskFaultHandle::new();
        disk.set(DiskFaults {
            full: true,
            ..disk.faults()
        });
        let folder = FaultyFolder::new(MemoryFolder::new(), disk);
        let owner = Owner {
            cluster: ClusterId([1; 32]),
            epoch: Epoch(0),
            node: NodeId(0),
        };
        let mut maker = Maker::start(folder, owner, || {}).unwrap();
        let begun = Instant::now();
        for _ in 0..3 {
            assert!(maker.ask(1, 1 << 20));
            let refused = maker.wait(Duration::from_secs(10)).expect("an answer");
            assert!(refused.is_err());
        }
        assert!(begun.elapsed() >= 3 * REST, "{:?}", begun.elapsed());
    }
}
