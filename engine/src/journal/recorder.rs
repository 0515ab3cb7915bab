//! The node's side of the journal. It passes records to the writer, reports what is durable, and
//! never waits.
//!
//! | call | when |
//! |---|---|
//! | [`Recorder::store`] | for every record |
//! | [`Recorder::hand_over`] | at the end of every turn |
//! | [`Recorder::stored`], [`Recorder::changed`] | at the beginning of every turn |
//! | `collect`, `submit` | around these, on a loop with `io_uring` |
//! | [`Recorder::takes_more`] | before input that may lead to records |
//!
//! *Bounds.* At most [`CHUNKS_MAX`] chunks wait in the queue. Further records wait here. From
//! [`WAITING_RECORDS_MAX`] records or [`WAITING_BYTES_MAX`] body bytes on, the host takes no input
//! except for time.

use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::warn;
use twostep_net::{Net, WakeUp, queue};

use super::error::JournalError;
use super::in_ring::RingWriter;
use super::maker::{Maker, Spare};
use super::opened::Journal;
use super::shared::{Chunk, JournalStats, Shared, body_bytes};
use super::writer::{Pending, Writer, WriterTask};
use crate::disk::faults::DiskFaultHandle;
use crate::machine::JournalState;
use crate::message::record::Record;
use crate::platform::{self, Background, Worker};
use crate::types::{Decree, RecordSeq};

/// The most chunks that wait for the writer.
pub const CHUNKS_MAX: usize = 64;
/// The host takes no more input while this many records wait for the disk.
pub const WAITING_RECORDS_MAX: usize = 1 << 16;
/// The same for the bytes of their bodies. The window and the log hold most of them, too.
pub const WAITING_BYTES_MAX: usize = 64 << 20;
/// A chunk keeps memory for this many records.
const CHUNK_RECORDS_KEPT: usize = 4096;
/// How long a node that stops waits for its last records.
const ENDS_WITHIN: Duration = Duration::from_secs(5);

/// The node's side of a journal. Dropping it closes the journal, unless the disk hangs.
#[derive(Debug)]
pub struct Recorder {
    chunk: Chunk,
    to_writer: queue::Sender<Chunk>,
    spent: queue::Receiver<Chunk>,
    shared: Arc<Shared>,
    /// The last record that the node knows to be durable.
    told: RecordSeq,
    state: JournalState,
    /// Another store of the node has no room.
    pub(crate) counts_as_full: bool,
    writer: Worker,
    maker: Worker,
    /// How long the end waits for a segment that is being made.
    maker_patience: Duration,
    /// The mutex only makes the recorder `Sync`.
    ring: Mutex<RingWriter>,
    ring_deadline: Option<Instant>,
    /// Faults that a test injects.
    faults: Option<DiskFaultHandle>,
    /// The last record that was stored.
    handed: RecordSeq,
}

impl Recorder {
    /// Starts the writer. It wakes the node with `loop_waker`. The files take at most
    /// `quota_bytes`; 0 means no limit.
    pub fn start(
        journal: Journal,
        loop_waker: WakeUp,
        quota_bytes: u64,
    ) -> Result<Recorder, JournalError> {
        let shared = Arc::new(Shared::new());
        let background = Background::new("journal");
        let waker = background.waker();
        let (to_writer, chunks) =
            queue::bounded_both(CHUNKS_MAX, waker.clone(), loop_waker.clone());
        // Nobody waits for empty chunks, so nobody is woken.
        let (back, spent) = queue::bounded(CHUNKS_MAX, WakeUp::new(|| {}));
        let (folder, owner) = (journal.folder(), journal.owner());
        let wakers = [waker, loop_waker.clone()];
        let (maker, making) =
            Maker::start(folder, owner, move || wakers.iter().for_each(WakeUp::wake))?;
        let retired = journal.retired().to_vec();
        let (appender, spare) = journal.into_appender();
        let newest = appender.next().0 - u64::from(spare.is_none());
        appender.index().on_new_segment(newest);
        let writer = Box::new(Writer {
            appender,
            spare: spare.map(|segment| Spare {
                segment,
                is_recycled: false,
            }),
            chunks,
            spent: back,
            shared: Arc::clone(&shared),
            maker,
            loop_waker,
            quota_bytes,
            pending: Pending::default(),
            retired,
        });
        let ((to_loop, from_thread), (to_thread, from_loop)) = (sync_channel(1), sync_channel(1));
        let writing = background.start(WriterTask::new(writer, to_loop, from_loop));
        Ok(Recorder {
            chunk: Chunk::new(),
            to_writer,
            spent,
            shared,
            told: RecordSeq(0),
            state: JournalState::Ok,
            counts_as_full: false,
            writer: writing.map_err(JournalError::Thread)?,
            maker: making,
            maker_patience: ENDS_WITHIN,
            ring: Mutex::new(RingWriter::new(from_thread, to_thread)),
            ring_deadline: None,
            faults: None,
            handed: RecordSeq(0),
        })
    }

    /// Injects faults ([`DiskFaults::told_early`](crate::disk::faults::DiskFaults::told_early)).
    pub fn with_faults(mut self, faults: Option<DiskFaultHandle>) -> Recorder {
        self.faults = faults;
        self
    }

