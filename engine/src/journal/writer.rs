//! Makes records durable, in groups.
//!
//! ```text
//!  loop ── chunk of records ──► queue ──► encode ─► one durable write ─► durable: a turn of the loop
//!       ◄── empty chunk ───────                      ▲
//!                            maker: makes segments ──┘  from old ones
//! ```
//!
//! The writer runs on a thread of its own, or on a loop with `io_uring` (`in_ring`).
//!
//! *Rules.* The next group holds everything that arrived during the last write, up to
//! [`GROUP_BYTES_MAX`]. No timer delays a record that the node waits for. Other records ride with the
//! next group, since a write of their own would delay that one. They wait for ten times as long as a
//! write takes, from [`QUIET`] to [`LAZY_MAX`]. After as long without work, the writer adds a mark
//! that states how far the journal is durable ([`super::scan`]).
//!
//! *Errors.* The writer repeats a failed write every [`RETRY`], with the same bytes at the same
//! place, until it succeeds. Meanwhile no further record counts as durable, and
//! [`JournalState`](crate::machine::JournalState) reports the problem.
//!
//! *Cost.* Each group costs one write to reserved space. On the thread it also wakes two threads.
//! Warm buffers allocate nothing.

mod space;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

use tracing::{info, warn};
use twostep_net::{FileWrite, WakeUp, queue};

pub use self::space::RESERVED_SEGMENTS;
use super::appender::{Appender, NoRoom};
use super::maker::{Maker, Spare};
use super::record;
use super::segment::RetiredSegment;
use super::shared::{Chunk, Shared, body_bytes};
use crate::platform::{self, Next, Task};
use crate::types::RecordSeq;

/// A group of this length takes no further chunk. Bytes.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// The longest time for which a record waits for others, on a slow disk.
pub const LAZY_MAX: Duration = Duration::from_millis(500);
/// The same on a fast disk.
pub const QUIET: Duration = Duration::from_millis(20);
/// The time between two attempts after an error.
pub const RETRY: Duration = Duration::from_millis(100);
/// Records that nobody waits for wait as long as this many writes take.
const LAZY_WRITES: u32 = 10;

/// The writer's side of a journal.
#[derive(Debug)]
pub(super) struct Writer {
    pub appender: Appender,
    pub spare: Option<Spare>,
    pub chunks: queue::Receiver<Chunk>,
    pub spent: queue::Sender<Chunk>,
    pub shared: Arc<Shared>,
    pub maker: Maker,
    pub loop_waker: WakeUp,
    /// The most bytes of all files; 0 means no limit.
    pub quota_bytes: u64,
    pub pending: Pending,
    /// Segments that the maker should recycle or remove.
    pub retired: Vec<RetiredSegment>,
}

/// What is encoded and may not be durable.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// The newest record, as the replica numbers it.
    seq: RecordSeq,
    records: usize,
    body_bytes: usize,
    /// Whether the replica waits for one of the records.
    urgent: bool,
    /// When the oldest record arrived that may wait.
    since: Option<Instant>,
    /// The rest of a chunk that needs the next segment.
    rest: Option<Chunk>,
    /// Whether the maker creates a segment.
    asked: bool,
    /// When the last write began, and the length of its entries.
    begun: Option<(Instant, usize)>,
    /// How long it took.
    took: Duration,
    /// The next attempt, after an error.
    retry_at: Option<Instant>,
    /// Since when records wait for the next segment.
    lacks_segment_since: Option<Instant>,
}

/// When the next write is due.
pub(super) enum Due {
    Now,
    At(Instant),
    Never,
}

/// Why the writer cannot continue in this turn.
enum Blocked {
    /// The error was reported.
    Failed,
    /// The maker has not made the next segment yet.
    LacksSegment,
}

/// Works until the node stops and everything is durable, or cannot become so. Lends the writer to a
/// loop with a ring whenever that can do the work.
pub(super) struct WriterTask {
    writer: Option<Box<Writer>>,
    to_loop: SyncSender<Box<Writer>>,
    from_loop: Receiver<Box<Writer>>,
    /// A node that stops waits this long for a segment.
    gives_up_at: Option<Instant>,
}

