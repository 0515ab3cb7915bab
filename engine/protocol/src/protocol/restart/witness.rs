//! Tells a node that its state went back in time (protocol.md section 5.5).
//!
//! An old copy of a node's folder is a sound journal. A node that starts with it does not know its
//! last votes, and could vote a second time. But the learners saw those votes:
//!
//! | who | does |
//! |---|---|
//! | learner | remembers the highest vote of each acceptor ([`Witness`]), and records it at each interval. A new leader also remembers the regency of its report |
//! | every node | shows in its `Status` up to where it voted, and whether it has just restarted |
//! | learner | answers with `SeenVotes` if the node has restarted, or shows less than the learner saw |
//! | restarted node | promises nothing until the learners have answered (`Inquiry`) |
//! | node whose later vote f+1 learners (mode `crash`: one) saw | has lost its disk, and behaves as such |
//!
//! *No liar switches off a healthy node.* f liars are too few in mode `fab`. The node compares each
//! answer with what it knows at that time. It stores each vote before it sends it, so a sound disk
//! always knows as much as the others saw. Votes from before an earlier loss of the disk do not
//! matter: the node returned above them.
//!
//! *Limits.* If fewer than f+1 learners that saw the votes are up, nobody notices. After all nodes
//! have stopped, the learners know the votes up to the last interval.
//!
//! *Cost.* A comparison for each vote, and at most one small record per interval.

use std::time::Duration;

use crate::machine::{Event, Record};
use crate::message::{Message, SeenVotes, Status};
use crate::protocol::SubProtocols;
use crate::protocol::restart::Restart;
use crate::protocol::turn::Turn;
use crate::types::{NodeId, NodeSet, Time};

pub use crate::protocol::ordering::witness::Witness;

/// The question of a restarted node: what have the learners seen of its votes?
#[derive(Debug)]
pub(crate) struct Inquiry {
    /// The other learners.
    learners: NodeSet,
    answered: NodeSet,
    /// How many must have answered once T0 has passed.
    quorum: usize,
    began: Option<Time>,
    ended: bool,
}

impl Inquiry {
    pub fn new(learners: NodeSet, f: usize) -> Inquiry {
        Inquiry {
            learners,
            answered: NodeSet::EMPTY,
            quorum: learners.len().saturating_sub(f),
            began: None,
            ended: false,
        }
    }

    pub fn on_answer(&mut self, node: NodeId) {
        if self.learners.contains(node) {
            self.answered.insert(node);
        }
    }

    /// Whether the node still asks.
    pub fn asks(&self) -> bool {
        !self.learners.minus(self.answered).is_empty()
    }

    /// Whether the node may promise again, from now on: all learners have answered, or T0 has
    /// passed and enough have. True once.
    pub fn ends(&mut self, now: Time, t0: Duration) -> bool {
        let began = *self.began.get_or_insert(now);
        let enough = self.answered.len() >= self.quorum && now.since(began) >= t0;
        let ends = !self.ended && (enough || !self.asks());
        self.ended |= ends;
        ends
    }

    /// When T0 will have passed.
    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let waits = !self.ended && self.answered.len() >= self.quorum;
        self.began.filter(|_| waits).map(|began| began + t0)
    }
}

/// The later votes of this node that others have seen.
#[derive(Debug, Default)]
pub(crate) struct LaterVotes(Vec<(NodeId, SeenVotes)>);

impl LaterVotes {
    /// Takes an answer. `own`: what this node knows of its votes. Returns how many learners have
    /// seen later ones.
    pub fn count(&mut self, from: NodeId, seen: SeenVotes, own: SeenVotes) -> usize {
        self.0.retain(|(node, _)| *node != from);
        self.0.push((from, seen));
        self.0.retain(|(_, seen)| seen.exceeds(own));
        self.0.len()
    }
}

impl Restart {
    pub fn inquiry_deadline(&self, t0: Duration) -> Option<Time> {
        self.inquiry.as_ref()?.deadline(t0)
    }
}

impl SubProtocols {
    /// Tells a node what this learner saw of its votes, if it asks or shows fewer.
    pub(in crate::protocol) fn tell_votes(
        &self,
        node: NodeId,
        status: Status,
        turn: &mut Turn<'_>,
    ) {
        let seen = self.ordering.witness.of(node);
        let asks = status.restarted || seen.decree > status.voted;
        if self.ordering.learner.is_some() && asks && !status.abstaining {
            turn.send_to(node, &Message::SeenVotes(seen));
        }
    }

    /// A learner says what it saw of this node's votes.
    pub(in crate::protocol) fn on_seen_votes(
        &mut self,
        from: NodeId,
        seen: SeenVotes,
        turn: &mut Turn<'_>,
    ) {
        if self.ordering.acceptor.is_none() {
            return;
        }
        let own = self.ordering.own_votes();
        if let Some(inquiry) = &mut self.restart.inquiry {
            inquiry.on_answer(from);
        }
        let later = self.restart.later_votes.count(from, seen, own);
        if later < turn.member.quorums().progress {
            return;
        }
        turn.observe(Event::WentBack { decree: own.decree });
        turn.outbox.forget_promises();
        self.abstain(turn.member);
        self.ordering.went_back = true;
        self.restart.later_votes = LaterVotes::default();
        turn.store(&Record::WentBack);
        self.stop_inquiry(turn);
        self.status_at = turn.now;
    }

