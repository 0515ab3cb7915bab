//! What the journal's writer and the node's loop share. Neither waits for the other.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::record;
use crate::disk::lock;
use crate::machine::JournalState;
use crate::message::record::Record;
use crate::platform;
use crate::types::{Decree, RecordSeq};

/// Records on their way to the writer.
pub(super) type Chunk = VecDeque<(RecordSeq, Record)>;

/// The length of the body that a record holds.
pub(super) fn body_bytes(stored: &Record) -> usize {
    record::batch(stored).map_or(0, |(_, batch)| batch.body().len())
}

/// A write with its sync that takes longer counts as [`JournalState::Slow`].
pub const SLOW_AFTER: Duration = Duration::from_millis(250);
/// One that takes longer counts as [`JournalState::Failed`], since it may never return.
pub const HUNG_AFTER: Duration = Duration::from_secs(2);
/// The longest sync in the histogram. Nanoseconds.
const SYNC_NS_MAX: u64 = 60_000_000_000;

const OK: u8 = 0;
const FULL: u8 = 1;
const FAILED: u8 = 2;

#[derive(Debug)]
pub(super) struct Shared {
    began: Instant,
    durable: AtomicU64,
    /// The node waits for the records up to this one, whatever their kind.
    pub awaited: AtomicU64,
    trouble: AtomicU8,
    /// When the writer began to use the disk, in nanoseconds since `began`, plus one; 0 if it does
    /// not.
    busy_since: AtomicU64,
    /// Records that are not durable yet, and the bytes of their bodies.
    pub waiting_records: AtomicUsize,
    pub waiting_bytes: AtomicUsize,
    /// Nobody needs the decrees up to this one.
    pruned: AtomicU64,
    /// Whether the loop can write through its ring.
    pub has_ring: AtomicBool,
    pub low_space: AtomicBool,
    /// Whether only the room is left that is kept for what frees space.
    pub on_reserve: AtomicBool,
    stats: Mutex<JournalStats>,
}

#[derive(Clone, Debug)]
pub struct JournalStats {
    /// The length of all files together.
    pub bytes: u64,
    /// Without the retired ones.
    pub segments: u64,
    /// How long writes with their syncs took. Nanoseconds.
    pub syncs: Histogram<u64>,
    pub records: u64,
    /// The bytes of all entries.
    pub written_bytes: u64,
    pub error: Option<String>,
}

impl Shared {
    pub fn new() -> Shared {
        let syncs = Histogram::new_with_bounds(1, SYNC_NS_MAX, 2).expect("bounds of a histogram");
        Shared {
            began: platform::now(),
            durable: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            trouble: AtomicU8::new(OK),
            busy_since: AtomicU64::new(0),
            waiting_records: AtomicUsize::new(0),
            waiting_bytes: AtomicUsize::new(0),
            pruned: AtomicU64::new(0),
            has_ring: AtomicBool::new(false),
            low_space: AtomicBool::new(false),
            on_reserve: AtomicBool::new(false),
            stats: Mutex::new(JournalStats {
                bytes: 0,
                segments: 0,
                syncs,
                records: 0,
                written_bytes: 0,
                error: None,
            }),
        }
    }

    pub fn durable(&self) -> RecordSeq {
        RecordSeq(self.durable.load(Ordering::Acquire))
    }

    pub fn set_durable(&self, seq: RecordSeq) {
        self.durable.store(seq.0, Ordering::Release);
    }

    pub fn pruned(&self) -> Decree {
        Decree(self.pruned.load(Ordering::Relaxed))
    }

    pub fn set_pruned(&self, decree: Decree) {
        self.pruned.fetch_max(decree.0, Ordering::Relaxed);
    }

    /// The writer begins to use the disk.
    pub fn begin(&self, now: Instant) {
        self.busy_since
            .store(self.nanos(now).saturating_add(1), Ordering::Relaxed);
    }

    pub fn end(&self) {
        self.busy_since.store(0, Ordering::Relaxed);
    }

    /// Notes that the disk works. True if it did not before.
    pub fn works(&self) -> bool {
        self.trouble.swap(OK, Ordering::Relaxed) != OK
    }

    /// Notes an error. True if the disk worked before, or failed in another way.
    pub fn fails(&self, error: &io::Error, what: &str) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        let full = matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge);
        let trouble = if full { FULL } else { FAILED };
        self.stats().error = Some(format!("{what}: {error}"));
        self.trouble.swap(trouble, Ordering::Relaxed) != trouble
    }

    pub fn state(&self, now: Instant) -> JournalState {
        match self.trouble.load(Ordering::Relaxed) {
            OK if self.on_reserve.load(Ordering::Relaxed) => return JournalState::Full,
            OK => {}
            FULL => return JournalState::Full,
            _ => return JournalState::Failed,
        }
        let since = self.busy_since.load(Ordering::Relaxed);
        let busy = match since {
            0 => Duration::ZERO,
            since => Duration::from_nanos(self.nanos(now).saturating_sub(since)),
        };
        if busy > HUNG_AFTER {
            JournalState::Failed
        } else if busy > SLOW_AFTER {
            JournalState::Slow
        } else {
            JournalState::Ok
        }
    }

    pub fn stats(&self) -> MutexGuard<'_, JournalStats> {
        lock(&self.stats)
    }

    fn nanos(&self, now: Instant) -> u64 {
        let nanos = now.saturating_duration_since(self.began).as_nanos();
        u64::try_from(nanos).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_does_not_respond_is_slow_and_then_failed() {
        let shared = Shared::new();
        let now = shared.began + Duration::from_secs(9);
        assert_eq!(shared.state(now), JournalState::Ok);
        shared.begin(now);
        assert_eq!(shared.state(now + SLOW_AFTER), JournalState::Ok);
        let later = now + SLOW_AFTER + Duration::from_millis(1);
        assert_eq!(shared.state(later), JournalState::Slow);
        let later = now + HUNG_AFTER + Duration::from_millis(1);
        assert_eq!(shared.state(later), JournalState::Failed);
        shared.end();
        assert_eq!(shared.state(later), JournalState::Ok);
    }

    #[test]
    fn a_full_disk_is_distinguished_from_a_failing_one() {
        let shared = Shared::new();
        let now = shared.began;
        assert!(shared.fails(&io::ErrorKind::StorageFull.into(), "write"));
        assert_eq!(shared.state(now), JournalState::Full);
        assert!(!shared.fails(&io::ErrorKind::StorageFull.into(), "write"));
        assert!(shared.fails(&io::Error::other("broken"), "sync"));
        assert_eq!(shared.state(now), JournalState::Failed);
        assert_eq!(shared.stats().error.as_deref(), Some("sync: broken"));
        assert!(shared.works());
        assert!(!shared.works());
        assert_eq!(shared.state(now), JournalState::Ok);
    }
}