impl WriterTask {
    pub fn new(
        writer: Box<Writer>,
        to_loop: SyncSender<Box<Writer>>,
        from_loop: Receiver<Box<Writer>>,
    ) -> WriterTask {
        writer.report();
        WriterTask {
            writer: Some(writer),
            to_loop,
            from_loop,
            gives_up_at: None,
        }
    }

    /// Blocks until the loop gives the writer back. A task that slept would be woken for each chunk.
    fn lend(&mut self) -> Option<Box<Writer>> {
        let writer = self.writer.take()?;
        let loop_waker = writer.loop_waker.clone();
        self.to_loop.send(writer).ok()?;
        loop_waker.wake();
        self.from_loop.recv().ok()
    }
}

impl Task for WriterTask {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        let Some(writer) = &mut self.writer else {
            return Next::Never;
        };
        if let Some(at) = writer
            .pending
            .retry_at
            .filter(|at| now < *at && !is_stopping)
        {
            return Next::At(at);
        }
        match writer.turn(now, is_stopping) {
            Ok(_) if !is_stopping && writer.fits_ring() => {
                self.writer = self.lend();
                Next::Now
            }
            Ok(next) => next,
            Err(Blocked::Failed) if is_stopping => Next::Never,
            Err(Blocked::Failed) => {
                Next::At(*writer.pending.retry_at.insert(platform::now() + RETRY))
            }
            Err(Blocked::LacksSegment) if is_stopping => {
                match *self.gives_up_at.get_or_insert(now + RETRY) {
                    at if now < at => Next::At(at),
                    _ => Next::Never,
                }
            }
            // Nobody wakes the writer when old segments become useless.
            Err(Blocked::LacksSegment) => Next::At(now + RETRY),
        }
    }
}

impl Writer {
    fn fits_ring(&mut self) -> bool {
        self.shared.has_ring.load(Ordering::Relaxed)
            && !self.has_chores()
            && self.appender.can_write_apart()
    }

    /// One turn of the task. Returns when the next one is due.
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Result<Next, Blocked> {
        if self.pending.retry_at.take().is_some() {
            self.commit()?;
        }
        let mut begun_at = None;
        while self.encode(now).is_err() {
            let fitted = begun_at.replace(self.pending.seq) != Some(self.pending.seq);
            assert!(fitted, "a segment has room for the largest record");
            self.commit()?;
            self.begin_segment(now)?;
        }
        if is_stopping {
            self.appender.mark();
        }
        let due = self.due(now);
        if self.appender.buffered() > 0 && (is_stopping || matches!(due, Due::Now)) {
            self.commit()?;
            self.tend()?;
            return Ok(Next::Now);
        }
        self.tend()?;
        Ok(match self.due(now) {
            _ if !self.chunks.is_empty() => Next::Now,
            Due::Never if is_stopping => Next::Never,
            Due::At(at) if !is_stopping => Next::At(at),
            Due::Now | Due::At(_) => Next::Now,
            // Nobody wakes the writer when old segments become useless.
            Due::Never if self.shared.on_reserve.load(Ordering::Relaxed) => Next::At(now + RETRY),
            Due::Never => Next::WhenWoken,
        })
    }

    /// Encodes the records that wait, up to a full group.
    pub fn encode(&mut self, now: Instant) -> Result<(), NoRoom> {
        while self.appender.buffered() < GROUP_BYTES_MAX
            && let Some(mut chunk) = self.pending.rest.take().or_else(|| self.chunks.receive())
        {
            while let Some((seq, stored)) = chunk.front() {
                let pending = &mut self.pending;
                if self.appender.append(stored).is_err() {
                    pending.rest = Some(chunk);
                    return Err(NoRoom);
                }
                pending.seq = *seq;
                pending.records += 1;
                pending.body_bytes += body_bytes(stored);
                if record::may_wait(record::kind(stored)) {
                    pending.since.get_or_insert(now);
                } else {
                    pending.urgent = true;
                }
                chunk.pop_front();
            }
            // The loop drops the chunk if it has enough of them.
            let _ = self.spent.send(chunk);
        }
        Ok(())
    }

