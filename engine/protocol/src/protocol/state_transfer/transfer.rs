//! Which piece of a snapshot a learner asks of which node. Place 0 is the manifest, others are
//! chunks.
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | it needs a certified snapshot | it asks one node that offered it for the manifest, then all of these in turn for the chunks |
//! | a piece is right | it asks for the next one |
//! | a piece is wrong, or does not come within T0 | it asks another node, and asks the unresponsive one last from now on |
//! | all nodes failed | it begins again with all of them after T0 |
//! | it holds all pieces | it installs the snapshot |
//!
//! *Bounds.* At most [`IN_FLIGHT_MAX`] pieces are asked for or wait for the disk, and only these
//! are in memory. A liar costs one piece in each round of all holders.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::message::SnapshotCertificate;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// The most pieces that are asked for or wait to be stored.
pub const IN_FLIGHT_MAX: usize = 8;

/// After this time without a piece a newer snapshot takes over: the holders may have dropped the
/// old one. In T0.
pub const STALLED_T0: u32 = 2;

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
    /// All chunks below this one are held or asked for.
    next: usize,
    /// By place: the node that was asked, and when.
    asked: BTreeMap<u32, (NodeId, Time)>,
    /// By place: the sender of a piece that the host checks and stores.
    storing: BTreeMap<u32, NodeId>,
    holders: NodeSet,
    /// The nodes that sent a wrong piece, or none.
    unresponsive: NodeSet,
    /// When the unresponsive nodes may be asked again, if no others are left.
    forgive_at: Time,
    turn: usize,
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
            asked: BTreeMap::new(),
            storing: BTreeMap::new(),
            holders,
            unresponsive: NodeSet::EMPTY,
            forgive_at: Time(0),
            turn: 0,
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
        self.asked.clear();
        self.storing.clear();
        self.moved_at = now;
    }

    /// A piece came. Returns whether this node was asked for it, so that the host should check it.
    pub fn on_piece(&mut self, from: NodeId, place: u32) -> bool {
        let asked = self.asked.get(&place);
        let asked = asked.is_some_and(|(node, _)| *node == from);
        if asked {
            self.asked.remove(&place);
            self.storing.insert(place, from);
        }
        asked
    }

    /// The host has stored a piece, or refused it.
    pub fn on_stored(&mut self, from: NodeId, place: u32, good: bool, now: Time, t0: Duration) {
        self.storing.remove(&place);
        if !good {
            self.fail(from, now + t0);
            self.next = 0;
            return;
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
        let overdue = self.asked.extract_if(.., |_, (_, at)| now.since(*at) >= t0);
        let overdue: NodeSet = overdue.map(|(_, (node, _))| node).collect();
        for node in overdue.iter() {
            self.fail(node, now + t0);
            self.next = 0;
        }
        let mut requests = Vec::new();
        while self.ready && self.asked.len() + self.storing.len() < IN_FLIGHT_MAX {
            let Some(place) = self.missing_place() else {
                break;
            };
            let Some(node) = self.next_holder(others, now) else {
                break;
            };
            self.next = place as usize;
            self.asked.insert(place, (node, now));
            requests.push((node, place));
        }
        if self.asked.is_empty() && self.forgive_at <= now {
            // There is no node to ask. Without a pause this would be tried again at once, for ever.
            self.forgive_at = now + t0;
        }
        requests
    }

    /// When to call [`Transfer::next_requests`] again at the latest.
    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let overdue = self.asked.values().map(|(_, at)| *at + t0).min();
        let waits =
            self.ready && !self.installing && self.asked.is_empty() && self.storing.is_empty();
        overdue.or(waits.then_some(self.forgive_at))
    }

    /// The first piece that is neither held nor asked for.
    fn missing_place(&self) -> Option<u32> {
        let free =
            |place: &u32| !self.asked.contains_key(place) && !self.storing.contains_key(place);
        let Some(held) = &self.held else {
            return Some(0).filter(free);
        };
        let chunks = (self.next..held.len()).filter(|chunk| !held[*chunk]);
        let mut places =
            chunks.map(|chunk| u32::try_from(chunk + 1).expect("limits bound the chunks"));
        places.find(free)
    }

    /// The next node to ask: first the holders in turn, then others, then unresponsive ones.
    fn next_holder(&mut self, others: NodeSet, now: Time) -> Option<NodeId> {
        let known = if self.holders.is_empty() {
            others
        } else {
            self.holders
        };
        let mut willing = known.minus(self.unresponsive);
        if willing.is_empty() {
            willing = others.minus(self.unresponsive);
        }
        if willing.is_empty() && self.forgive_at <= now {
            self.unresponsive = NodeSet::EMPTY;
            willing = known;
        }
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn.checked_rem(willing.len())?;
        willing.iter().nth(turn)
    }

    fn fail(&mut self, node: NodeId, forgive_at: Time) {
        self.unresponsive.insert(node);
        self.forgive_at = self.forgive_at.max(forgive_at);
    }
}
