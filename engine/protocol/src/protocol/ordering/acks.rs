//! What learners have acknowledged: one cumulative number each.
//!
//! An acknowledgement of `d` says that a learner has decided everything up to `d` and holds the
//! bodies (protocol.md section 3). Liars may send any number, so only what a quorum has reached
//! counts.
//!
//! A learner acknowledges a decree before its journal has it, so a power cut can take it back.
//! Progress never falls, but a learner that keeps reporting less gets those decrees again.

use crate::types::{Decree, NodeId, NodeSet};

/// A learner has lost decrees if this many statuses in a row lack them. Fewer may just be late.
const LOST_AFTER_STATUSES: u32 = 4;

#[derive(Debug)]
pub struct Acks {
    learners: NodeSet,
    learned: Vec<Decree>,
    /// The numbers of all learners, the highest first.
    sorted: Vec<Decree>,
    /// By learner: how many statuses in a row were below its acknowledgement, and the last one.
    below: Vec<(u32, Decree)>,
}

impl Acks {
    /// All learners have what is before the epoch, up to `base`.
    pub fn new(learners: NodeSet, base: Decree) -> Acks {
        let last = learners.iter().last();
        let places = last.map_or(0, |node| usize::from(node.0) + 1);
        Acks {
            learners,
            learned: vec![base; places],
            below: vec![(0, base); places],
            sorted: vec![base; learners.len()],
        }
    }

    /// Takes an acknowledgement. Returns whether it is higher than the learner's last one.
    pub fn take(&mut self, learner: NodeId, learned: Decree) -> bool {
        let before = self.learned.get_mut(usize::from(learner.0));
        let Some(before) = before.filter(|before| **before < learned) else {
            return false;
        };
        *before = learned;
        self.below[usize::from(learner.0)].0 = 0;
        let all = &self.learned;
        self.sorted.clear();
        self.sorted
            .extend(self.learners.iter().map(|node| all[usize::from(node.0)]));
        self.sorted.sort_unstable_by(|one, other| other.cmp(one));
        true
    }

    /// Takes what a learner says in its status.
    pub fn take_status(&mut self, learner: NodeId, learned: Decree) {
        self.take(learner, learned);
        let less = learned < self.of(learner);
        if let Some((count, last)) = self.below.get_mut(usize::from(learner.0)) {
            *count = if less { count.saturating_add(1) } else { 0 };
            *last = learned;
        }
    }

    pub fn of(&self, learner: NodeId) -> Decree {
        let learned = self.learned.get(usize::from(learner.0));
        learned.copied().unwrap_or_default()
    }

    pub fn reached_by(&self, quorum: usize) -> Decree {
        let place = quorum.checked_sub(1);
        let reached = place.and_then(|place| self.sorted.get(place));
        reached.copied().unwrap_or_default()
    }

    /// As [`Acks::reached_by`], without what learners have lost since.
    pub fn held_by(&self, quorum: usize) -> Decree {
        let enough = |decree: &Decree| self.learners.minus(self.lacking(*decree)).len() >= quorum;
        let reached = self.reached_by(quorum);
        if enough(&reached) {
            return reached;
        }
        let held = self.learners.iter().map(|node| self.held(node));
        held.filter(enough).max().unwrap_or_default()
    }

    pub fn lacking(&self, decree: Decree) -> NodeSet {
        let lacks = |node: &NodeId| self.held(*node) < decree;
        self.learners.iter().filter(lacks).collect()
    }

    fn held(&self, learner: NodeId) -> Decree {
        match self.below[usize::from(learner.0)] {
            (LOST_AFTER_STATUSES.., last) => last,
            _ => self.of(learner),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_that_keeps_reporting_less_has_lost_what_it_acknowledged() {
        let learners: NodeSet = [NodeId(0), NodeId(1)].into_iter().collect();
        let mut acks = Acks::new(learners, Decree::NONE);
        for learner in learners.iter() {
            acks.take(learner, Decree(9));
        }
        acks.take_status(NodeId(1), Decree(7));
        assert_eq!(acks.held_by(2), Decree(9), "one status may just be late");
        for _ in 0..10 {
            acks.take_status(NodeId(1), Decree(7));
        }
        assert_eq!(acks.held_by(2), Decree(7));
        assert_eq!(acks.lacking(Decree(8)), NodeSet::one(NodeId(1)));
        assert_eq!(acks.reached_by(2), Decree(9), "progress never falls");
    }

    #[test]
    fn liars_do_not_raise_what_a_quorum_reached() {
        let mut acks = Acks::new([0, 1, 2, 3].map(NodeId).into_iter().collect(), Decree::NONE);
        assert!(acks.take(NodeId(2), Decree(u64::MAX)));
        assert_eq!(acks.reached_by(2), Decree::NONE, "f+1 = 2 do not say so");
        assert!(acks.take(NodeId(0), Decree(5)));
        assert!(!acks.take(NodeId(0), Decree(4)), "numbers never fall");
        assert_eq!(acks.reached_by(2), Decree(5));
        assert_eq!(acks.reached_by(3), Decree::NONE);
        assert!(!acks.take(NodeId(9), Decree(7)), "it is no learner");
        let lacking = [1, 3].map(NodeId).into_iter().collect();
        assert_eq!(acks.lacking(Decree(5)), lacking);
    }
}