    /// When to write what is encoded. Encodes a mark if that is due.
    pub fn due(&mut self, now: Instant) -> Due {
        let pending = &self.pending;
        let patience = patience(pending.took);
        let buffered = self.appender.buffered();
        let awaited = self.shared.awaited.load(Ordering::Relaxed) > self.shared.durable().0;
        let since = match buffered {
            0 if self.appender.is_marked() => return Due::Never,
            0 => pending.begun.map(|(begun, _)| begun + pending.took),
            _ if pending.urgent || awaited || buffered >= GROUP_BYTES_MAX => None,
            _ => pending.since,
        };
        if let Some(at) = since.map(|since| since + patience).filter(|at| *at > now) {
            return Due::At(at);
        }
        self.appender.mark();
        // The segment may have no room for a mark.
        if self.appender.buffered() > 0 {
            Due::Now
        } else {
            Due::Never
        }
    }

    /// The write of all encoded records, unless it takes more than one.
    pub fn begin_write(&mut self, now: Instant) -> Option<FileWrite> {
        let bytes = self.appender.buffered();
        let write = self.appender.begin_write()?;
        self.pending.begun = Some((now, bytes));
        self.shared.begin(now);
        Some(write)
    }

    /// Returns whether the write has succeeded. Otherwise the thread must repeat it.
    pub fn end_write(&mut self, write: FileWrite, result: &io::Result<usize>) -> bool {
        let succeeded = matches!(result, Ok(count) if *count == write.range.len());
        self.appender.end_write(write, succeeded);
        if succeeded {
            self.on_durable();
        } else {
            self.pending.urgent = true;
        }
        succeeded
    }

    /// Makes all encoded records durable.
    fn commit(&mut self) -> Result<(), Blocked> {
        let (begun, has_records) = (platform::now(), self.pending.records > 0);
        if self.appender.buffered() == 0 {
            return Ok(());
        }
        self.pending.begun = Some((begun, self.appender.buffered()));
        self.shared.begin(begun);
        let committed = self.appender.commit();
        committed.map_err(|error| self.trouble(&error, "cannot write the journal"))?;
        self.on_durable();
        if has_records {
            self.loop_waker.wake();
        }
        Ok(())
    }

    fn on_durable(&mut self) {
        self.shared.end();
        self.relief();
        let (shared, pending) = (&self.shared, &mut self.pending);
        let (begun, bytes) = pending.begun.expect("a write has begun");
        pending.took = platform::since(begun);
        let mut stats = shared.stats();
        let took = u64::try_from(pending.took.as_nanos()).unwrap_or(u64::MAX);
        stats.syncs.saturating_record(took);
        stats.records += pending.records as u64;
        stats.written_bytes += bytes as u64;
        drop(stats);
        shared.set_durable(pending.seq);
        let records = std::mem::take(&mut pending.records);
        shared.waiting_records.fetch_sub(records, Ordering::Relaxed);
        let body_bytes = std::mem::take(&mut pending.body_bytes);
        shared
            .waiting_bytes
            .fetch_sub(body_bytes, Ordering::Relaxed);
        (pending.urgent, pending.since) = (false, None);
    }

    fn trouble(&mut self, error: &io::Error, what: &str) -> Blocked {
        if self.shared.fails(error, what) {
            warn!("{what}: {error}; the node will retry until it works");
            self.loop_waker.wake();
        }
        self.shared.end();
        Blocked::Failed
    }

    fn relief(&mut self) {
        if self.shared.works() {
            info!("the journal can be written again");
            self.loop_waker.wake();
        }
    }
}

/// How long a mark or a record that nobody waits for is put off, after a write that took this long.
fn patience(took: Duration) -> Duration {
    (took * LAZY_WRITES).clamp(QUIET, LAZY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_waits_for_ten_writes_and_half_a_second_at_most() {
        let waits = [0, 20, 9000].map(|ms| patience(Duration::from_millis(ms)).as_millis());
        assert_eq!(waits, [20, 200, 500]);
    }
}
