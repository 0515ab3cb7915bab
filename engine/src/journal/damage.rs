//! Decides whether a start may pass over damaged records (protocol.md section 5.5).
//!
//! | lost | matters no more once |
//! |---|---|
//! | a learned decree, a mark, what the node saw of other votes | at once: the order or other learners have it |
//! | a vote or a proposal | `low` has passed its decree. That is at most W above the `low` of its time. A later record that refers to its body names the decree |
//! | any other record | a later one of its kind, or a preamble, has replaced it, and `low` has passed all votes before that |
//! | records of unknown kinds | all of these hold |
//!
//! Nothing is taken from damaged bytes.

use std::collections::BTreeSet;

use super::error::JournalError;
use super::format::EntryHeader;
use super::preamble::Singles;
use super::record::{self, Head, ReadContext};
use crate::message::record::Record;
use crate::types::{Decree, Value};

/// What a start must know to judge damage.
#[derive(Clone, Debug)]
pub(crate) struct Tolerance {
    pub reading: ReadContext,
    /// W, and the decree before the epoch.
    pub window: u64,
    pub base: Decree,
    /// Whether the epoch has ended, so that none of its promises matters.
    pub is_ended: bool,
}

/// The number of a segment, and an offset in it.
pub(super) type Position = (u64, usize);

/// How to read a journal whose damage does not matter.
#[derive(Clone, Debug, Default)]
pub(super) struct Detours {
    /// Where each damaged stretch begins, and the offset of the next sound entry.
    pub holes: Vec<(Position, usize)>,
    /// Before this position only learned decrees count. These single records stand for all others.
    pub restated: Option<(Position, Singles)>,
}

/// The damage that a scan has found so far.
#[derive(Debug)]
pub(super) struct Damage<'a> {
    tolerance: &'a Tolerance,
    /// The first damage.
    pub error: Option<JournalError>,
    pub detours: Detours,
    /// The kinds whose newest record may be lost.
    unknown: BTreeSet<u8>,
    /// The highest decree of a sound vote.
    voted: Decree,
    /// `low` must have reached this decree.
    needed_low: Decree,
    /// The highest decree that a lost vote may have. It is open while `low` is unknown.
    lost_votes: Decree,
    is_bound_open: bool,
    /// How many lost records had bodies. None if some lost vote may have had none.
    lost_bodies: Option<usize>,
    /// What later records refer to, and no sound record has.
    orphans: BTreeSet<(Decree, Value)>,
}

impl Damage<'_> {
    pub fn new(tolerance: &Tolerance) -> Damage<'_> {
        Damage {
            tolerance,
            error: None,
            detours: Detours::default(),
            unknown: BTreeSet::new(),
            voted: Decree::NONE,
            needed_low: Decree::NONE,
            lost_votes: Decree::NONE,
            is_bound_open: false,
            lost_bodies: Some(0),
            orphans: BTreeSet::new(),
        }
    }

    fn low(&self, singles: &Singles) -> Decree {
        let low = singles.iter().find(|single| single.kind == record::LOW);
        let reading = &self.tolerance.reading;
        match low.map(|low| record::read(low.kind, &low.payload, reading, |_, _| None)) {
            Some(Ok(Record::Low(certificate))) => certificate.decree,
            _ => self.tolerance.base,
        }
    }

    /// An entry with this header is lost, or any number of records with unknown ones.
    pub fn on_lost(&mut self, header: Option<EntryHeader>, singles: &Singles) {
        let Some(header) = header else {
            self.unknown
                .extend(record::KINDS.filter(|kind| record::is_single(*kind)));
            (self.is_bound_open, self.lost_bodies) = (true, None);
            return;
        };
        let (kind, has_body) = (
            header.kind,
            record::has_body(header.kind, header.payload_bytes()),
        );
        if !header.is_record() || kind == record::SEEN_VOTES {
            return;
        }
        if record::is_single(kind) {
            self.unknown.insert(kind);
            return;
        }
        let is_vote = !record::is_learned(kind);
        let counted = self.lost_bodies.filter(|_| has_body || !is_vote);
        self.lost_bodies = counted.map(|count| count + usize::from(has_body));
        self.is_bound_open |= is_vote;
        self.close_bound(singles);
    }

    fn close_bound(&mut self, singles: &Singles) {
        if self.is_bound_open && !self.unknown.contains(&record::LOW) {
            self.lost_votes = self.low(singles).plus(self.tolerance.window);
            self.is_bound_open = false;
        }
    }

    /// A sound record with a decree. `is_orphan`: no sound record has its body.
    pub fn on_record(&mut self, kind: u8, head: Head, is_orphan: bool) {
        let (is_vote, is_orphan) = (!record::is_learned(kind), is_orphan && self.error.is_some());
        if is_vote {
            self.voted = self.voted.max(head.decree);
        }
        if is_orphan {
            self.orphans.insert((head.decree, head.value));
        }
        if is_orphan && is_vote {
            self.needed_low = self.needed_low.max(head.decree);
        }
    }

    /// `singles` has got a sound record of this kind, or all of a preamble. The next entry is at `next`.
    pub fn on_single(&mut self, kind: Option<u8>, singles: &Singles, next: Position) {
        if self.unknown.is_empty() {
            return;
        }
        self.unknown
            .retain(|unknown| kind.is_some_and(|kind| kind != *unknown));
        self.close_bound(singles);
        if self.unknown.is_empty() {
            self.detours.restated = Some((next, singles.clone()));
            self.needed_low = self.needed_low.max(self.voted);
        }
    }

    /// Whether some single record may be newer than those that the scan has.
    pub fn lacks_singles(&self) -> bool {
        !self.unknown.is_empty()
    }

    /// Fails with the first damage if a promise that matters may be lost. Bodies up to `pruned` may be
    /// missing for other reasons.
    pub fn judge(
        mut self,
        singles: &Singles,
        pruned: Decree,
    ) -> Result<Option<(JournalError, Detours)>, JournalError> {
        let Some(error) = self.error.take() else {
            return Ok(None);
        };
        let orphans = self.orphans.iter().filter(|(decree, _)| *decree > pruned);
        // Each lost record had one body at most, so then the orphans name all of them.
        if self.lost_bodies == Some(orphans.clone().count()) {
            let highest = orphans.map(|(decree, _)| *decree).max();
            self.lost_votes = self.lost_votes.min(highest.unwrap_or_default());
        }
        if self.tolerance.is_ended {
            self.detours.restated = Some(((u64::MAX, 0), singles.clone()));
        } else if self.lacks_singles() || self.low(singles) < self.needed_low.max(self.lost_votes) {
            return Err(error);
        }
        Ok(Some((error, self.detours)))
    }
}