    /// Promises again once enough learners have answered.
    pub(in crate::protocol) fn end_inquiry(&mut self, turn: &mut Turn<'_>) {
        let t0 = turn.member.t0();
        let Some(inquiry) = &mut self.restart.inquiry else {
            return;
        };
        let (ends, asks) = (inquiry.ends(turn.now, t0), inquiry.asks());
        if ends && turn.outbox.end_hold() {
            self.promise_again(turn);
            // The others may count on this node again.
            self.status_at = turn.now;
        }
        if !asks {
            self.stop_inquiry(turn);
        }
    }

    fn stop_inquiry(&mut self, turn: &mut Turn<'_>) {
        self.restart.inquiry = None;
        self.ordering.restarted = false;
        turn.outbox.end_hold();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::configuration::{Admission, Configuration, Limits, Member, Roles};
    use crate::protocol::Replica;
    use crate::protocol::testing::{identity, setup, six};
    use crate::quorum::FaultModel;
    use crate::types::{Decree, Regency};

    const T0: Duration = Duration::from_nanos(100);

    fn votes(regency: u64, decree: u64) -> SeenVotes {
        SeenVotes {
            regency: Regency(regency),
            decree: Decree(decree),
        }
    }

    #[test]
    fn only_votes_that_the_node_does_not_know_count() {
        let mut later = LaterVotes::default();
        assert_eq!(later.count(NodeId(1), votes(0, 9), votes(0, 9)), 0);
        assert_eq!(later.count(NodeId(1), votes(0, 10), votes(0, 9)), 1);
        assert_eq!(
            later.count(NodeId(1), votes(0, 10), votes(0, 9)),
            1,
            "one learner"
        );
        assert_eq!(later.count(NodeId(2), votes(1, 3), votes(0, 9)), 2);
        // The node has voted since then, so nothing is left of the first answer.
        assert_eq!(later.count(NodeId(3), votes(1, 3), votes(0, 11)), 2);
    }

    #[test]
    fn a_restarted_node_waits_for_all_or_for_enough_and_a_while() {
        let learners = [1, 2, 3].map(NodeId).into_iter().collect();
        let mut inquiry = Inquiry::new(learners, 1);
        assert!(!inquiry.ends(Time(0), T0));
        inquiry.on_answer(NodeId(1));
        inquiry.on_answer(NodeId(9));
        assert!(!inquiry.ends(Time(500), T0), "one answer");
        inquiry.on_answer(NodeId(2));
        assert!(inquiry.ends(Time(500), T0));
        assert!(!inquiry.ends(Time(600), T0), "once");
        assert!(inquiry.asks(), "the last answer may still come");

        let mut inquiry = Inquiry::new(learners, 1);
        (1..=3).for_each(|node| inquiry.on_answer(NodeId(node)));
        assert!(inquiry.ends(Time(0), T0));
        assert!(!inquiry.asks());
        assert!(Inquiry::new(NodeSet::EMPTY, 0).ends(Time(0), T0), "alone");
    }

    /// It may be an old copy of a node that has voted in the next epoch.
    #[test]
    fn a_restarted_node_that_is_not_an_acceptor_asks_in_a_later_epoch() {
        let mut members = six(Admission::Mac).members().to_vec();
        members[3].roles.learner = false;
        members.push(Member {
            roles: Roles {
                proposer: false,
                acceptor: false,
                learner: true,
            },
            public: identity(6).public(),
        });
        let cluster = Configuration::new(
            FaultModel::Fab,
            1,
            members,
            Limits::default(),
            Admission::Mac,
            [0; 16],
        );
        let mut replica = Replica::new(setup(&Arc::new(cluster.unwrap()), 6)).unwrap();
        assert!(!replica.awaits_witnesses());
        replica.ask_witnesses();
        assert!(replica.awaits_witnesses());
    }

    #[test]
    fn a_learner_remembers_the_highest_vote_of_each_node() {
        let mut witness = Witness::new(2);
        assert_eq!(witness.take_changes(), None);
        witness.see(NodeId(1), Regency(0), Decree(7));
        witness.see(NodeId(1), Regency(1), Decree(5));
        witness.see(NodeId(1), Regency(0), Decree(6));
        witness.see(NodeId(2), Regency(0), Decree(6));
        assert_eq!(witness.of(NodeId(1)), votes(1, 7));
        let recorded = witness.take_changes().expect("something new");
        assert_eq!(witness.take_changes(), None);
        let mut restored = Witness::new(2);
        restored.restore(recorded);
        assert_eq!(restored.of(NodeId(1)), votes(1, 7));
    }
}
