//! A node syncs its journal before it sends anything that depends on it (protocol.md section 5.5).
//!
//! ```text
//! store(record n) ──► the journal ──► Stored(n)
//! send_after_sync ──► pending (n, …) ───┴──► released in this order, to this node's own roles too
//! ```
//!
//! A proposal waits only for the records that show a restarted node that it may have proposed.
//!
//! The outbox also watches the journal. Trouble is a journal that is full, failed, or silent for
//! four intervals:
//!
//! | event | rule |
//! |---|---|
//! | trouble begins at a leader | it votes for r + 1 and proposes nothing; clients get `Busy` |
//! | the journal takes no records | the node makes no vote, promise or checkpoint, and its window stays |
//! | all the time | the node learns, executes and replies, at most a window ahead of its journal |
//! | a restarted node asks what others saw of its votes | as if the journal took no records |
//! | the journal works again | the node records what waited, then sends it |
//!
//! In mode `crash` a leader only falls silent. The next one takes over when its time-out fires.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Signed, Verified};

use super::vote::{Proposal, Vote};
use crate::machine::JournalState;
use crate::message::{
    Certificate, NewRegency, RegencyVote, Report, SignedCheckpoint, SignedSnapshot,
};
use crate::protocol::plan::Plan;
use crate::types::{Decree, RecordSeq, Time};

/// A journal hangs if it stores nothing for this long. In intervals.
const HUNG_INTERVALS: u32 = 4;

/// What a node sends or does once the records before it are durable.
#[derive(Debug)]
pub(crate) enum PendingSend {
    Propose(Proposal),
    Accepted(Vote),
    Checkpoint(SignedCheckpoint),
    Snapshot(SignedSnapshot),
    /// The window moves up to this certified checkpoint.
    Low(Certificate),
    RegencyVote(Verified<RegencyVote>),
    Report(Box<Signed<Report>>),
    NewRegency(Arc<NewRegency>, Plan),
}

#[derive(Debug)]
pub(crate) struct Outbox {
    /// The newest record that the journal got.
    recorded: RecordSeq,
    stored: RecordSeq,
    pending: VecDeque<(RecordSeq, PendingSend)>,
    /// The newest `Lead` or `NewRegency` record.
    leadership: RecordSeq,
    /// Each with the record that it waits for.
    proposals: VecDeque<(RecordSeq, Proposal)>,
    journal: JournalState,
    /// Since when records wait to be stored.
    waits_since: Option<Time>,
    /// How long the last syncs took that something waited for. A much faster sync halves this time.
    /// A slightly faster one takes an eighth off, because a slow disk is also uneven.
    sync_took: Duration,
    /// Whether the journal was in trouble at the end of the last turn.
    was_in_trouble: bool,
    /// Whether the node must promise nothing yet, although its journal works.
    held: bool,
}

impl Default for Outbox {
    fn default() -> Outbox {
        Outbox {
            recorded: RecordSeq(0),
            stored: RecordSeq(0),
            pending: VecDeque::new(),
            leadership: RecordSeq(0),
            proposals: VecDeque::new(),
            journal: JournalState::Ok,
            waits_since: None,
            sync_took: Duration::ZERO,
            was_in_trouble: false,
            held: false,
        }
    }
}

impl Outbox {
    pub fn next_record(&mut self) -> RecordSeq {
        self.recorded.0 += 1;
        self.recorded
    }

    pub fn push(&mut self, send: PendingSend, now: Time) {
        if self.stored < self.recorded {
            self.waits_since.get_or_insert(now);
        }
        self.pending.push_back((self.recorded, send));
    }

    /// Later proposals wait until all records so far are durable.
    pub fn hold_proposals(&mut self) {
        self.leadership = self.recorded;
    }

    pub fn push_proposal(&mut self, proposal: Proposal, now: Time) {
        if self.stored < self.leadership {
            self.waits_since.get_or_insert(now);
        }
        self.proposals.push_back((self.leadership, proposal));
    }

