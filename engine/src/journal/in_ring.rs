//! The writer on the node's loop: it writes through the loop's `io_uring`, and wakes no thread.
//!
//! ```text
//!  turn n:  encode ─► submit with the sends ─► … ─► turn n + k:  durable, encode the next group
//! ```
//!
//! The loop does only what cannot block. For everything else it passes the whole writer to the
//! journal's thread, and gets it back afterwards: a new segment, pruning, an error, a disk with
//! injected faults. So one side has the writer at a time, and one write is in flight.

use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

use twostep_net::Net;

use super::writer::{Due, Writer};

#[derive(Debug)]
pub(super) struct RingWriter {
    /// None while the thread has it.
    writer: Option<Box<Writer>>,
    in_flight: bool,
    from_thread: Receiver<Box<Writer>>,
    to_thread: Option<SyncSender<Box<Writer>>>,
}

impl RingWriter {
    pub fn new(from_thread: Receiver<Box<Writer>>, to_thread: SyncSender<Box<Writer>>) -> Self {
        RingWriter {
            writer: None,
            in_flight: false,
            from_thread,
            to_thread: Some(to_thread),
        }
    }

    /// Ends the write in flight, if it completes within `patience`.
    pub fn collect(&mut self, net: &mut Net, patience: Duration) {
        // The write of an earlier journal that was given up has no owner.
        let Some((write, result)) = net.written_file(patience) else {
            return;
        };
        if std::mem::take(&mut self.in_flight)
            && let Some(writer) = &mut self.writer
            && !writer.end_write(write, &result)
        {
            self.pass_to_thread();
        }
    }

    /// Submits the next group, if it is due and none is in flight. Returns when the writer has work
    /// without further records, by the loop's clock.
    #[expect(clippy::disallowed_methods, reason = "the simulator has no io_uring")]
    pub fn submit(&mut self, net: &mut Net) -> Option<Instant> {
        if self.writer.is_none() {
            self.writer = self.from_thread.try_recv().ok();
        }
        let writer = self.writer.as_mut().filter(|_| !self.in_flight)?;
        let now = Instant::now();
        if writer.has_chores() || writer.encode(now).is_err() {
            self.pass_to_thread();
            return None;
        }
        match writer.due(now) {
            Due::Now => match net.takes_file_write().then(|| writer.begin_write(now)) {
                Some(Some(write)) => {
                    net.write_file(write);
                    self.in_flight = true;
                }
                _ => self.pass_to_thread(),
            },
            // The loop's clock may be shifted.
            Due::At(at) => return Some(net.now() + (at - now)),
            Due::Never => {}
        }
        None
    }

    /// Lets the thread write the last records and end. With a write in flight it must write nothing
    /// more, because the older write could land last.
    pub fn close(&mut self) {
        if self.writer.is_none() {
            self.writer = self.from_thread.try_recv().ok();
        }
        if !self.in_flight {
            self.pass_to_thread();
        } else if self.writer.take().is_some() {
            self.to_thread = None;
        }
    }

    fn pass_to_thread(&mut self) {
        if let Some((writer, to_thread)) = self.writer.take().zip(self.to_thread.as_ref()) {
            // It fails only if the thread has panicked, and the recorder reports that.
            let _ = to_thread.send(writer);
        }
    }
}
