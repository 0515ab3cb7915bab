//! Which piece of a snapshot a learner asks of which node. Place 0 is the manifest, others are
//! chunks.
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | it needs a certified snapshot | it asks one node that offered it for the manifest, then all of these in turn for the chunks |
//! | a piece is wrong, or its source is slow beside the others | it asks another node, by the rules of `sources` |
//! | all holders failed | it also asks the other learners |
//! | at most f nodes hold it, and f+1 offer the same newer one | it takes that one |
//! | the same with 2f+1 learners, and one other node offers a newer one | it takes that one if it is that node's turn |
//! | it holds all pieces | it installs the snapshot |
//!
//! *Bounds.* It asks for the first [`IN_FLIGHT_MAX`] missing pieces only. At most twice as many wait
//! for the disk, and only these are in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::message::SnapshotCertificate;
use crate::protocol::state_transfer::sources::{Allowance, Sources};
use crate::types::{Decree, NodeId, NodeSet, Time};

/// The most different pieces that are asked for or wait to be stored.
pub const IN_FLIGHT_MAX: usize = 24;

/// The most pieces that one node is asked for. They fill half of the send buffer of its link.
const WINDOW_MAX: usize = 8;

/// After this time without a piece a newer snapshot takes over: the holders may have dropped the
/// old one. In T0.
pub const STALLED_T0: u32 = 2;

/// The rate that a learner assumes for a chunk until it has measured a source. Bytes per second.
const ASSUMED_RATE: u64 = 500_000;

/// How long a chunk of this length takes at [`ASSUMED_RATE`].
pub(super) fn assumed_time(chunk_bytes: usize) -> Duration {
    Duration::from_micros(chunk_bytes as u64 * 1_000_000 / ASSUMED_RATE)
}

/// A snapshot that other learners offered in answer to a pull.
pub struct Offer {
    pub certificate: SnapshotCertificate,
    pub holders: NodeSet,
    /// What this node had learned when the first offer came.
    pub learned: Decree,
    /// Since when it has learned nothing more, and has had nothing to execute.
    pub idle_since: Time,
}

#[derive(Debug)]
pub struct Transfer {
    certificate: SnapshotCertificate,
    /// Whether the host is ready to take pieces in.
    ready: bool,
    /// By chunk, whether it is held. None while the manifest is missing.
    held: Option<Vec<bool>>,
    missing: usize,
    /// All chunks below this one are held.
    next: usize,
    pub(super) sources: Sources,
    /// How many chunks a holder serves in which time.
    pub(super) rate: Option<(usize, Duration)>,
    /// How long a source that is not measured leaves a chunk to another one.
    pub(super) first_patience: Duration,
    /// The pieces that the host checks and stores, with their senders.
    storing: BTreeSet<(u32, NodeId)>,
    holders: NodeSet,
    /// By node: the newer snapshot that it offered last.
    newer: BTreeMap<NodeId, Decree>,
    /// When it began this transfer, or the first of those that it replaces.
    pub(super) began: Time,
    /// When it last chose requests.
    asked_at: Time,
    moved_at: Time,
    installing: bool,
}

impl Transfer {
    pub fn new(certificate: SnapshotCertificate, holders: NodeSet, now: Time) -> Transfer {
        Transfer {
            certificate,
            ready: false,
            held: None,
            missing: 0,
            next: 0,
            sources: Sources::default(),
            rate: None,
            first_patience: Duration::ZERO,
            storing: BTreeSet::new(),
            holders,
            newer: BTreeMap::new(),
            began: now,
            asked_at: now,
            moved_at: now,
            installing: false,
        }
    }

    pub fn certificate(&self) -> &SnapshotCertificate {
        &self.certificate
    }

    pub fn decree(&self) -> Decree {
        self.certificate.snapshot.decree
    }

    /// How many chunks are held, and how many there are. None while the manifest is missing.
    pub fn progress(&self) -> Option<(usize, usize)> {
        let held = self.held.as_ref()?;
        Some((held.len() - self.missing, held.len()))
    }

    pub fn add_holder(&mut self, node: NodeId) {
        self.holders.insert(node);
    }

    /// Which of the other learners has its turn. Each turn lasts twice as long as the one before.
    pub(super) fn in_turn(&self, others: NodeSet, now: Time, t0: Duration) -> Option<NodeId> {
        let turn = (now.since(self.began).as_nanos() / t0.as_nanos().max(1) + 1).ilog2();
        others
            .iter()
            .nth((turn as usize).checked_rem(others.len())?)
    }

