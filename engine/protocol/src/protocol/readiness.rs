//! Whether the cluster orders, and whether this node executes what is ordered, as this node sees it.
//!
//! Each node says in its `Status` what keeps it from taking part. A node counts in the quorum of a
//! role if its `Status` of the last two intervals says nothing against that role. An idle cluster is ready.

use crate::message::Status;
use crate::protocol::Replica;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// How many nodes of one role take part, and how many the order needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleQuorum {
    pub role: &'static str,
    pub serving: usize,
    pub needed: usize,
    pub members: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub quorums: [RoleQuorum; 4],
    /// Requests wait, and one leader after the other fails to order them.
    pub stalled: bool,
    /// f+1 learners have this decree, and this node did not execute it in time.
    pub behind: Option<Decree>,
    /// This node, as it describes itself to others.
    pub own: Status,
    /// The nodes that do not take part, or only in some roles.
    pub missing: NodeSet,
}

impl Readiness {
    /// Whether the cluster orders and executes requests.
    pub fn orders(&self) -> bool {
        !self.stalled && self.quorums.iter().all(|role| role.serving >= role.needed)
    }

    /// Whether the cluster orders, and this node executes what it orders.
    pub fn is_ready(&self) -> bool {
        self.orders() && self.behind.is_none() && !self.own.diverged
    }
}

