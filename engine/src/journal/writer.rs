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
use std::thread;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use twostep_net::{FileWrite, Sleeper, WakeUp, queue};

pub use self::space::RESERVED_SEGMENTS;
use super::appender::{Appender, NoRoom};
use super::maker::{Maker, Spare};
use super::record;
use super::segment::RetiredSegment;
use super::shared::{Chunk, Shared, body_bytes};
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
}

/// When the next write is due.
pub(super) enum Due {
    Now,
    At(Instant),
    Never,
}

/// The node stops, and the remaining records are lost.
struct Stopped;

impl Writer {
    /// Works until the node stops and everything is durable, or cannot become so. Lends itself to a
    /// loop with a ring whenever that can do the work.
    pub fn run(
        mut self: Box<Self>,
        mut sleeper: Sleeper,
        to_loop: &SyncSender<Box<Writer>>,
        from_loop: &Receiver<Box<Writer>>,
    ) {
        self.report();
        loop {
            let now = Instant::now();
            let Ok(due) = self.turn(now) else { return };
            if self.shared.has_ring.load(Ordering::Relaxed)
                && !self.shared.is_stopping()
                && !self.has_chores()
                && self.appender.can_write_apart()
            {
                let loop_waker = self.loop_waker.clone();
                let lent = to_loop.send(self).ok().map(|()| loop_waker.wake());
                match lent.and_then(|()| from_loop.recv().ok()) {
                    Some(back) => self = back,
                    None => return,
                }
                continue;
            }
            match due {
                Due::Now => {}
                Due::At(at) => sleeper.wait(now, false, Some(at)),
                Due::Never => sleeper.wait(now, false, None),
            }
        }
    }

    /// One turn of the thread. Returns when the next one is due.
    fn turn(&mut self, now: Instant) -> Result<Due, Stopped> {
        // The flag is read before the queue, so the last turn sees all records.
        let stopping = self.shared.is_stopping();
        let mut begun_at = None;
        while self.encode(now).is_err() {
            let fitted = begun_at.replace(self.pending.seq) != Some(self.pending.seq);
            assert!(fitted, "a segment has room for the largest record");
            self.commit()?;
            self.begin_segment()?;
        }
        if stopping {
            self.appender.mark();
        }
        let due = self.due(now);
        if self.appender.buffered() > 0 && (stopping || matches!(due, Due::Now)) {
            self.commit()?;
            self.tend();
            return Ok(Due::Now);
        }
        self.tend();
        match self.due(now) {
            _ if !self.chunks.is_empty() => Ok(Due::Now),
            Due::Never if stopping => Err(Stopped),
            _ if stopping => Ok(Due::Now),
            // Nobody wakes the writer when old segments become useless.
            Due::Never if self.shared.on_reserve.load(Ordering::Relaxed) => {
                Ok(Due::At(now + RETRY))
            }
            due => Ok(due),
        }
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
        let patience = (pending.took * LAZY_WRITES).clamp(QUIET, LAZY_MAX);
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

    /// Makes all encoded records durable, and retries until that succeeds.
    fn commit(&mut self) -> Result<(), Stopped> {
        let (begun, has_records) = (Instant::now(), self.pending.records > 0);
        if self.appender.buffered() == 0 {
            return Ok(());
        }
        self.pending.begun = Some((begun, self.appender.buffered()));
        self.shared.begin(begun);
        while let Err(error) = self.appender.commit() {
            self.trouble(&error, "cannot write the journal")?;
            self.shared.begin(Instant::now());
        }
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
        pending.took = begun.elapsed();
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

    /// Reports an error and waits for the next attempt, unless the node stops.
    fn trouble(&mut self, error: &io::Error, what: &str) -> Result<(), Stopped> {
        if self.shared.fails(error, what) {
            warn!("{what}: {error}; the node will retry until it works");
            self.loop_waker.wake();
        }
        if self.shared.is_stopping() {
            return Err(Stopped);
        }
        self.shared.end();
        thread::sleep(RETRY);
        Ok(())
    }

    fn relief(&mut self) {
        if self.shared.works() {
            info!("the journal can be written again");
            self.loop_waker.wake();
        }
    }
}