    /// A node offers a newer snapshot. Returns its holders if all holders of this one may lie, and
    /// one of the new holders is correct or has its turn. `quorum` is f+1.
    pub(super) fn on_newer(
        &mut self,
        from: NodeId,
        decree: Decree,
        quorum: usize,
        has_turn: bool,
    ) -> Option<NodeSet> {
        self.newer.insert(from, decree);
        let equal = self.newer.iter().filter(|(_, offered)| **offered == decree);
        let holders: NodeSet = equal.map(|(node, _)| *node).collect();
        let has_lost_it = |node| self.newer.contains_key(&node) && self.sources.is_silent(node);
        let left = self.holders.iter().filter(|node| !has_lost_it(*node));
        let left: NodeSet = left.collect();
        let is_enough = holders.len() >= quorum || has_turn && !left.contains(from);
        let is_better = left.len() < quorum && is_enough;
        (is_better && !self.is_complete()).then_some(holders)
    }

    pub fn moved_at(&self) -> Time {
        self.moved_at
    }

    pub fn is_installing(&self) -> bool {
        self.installing
    }

    /// Whether all pieces are held.
    pub(crate) fn is_complete(&self) -> bool {
        self.ready && self.held.is_some() && self.missing == 0
    }

    /// Returns true once: when all pieces are held, so that the snapshot can be installed.
    pub fn completes(&mut self) -> bool {
        let completes = self.is_complete() && !self.installing;
        self.installing |= completes;
        completes
    }

    /// The host is ready, and tells which chunks it holds.
    pub fn on_ready(&mut self, held: Option<Vec<bool>>, now: Time) {
        self.ready = true;
        self.missing = held.iter().flatten().filter(|held| !**held).count();
        self.held = held;
        self.next = 0;
        self.storing.clear();
        self.moved_at = now;
    }

    /// A piece came. Returns whether this node was asked for it and the host should check it.
    pub fn on_piece(&mut self, from: NodeId, place: u32) -> bool {
        self.on_answer(from, place, self.asked_at) && self.begin_storing(from, place)
    }

    /// Returns whether this node was asked for the piece.
    pub(super) fn on_answer(&mut self, from: NodeId, place: u32, now: Time) -> bool {
        // The manifest and the last chunk may be short, so they do not show how long a chunk takes.
        let chunks = self.held.as_ref().map_or(0, Vec::len);
        if (1..chunks).contains(&(place as usize)) {
            self.sources.on_answer(from, place.into(), 1, now)
        } else {
            self.sources.on_short_answer(from, place.into(), now)
        }
    }

    /// Returns whether the host should check the piece. A copy that it checks already may be wrong.
    pub(super) fn begin_storing(&mut self, from: NodeId, place: u32) -> bool {
        let is_missing = match (&self.held, (place as usize).checked_sub(1)) {
            (Some(held), Some(chunk)) => held.get(chunk) == Some(&false),
            (held, chunk) => held.is_none() && chunk.is_none(),
        };
        is_missing && self.storing.len() < 2 * IN_FLIGHT_MAX && self.storing.insert((place, from))
    }

    /// The host has stored a piece, or refused it.
    pub fn on_stored(&mut self, from: NodeId, place: u32, good: bool, now: Time, _t0: Duration) {
        self.storing.remove(&(place, from));
        if !good {
            return self.sources.on_wrong(from, now);
        }
        self.moved_at = now;
        let chunk = (place as usize).checked_sub(1);
        let held = self.held.as_mut().zip(chunk);
        if let Some(held) = held.and_then(|(held, chunk)| held.get_mut(chunk)) {
            self.missing -= usize::from(!*held);
            *held = true;
        }
    }

    /// Chooses the pieces to ask for now, and the nodes. `others` are the learners except this one.
    pub fn next_requests(
        &mut self,
        others: NodeSet,
        now: Time,
        t0: Duration,
    ) -> Vec<(NodeId, u32)> {
        let allowance = Allowance {
            // Full chunks are equally long.
            longest: 1,
            window: 1..=WINDOW_MAX,
            rate: self.rate,
            timeout: t0,
            first_patience: match self.held {
                Some(_) => self.first_patience,
                None => Duration::ZERO,
            },
        };
        self.asked_at = now;
        let holders = self.holders;
        let places = self.missing_places().into_iter();
        let missing = places.map(|place| (u64::from(place), holders));
        let requests = self
            .sources
            .assign(missing, others.union(holders), &allowance, now);
        let place = |piece| u32::try_from(piece).expect("one of the missing places");
        requests
            .into_iter()
            .map(|request| (request.node, place(request.piece)))
            .collect()
    }

    /// When to call [`Transfer::next_requests`] again at the latest.
    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let at = self.sources.deadline().unwrap_or(self.asked_at + t0);
        (self.ready && !self.installing).then_some(at)
    }

    /// The first pieces that are not held, except those that the host stores.
    fn missing_places(&mut self) -> Vec<u32> {
        let mut places = vec![0];
        if let Some(held) = &self.held {
            self.next += held[self.next..].iter().take_while(|held| **held).count();
            let chunks = (self.next..held.len()).filter(|chunk| !held[*chunk]);
            let place = |chunk| u32::try_from(chunk + 1).expect("limits bound the chunks");
            places = chunks.take(IN_FLIGHT_MAX).map(place).collect();
        }
        places.retain(|place| self.ready && self.storing.iter().all(|(stored, _)| stored != place));
        places
    }
}