impl Replica {
    pub fn readiness(&self, now: Time) -> Readiness {
        let (member, ordering) = (&self.member, &self.protocols.ordering);
        let patience = member.interval() * 2;
        let stuck = self.outbox.is_in_trouble(now, member.interval());
        let own = ordering.status(member, now, stuck);
        let status = |node: NodeId| match self.peers.status(node) {
            _ if node == member.me => Some(own),
            Some((status, at)) if now.since(at) <= patience => Some(status),
            _ => None,
        };
        let role = |role, members: NodeSet, needed, serves: fn(&Status) -> bool| RoleQuorum {
            role,
            serving: members.iter().filter_map(status).filter(serves).count(),
            needed,
            members: members.len(),
        };
        let quorums = member.quorums();
        let promises = |status: &Status| !status.abstaining && !status.journal_stuck;
        let records = |status: &Status| !status.journal_stuck;
        let executes = |status: &Status| !status.diverged;
        // The leader may be missing: the other proposers replace it once a request waits.
        let leadership = quorums.leadership.unwrap_or(1);
        let learners = member.learners();
        let behind = self.protocols.lag.behind(ordering.execution.executed, now);
        let takes_part = |node: &NodeId| {
            let sound = |status: Status| promises(&status) && executes(&status);
            status(*node).is_some_and(sound) && (*node != member.me || behind.is_none())
        };
        let nodes = member.configuration.nodes();
        let mut suspicion = self.protocols.regency_change.suspicion.iter();
        Readiness {
            stalled: suspicion.any(|one| one.pacemaker.is_stalled(quorums.f)),
            quorums: [
                role("acceptors", member.acceptors(), quorums.learn, promises),
                role("proposers", member.proposers(), leadership, promises),
                role("learners", learners, quorums.ack, records),
                role("executing learners", learners, quorums.reply, executes),
            ],
            behind,
            own,
            missing: nodes.minus(nodes.iter().filter(takes_part).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::configuration::Admission;
    use crate::machine::{Input, JournalState};
    use crate::message::Message;
    use crate::protocol::report::growing_lag;
    use crate::protocol::testing::TestNode;

    fn node() -> TestNode<()> {
        TestNode::one_of_six(0, Admission::Mac, |(), _| {})
    }

    /// What node 0 says after each of these peers sent its status.
    fn hears(node: &mut TestNode<()>, peers: impl IntoIterator<Item = (u16, Status)>) -> Readiness {
        for (peer, status) in peers {
            node.receive(peer, Message::Status(status));
        }
        node.replica.readiness(node.now)
    }

    fn sound(peers: impl IntoIterator<Item = u16>) -> impl Iterator<Item = (u16, Status)> {
        let peers = peers.into_iter();
        peers.map(|peer| (peer, Status::default()))
    }

    fn troubled(peer: u16, trouble: fn(&mut Status)) -> (u16, Status) {
        let mut status = Status::default();
        trouble(&mut status);
        (peer, status)
    }

    /// A node that waited for the leader would wait for ever: nobody replaces it while clients wait
    /// for the node.
    #[test]
    fn a_node_of_an_idle_cluster_is_ready_while_any_one_node_is_missing() {
        assert!(hears(&mut node(), sound(1..6)).is_ready());
        for missing in 1..6 {
            let others = (1..6).filter(|peer| *peer != missing);
            let readiness = hears(&mut node(), sound(others));
            assert!(readiness.is_ready(), "without node {missing}");
            assert_eq!(readiness.missing, NodeSet::one(NodeId(missing)));
        }
        assert!(!hears(&mut node(), sound(3..6)).orders());
    }

    #[test]
    fn more_than_f_full_journals_lost_disks_or_diverged_learners_are_not_a_quorum() {
        let troubles: [fn(&mut Status); 2] = [
            |status| status.journal_stuck = true,
            |status| status.abstaining = true,
        ];
        for trouble in troubles {
            let mut node = node();
            assert!(hears(&mut node, sound(1..6)).is_ready());
            assert!(hears(&mut node, [troubled(4, trouble)]).is_ready());
            let readiness = hears(&mut node, [troubled(5, trouble)]);
            assert!(!readiness.orders(), "{readiness:?}");
            assert_eq!(readiness.missing, [4, 5].map(NodeId).into_iter().collect());
        }
        let mut node = node();
        hears(&mut node, sound(1..6));
        let diverged: fn(&mut Status) = |status| status.diverged = true;
        let two = hears(&mut node, [1, 2].map(|peer| troubled(peer, diverged)));
        assert!(two.is_ready(), "f+1 equal replies are enough for clients");
        assert!(!hears(&mut node, [troubled(3, diverged)]).orders());
    }

    #[test]
    fn the_journal_of_the_node_itself_counts_and_so_does_silence_for_two_t0() {
        let mut node = node();
        hears(&mut node, sound(1..5));
        assert!(node.replica.readiness(node.now).is_ready());
        node.step(Input::Journal(JournalState::Full));
        assert!(!node.replica.readiness(node.now).orders());
        node.step(Input::Journal(JournalState::Ok));
        let t0 = node.replica.member.interval();
        assert!(node.replica.readiness(node.now + t0 * 2).is_ready());
        assert!(
            !node
                .replica
                .readiness(node.now + t0 * 2 + Duration::from_nanos(1))
                .orders()
        );
    }

    #[test]
    fn a_learner_that_lacks_what_others_executed_is_not_ready_although_the_cluster_orders() {
        let mut node = node();
        let ahead = |peer| troubled(peer, |status| status.learned = Decree(9));
        assert!(hears(&mut node, sound(1..6)).is_ready());
        assert!(hears(&mut node, [ahead(1)]).is_ready(), "one may lie");
        hears(&mut node, [ahead(2)]);
        node.now = node.now + node.replica.member.interval();
        node.step(Input::Tick);
        let readiness = node.replica.readiness(node.now);
        assert!(readiness.orders() && !readiness.is_ready());
        assert_eq!(readiness.behind, Some(Decree(9)));
        assert_eq!(readiness.missing, NodeSet::one(NodeId(0)));
    }

    #[test]
    fn a_restarted_learner_is_behind_as_soon_as_it_hears_a_quorum() {
        let ahead = |peer| troubled(peer, |status| status.learned = Decree(9));
        let readiness = hears(&mut node(), (1..6).map(ahead));
        assert!(readiness.orders());
        assert_eq!(readiness.behind, Some(Decree(9)));
    }

    #[test]
    fn a_lag_grows_only_by_the_word_of_more_than_f_learners() {
        for (claimants, lag) in [(1, None), (2, Some(1000))] {
            let mut node = node();
            for number in 1..=100 {
                let learned = |peer| Decree(if peer <= claimants { number * 10 } else { 0 });
                let status = |peer| Status {
                    learned: learned(peer),
                    ..Status::default()
                };
                hears(&mut node, (1..6).map(|peer| (peer, status(peer))));
                node.now = node.now + node.replica.member.interval();
                node.step(Input::Tick);
                assert_eq!(node.replica.readiness(node.now).is_ready(), lag.is_none());
            }
            assert_eq!(growing_lag(&node.replica, node.now), lag);
        }
    }
}