    /// Takes a record. [`Recorder::stored`] reports when it is durable.
    pub fn store(&mut self, seq: RecordSeq, record: &Record) {
        let bytes = body_bytes(record);
        self.shared.waiting_records.fetch_add(1, Ordering::Relaxed);
        self.shared
            .waiting_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        self.chunk.push_back((seq, record.clone()));
        self.handed = seq;
    }

    /// Passes the records of this turn to the writer.
    pub fn hand_over(&mut self) {
        if self.chunk.is_empty() {
            return;
        }
        match self.to_writer.send(std::mem::take(&mut self.chunk)) {
            Ok(()) => {
                self.chunk = self.spent.receive().unwrap_or_default();
                self.chunk.shrink_to(CHUNK_RECORDS_KEPT);
            }
            // The writer wakes the node when the queue has room.
            Err(queue::SendError::Full(chunk) | queue::SendError::Closed(chunk)) => {
                self.chunk = chunk;
            }
        }
    }

    /// The node waits for the records up to `seq`, so none of them may wait for later ones.
    pub fn hurry(&self, seq: RecordSeq) {
        if self.shared.awaited.fetch_max(seq.0, Ordering::Relaxed) < seq.0 {
            self.writer.wake();
        }
    }

    /// Lets the writer see whether the scrub wants another segment.
    pub(crate) fn wake(&self) {
        self.writer.wake();
    }

    fn ring(&mut self) -> &mut RingWriter {
        self.ring.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a write that has completed in the ring of `net`.
    pub(crate) fn collect(&mut self, net: &mut Net) {
        self.ring().collect(net, Duration::ZERO);
    }

    /// Writes what was handed over through the ring of `net`, if it has one.
    pub(crate) fn submit(&mut self, net: &mut Net) {
        if net.takes_file_write() {
            self.shared.has_ring.store(true, Ordering::Relaxed);
        }
        self.ring_deadline = self.ring().submit(net);
    }

    /// When [`submit`](Self::submit) has work without further records.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.ring_deadline
    }

    /// Waits for the write in the ring of `net`. Otherwise a recorder that is dropped cannot write its
    /// last records.
    pub(crate) fn leave_ring(&mut self, net: &mut Net) {
        self.ring().collect(net, ENDS_WITHIN);
    }

    /// The last durable record, if it has changed since the last call.
    pub fn stored(&mut self) -> Option<RecordSeq> {
        let early = self
            .faults
            .as_ref()
            .is_some_and(|faults| faults.faults().told_early);
        let durable = if early {
            self.handed
        } else {
            self.shared.durable()
        };
        (durable > self.told).then(|| {
            self.told = durable;
            durable
        })
    }

    /// The state of the journal, if it has changed since the last call.
    pub fn changed(&mut self) -> Option<JournalState> {
        let state = self.state();
        (state != self.state).then(|| {
            self.state = state;
            state
        })
    }

    /// The state of the journal. It reads the machine's clock, as the writer does: the clock of a loop may
    /// be shifted.
    pub fn state(&self) -> JournalState {
        // The writer ends before the recorder only if it panicked.
        if self.writer.has_ended() {
            return JournalState::Failed;
        }
        // Otherwise each brief relief would add another window of bodies to those that wait.
        let stays_full = self.state == JournalState::Full && !self.takes_more();
        match self.shared.state(platform::now()) {
            JournalState::Ok | JournalState::Slow if self.counts_as_full || stays_full => {
                JournalState::Full
            }
            state => state,
        }
    }

    /// Whether the host may take input that can lead to records.
    pub fn takes_more(&self) -> bool {
        self.shared.waiting_records.load(Ordering::Relaxed) < WAITING_RECORDS_MAX
            && self.shared.waiting_bytes.load(Ordering::Relaxed) < WAITING_BYTES_MAX
    }

    /// Whether the replica knows that the journal is full, so that it stores no bodies, and there is room
    /// for its other records.
    pub(crate) fn takes_more_without_bodies(&self) -> bool {
        self.state == JournalState::Full
            && self.shared.waiting_records.load(Ordering::Relaxed) < WAITING_RECORDS_MAX
    }

    /// Allows the writer to remove the decrees up to `decree`: neither role needs them.
    pub fn prune(&self, decree: Decree) {
        self.shared.set_pruned(decree);
    }

    pub fn durable(&self) -> RecordSeq {
        self.shared.durable()
    }

    /// Whether the quota is nearly full, or only the reserve of the disk is left.
    pub fn low_space(&self) -> bool {
        self.shared.low_space.load(Ordering::Relaxed)
    }

    /// Nobody writes to this folder again, so the end need not wait for the next segment.
    pub(crate) fn abandon_spare(&mut self) {
        self.maker_patience = Duration::ZERO;
    }

    pub fn stats(&self) -> JournalStats {
        self.shared.stats().clone()
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.hand_over();
        let (begun, ring) = (platform::now(), &mut self.ring);
        // The thread may lend the writer once more before it sees that it must stop.
        let close = || {
            ring.get_mut()
                .unwrap_or_else(PoisonError::into_inner)
                .close();
        };
        if !self.writer.stop_within(ENDS_WITHIN, close) {
            warn!(
                "the journal's disk does not respond: the last records are lost, as in a power cut"
            );
        }
        self.maker.stop_within(
            self.maker_patience.saturating_sub(platform::since(begun)),
            || {},
        );
    }
}