    pub fn on_stored(&mut self, seq: RecordSeq, now: Time) {
        assert!(
            seq <= self.recorded,
            "the journal stored a record that was never written"
        );
        self.stored = self.stored.max(seq);
        if let Some(since) = self.waits_since {
            let (took, before) = (now.since(since), self.sync_took);
            self.sync_took = took.max((took * 4).clamp(before / 2, before * 7 / 8));
        }
        self.waits_since = (self.stored < self.awaited()).then_some(now);
    }

    /// How long a sync takes at present.
    pub fn sync_time(&self, now: Time) -> Duration {
        let waited = self.waits_since.map(|since| now.since(since));
        self.sync_took.max(waited.unwrap_or_default())
    }

    /// The newest record that something waits for.
    pub fn awaited(&self) -> RecordSeq {
        let pending = self.pending.back().map_or(self.stored, |(needs, _)| *needs);
        pending.max(self.leadership)
    }

    pub fn recorded(&self) -> RecordSeq {
        self.recorded
    }

    /// Whether the journal has stored all records.
    pub fn is_settled(&self) -> bool {
        self.stored == self.recorded
    }

    pub fn release(&mut self) -> Option<PendingSend> {
        let stored = self.stored;
        let released = self.pending.pop_front_if(|(needs, _)| *needs <= stored);
        released.map(|(_, send)| send).or_else(|| {
            let released = self.proposals.pop_front_if(|(needs, _)| *needs <= stored);
            released.map(|(_, proposal)| PendingSend::Propose(proposal))
        })
    }

    /// The highest certified checkpoint whose record waits to be stored.
    pub fn pending_low(&self) -> Option<Decree> {
        let lows = self.pending.iter().filter_map(|(_, send)| match send {
            PendingSend::Low(certificate) => Some(certificate.decree),
            _ => None,
        });
        lows.max()
    }

    /// The node promises nothing until [`Outbox::end_hold`].
    pub fn hold(&mut self) {
        (self.held, self.was_in_trouble) = (true, true);
    }

    pub fn is_held(&self) -> bool {
        self.held
    }

    /// Returns whether the node may promise again.
    pub fn end_hold(&mut self) -> bool {
        std::mem::take(&mut self.held) && self.is_writable()
    }

    /// Forgets the promises that were not sent yet.
    pub fn forget_promises(&mut self) {
        self.proposals.clear();
        self.pending.retain(|(_, send)| {
            matches!(
                send,
                PendingSend::Checkpoint(_) | PendingSend::Snapshot(_) | PendingSend::Low(_)
            )
        });
    }

    pub fn journal(&self) -> JournalState {
        self.journal
    }

    /// The journal changed its state. Returns whether it takes records again.
    pub fn on_journal(&mut self, state: JournalState) -> bool {
        let before = self.is_writable();
        self.journal = state;
        !before && self.is_writable()
    }

    /// Whether the node may store promises.
    pub fn is_writable(&self) -> bool {
        !self.held && self.is_working()
    }

    /// Whether the journal takes records.
    pub fn is_working(&self) -> bool {
        matches!(self.journal, JournalState::Ok | JournalState::Slow)
    }

    /// Whether the journal takes no records or hangs. Then this node should not lead.
    pub fn is_in_trouble(&self, now: Time, interval: Duration) -> bool {
        let hung = |since| now.since(since) >= interval * HUNG_INTERVALS;
        !self.is_writable() || self.waits_since.is_some_and(hung)
    }

    /// Whether trouble has begun since the last turn. Call it at the end of each turn.
    pub fn trouble_begins(&mut self, now: Time, interval: Duration) -> bool {
        let trouble = self.is_in_trouble(now, interval);
        let before = std::mem::replace(&mut self.was_in_trouble, trouble);
        trouble && !before
    }
}
