//! How far the cluster is, as far as a client can believe it: the regency, and so the leader, and
//! the newest decree (protocol.md section 5.2).
//!
//! Every reply carries its sender's regency. A node tells its regency and its newest decree to each
//! new link, and after each retry. The client keeps the largest number of each replica
//! and believes the (f+1)-th largest of them; in mode `crash`, where no node lies, the largest. At
//! least one correct replica has reached it, so f liars cannot push the belief ahead. They cannot
//! hold it back for ever either, because the correct replicas outnumber them. Learners and
//! proposers count apart: f of each may lie. Only the status of a node can lower its regency again.

use crate::types::{NodeId, NodeSet};

#[derive(Debug)]
pub(super) struct Belief<T> {
    /// The largest number of each node, by node id.
    reached: Vec<T>,
    /// The learners and the proposers.
    classes: [NodeSet; 2],
    /// So many replicas of one class must have reached a number.
    quorum: usize,
    believed: T,
}

impl<T: Copy + Ord + Default> Belief<T> {
    pub(super) fn new(nodes: usize, classes: [NodeSet; 2], quorum: usize) -> Belief<T> {
        assert!(
            0 < quorum && classes.iter().all(|class| quorum <= class.len()),
            "a belief rests on at least one replica"
        );
        Belief {
            reached: vec![T::default(); nodes],
            classes,
            quorum,
            believed: T::default(),
        }
    }

    /// The number that enough replicas have reached.
    pub(super) fn get(&self) -> T {
        self.believed
    }

    /// Enough replicas agree that this number was reached.
    pub(super) fn raise(&mut self, number: T) {
        self.believed = self.believed.max(number);
    }

    /// Takes the number of a replica. Returns whether the belief changed.
    pub(super) fn update(&mut self, from: NodeId, number: T) -> bool {
        let Some(reached) = self.reached.get_mut(usize::from(from.0)) else {
            return false;
        };
        if number <= *reached {
            return false;
        }
        *reached = number;
        let believed = self.with_quorum();
        let moved = believed > self.believed;
        self.raise(believed);
        moved
    }

    /// Takes a number that may be below the replica's earlier ones, as after the loss of its disk. The belief
    /// falls only if none of the `linked` replicas supports it, so liars cannot move it back and forth.
    /// Returns whether it fell.
    pub(super) fn retract(&mut self, from: NodeId, number: T, linked: NodeSet) -> bool {
        let Some(reached) = self.reached.get_mut(usize::from(from.0)) else {
            return false;
        };
        *reached = number.min(*reached);
        let believed = self.believed;
        let supports = |node: NodeId| self.reached.get(usize::from(node.0)) >= Some(&believed);
        if number >= believed || linked.iter().any(supports) {
            return false;
        }
        // The other replicas tell their numbers again when their links return.
        for reached in self.reached.iter_mut().filter(|one| **one >= believed) {
            *reached = T::default();
        }
        self.believed = self.with_quorum();
        true
    }

    /// The quadratic search over a few nodes is cheap, and rare.
    fn with_quorum(&self) -> T {
        let has_quorum = |number: &T| {
            let reached = |node: &NodeId| self.reached[usize::from(node.0)] >= *number;
            let enough = |class: &NodeSet| class.iter().filter(reached).count() >= self.quorum;
            self.classes.iter().any(enough)
        };
        let numbers = self.reached.iter().copied();
        numbers.filter(has_quorum).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Regency;

    fn nodes(range: std::ops::Range<u16>) -> NodeSet {
        range.map(NodeId).collect()
    }

    #[test]
    fn a_lying_learner_and_a_lying_proposer_do_not_add_up() {
        let mut belief = Belief::new(8, [nodes(4..8), nodes(0..4)], 2);
        assert!(!belief.update(NodeId(3), Regency(99)));
        assert!(!belief.update(NodeId(4), Regency(99)));
        assert_eq!(belief.get(), Regency(0));
        assert!(belief.update(NodeId(5), Regency(2)));
        assert_eq!(belief.get(), Regency(2), "two learners");
    }

    #[test]
    fn f_liars_cannot_move_the_belief_and_one_correct_replica_more_can() {
        let mut belief = Belief::new(6, [nodes(0..6), nodes(0..4)], 2);
        // One replica may lie.
        assert!(!belief.update(NodeId(5), Regency(u64::MAX)));
        assert_eq!(belief.get(), Regency(0));
        // The same replica counts once.
        assert!(!belief.update(NodeId(5), Regency(7)));
        assert!(belief.update(NodeId(1), Regency(3)));
        // The second largest, not the liar's.
        assert_eq!(belief.get(), Regency(3));
        // A late reply does not lower it.
        assert!(!belief.update(NodeId(1), Regency(2)));
        assert!(!belief.update(NodeId(2), Regency(3)), "nothing new");
        assert!(belief.update(NodeId(2), Regency(4)));
        assert_eq!(belief.get(), Regency(4));
        assert!(!belief.update(NodeId(6), Regency(9)), "not a member");
    }

    #[test]
    fn the_belief_falls_once_no_linked_replica_supports_it() {
        let mut belief = Belief::new(5, [nodes(0..5), nodes(0..5)], 1);
        for (node, regency) in [(0, 5), (1, 1), (4, 5)] {
            belief.update(NodeId(node), Regency(regency));
        }
        assert!(!belief.retract(NodeId(0), Regency(1), nodes(0..5)));
        assert!(belief.retract(NodeId(0), Regency(1), nodes(0..4)));
        assert_eq!(belief.get(), Regency(1));
        assert!(belief.update(NodeId(4), Regency(5)), "its link is back");
    }

    #[test]
    fn one_replica_is_enough_if_none_lies() {
        let mut belief = Belief::new(3, [nodes(0..3), nodes(0..3)], 1);
        assert!(belief.update(NodeId(2), Regency(5)));
        assert_eq!(belief.get(), Regency(5));
    }
}
