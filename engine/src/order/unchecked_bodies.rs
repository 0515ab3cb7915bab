//! The notes and bodies that a current follower holds until their digests agree. Each sender has a bound
//! of its own, so a liar cannot take the room of the others.

use std::collections::BTreeMap;

use twostep_net::pool::Body;

use crate::types::{NodeId, NodeSet, Time};

#[derive(Debug, Default)]
pub(super) struct UncheckedBodies {
    bodies: BTreeMap<(u64, NodeId), Unchecked>,
    bytes: BTreeMap<NodeId, usize>,
}

#[derive(Debug)]
pub(super) struct Unchecked {
    pub bytes: Body,
    /// Whether it came with a tentative note. Then a correct sender may have to replace it.
    pub is_tentative: bool,
    pub arrived_at: Time,
}

impl UncheckedBodies {
    pub fn bytes(&self) -> usize {
        self.bytes.values().sum()
    }

    /// Drops the body if its sender has `bytes_max` here already.
    pub fn add(&mut self, decree: u64, from: NodeId, body: Unchecked, bytes_max: usize) {
        let held = self.bytes.entry(from).or_default();
        if *held < bytes_max {
            *held += body.bytes.len();
            let old = self.bodies.insert((decree, from), body);
            *held -= old.map_or(0, |old| old.bytes.len());
        }
    }

    /// Removes one body of this decree, or of an earlier one.
    pub fn pop_through(&mut self, decree: u64) -> Option<(NodeId, Unchecked)> {
        let first = self
            .bodies
            .first_entry()
            .filter(|it| it.key().0 <= decree)?;
        let ((_, from), body) = first.remove_entry();
        self.bytes
            .entry(from)
            .and_modify(|held| *held -= body.bytes.len());
        Some((from, body))
    }

    pub fn keep_those_of(&mut self, senders: NodeSet) {
        self.bodies.retain(|(_, from), _| senders.contains(*from));
        self.bytes.retain(|from, _| senders.contains(*from));
    }
}
