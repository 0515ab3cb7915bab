//! Mode `crash`, an option: while the leader holds a lease, it alone answers reads of the newest
//! state (protocol.md section 12).
//!
//! | event | rule |
//! |---|---|
//! | clients read | the leader asks the acceptors for a lease, each L/4 |
//! | `AskLease` of the leader | the acceptor enters no higher regency for L, and grants the lease |
//! | f+1 acceptors granted a question of time s, or a later one; the leader is one of them | it holds the lease until s + 0.99 L |
//! | an acceptor could enter a higher regency, and is bound | it grants nothing more, so it can do so soon |
//! | a node starts | it enters no higher regency for L. It may have granted a lease in its last run |
//! | the leader's machine slept | its clock may have stood still: it forgets the lease |
//!
//! *Why it holds.* Another leader needs f+1 votes in a higher regency. One of them is from an acceptor that
//! granted the lease after s, and votes there after s + L at the earliest. L begins with the acceptor's
//! next turn, because it may have read its clock before the question was sent.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::machine::Refusal;
use crate::message::Message;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{NodeId, Regency, Time, earlier};

/// The leader renews its lease for this long after a read.
const WANTED_FOR: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Lease {
    /// L. None: there are no leases.
    length: Option<Duration>,
    /// The time of the turn in which the node granted a lease, or started, until a later turn begins.
    granted_at: Option<Time>,
    /// The node enters no higher regency before.
    bound_until: Time,
    /// It has to follow another leader, so it grants nothing more in this regency.
    closed: bool,
    /// It suspects its leader, and enters a regency of its own once it is free.
    suspects: bool,
    /// As the leader: the time of the newest question that each other acceptor granted.
    grants: BTreeMap<NodeId, Time>,
    /// When its machine woke up last. Its clock does not tell how old earlier questions are.
    awake_since: Time,
    /// When to ask again. None while no client reads.
    ask_at: Option<Time>,
    wanted_until: Time,
}

impl Lease {
    pub fn new(length: Option<Duration>) -> Lease {
        Lease {
            length,
            granted_at: length.map(|_| Time(0)),
            bound_until: Time(0),
            closed: false,
            suspects: false,
            grants: BTreeMap::new(),
            awake_since: Time(0),
            ask_at: None,
            wanted_until: Time(0),
        }
    }

    pub fn is_on(&self) -> bool {
        self.length.is_some()
    }

    /// Whether the node must not enter a higher regency yet.
    pub fn is_bound(&mut self, now: Time) -> bool {
        let Some(length) = self.length else {
            return false;
        };
        if self.granted_at.take_if(|at| *at < now).is_some() {
            self.bound_until = now + length;
        }
        self.granted_at.is_some() || now < self.bound_until
    }

    /// Whether the node may enter a higher regency. If not, it soon may.
    pub fn may_enter(&mut self, now: Time) -> bool {
        let bound = self.is_bound(now);
        self.closed |= bound;
        !bound
    }

    /// The node suspects its leader, and is bound.
    pub fn suspect_later(&mut self) {
        self.suspects = true;
    }

    /// A higher regency begins.
    pub fn on_regency(&mut self) {
        (self.closed, self.suspects) = (false, false);
        self.grants.clear();
    }

    /// The machine slept, and woke up in this turn.
    pub fn on_sleep(&mut self, now: Time) {
        self.grants.clear();
        self.awake_since = now;
    }

    /// An acceptor granted the question of this time.
    fn on_grant(&mut self, from: NodeId, at: Time) {
        if at > self.awake_since {
            let granted = self.grants.entry(from).or_default();
            *granted = at.max(*granted);
        }
    }

    /// A client reads.
    pub fn want(&mut self, now: Time) {
        self.wanted_until = now + WANTED_FOR;
        self.ask_at.get_or_insert(now);
    }

    /// Whether this leader holds the lease.
    pub fn is_held(&self, member: &Member, now: Time) -> bool {
        let others = member.quorums().learn - usize::from(member.roles.acceptor);
        let mut granted: Vec<Time> = self.grants.values().copied().collect();
        granted.sort_unstable_by(|one, other| other.cmp(one));
        let since = others.checked_sub(1).and_then(|last| granted.get(last));
        let length = self.length.unwrap_or_default();
        since.is_some_and(|since| now < *since + length / 100 * 99)
    }

    pub fn deadline(&self) -> Option<Time> {
        let free = self.suspects.then_some(match self.granted_at {
            Some(at) => at + Duration::from_nanos(1),
            None => self.bound_until,
        });
        earlier(free, self.ask_at)
    }
}

impl RegencyChange {
    /// At the end of each turn: asks for the lease if clients read, and follows a suspicion that had to wait.
    pub fn renew_lease(&mut self, current: Regency, turn: &mut Turn<'_>) {
        let leads = self.is_leading() && !turn.is_in_trouble();
        let (now, lease) = (turn.now, &mut self.lease);
        let Some(length) = lease.length else { return };
        if !lease.is_bound(now) && std::mem::take(&mut lease.suspects) {
            turn.agenda.suspect = true;
        }
        if lease.ask_at.is_some_and(|at| at <= now) {
            lease.ask_at = (leads && now < lease.wanted_until).then(|| now + length / 4);
            if lease.ask_at.is_some() {
                let ask = Message::AskLease {
                    regency: current,
                    at: now,
                };
                turn.send(turn.member.acceptors(), &ask);
            }
        }
    }

    pub fn on_lease_message(
        &mut self,
        from: NodeId,
        message: &Message<'_>,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        match *message {
            Message::AskLease { regency, at } => {
                self.on_ask_lease(from, (regency, at), ordering, turn)
            }
            Message::Lease { regency, at } if self.lease.is_on() => {
                if regency == ordering.regency && self.is_leading() {
                    self.lease.on_grant(from, at);
                }
                Ok(())
            }
            _ => Err(Refusal::Unasked),
        }
    }

    fn on_ask_lease(
        &mut self,
        from: NodeId,
        (regency, at): (Regency, Time),
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let lease = &mut self.lease;
        if !lease.is_on() || turn.member.configuration.leader(regency) != from {
            return Err(Refusal::NotLeader);
        }
        let votes = ordering.acceptor.is_some() && turn.outbox.is_writable();
        if votes && regency == ordering.regency && !lease.closed {
            lease.granted_at = Some(turn.now);
            turn.send_to(from, &Message::Lease { regency, at });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::configuration::{Admission, Limits, Tuning};
    use crate::machine::Input;
    use crate::message::ProofOfLeadership;
    use crate::protocol::testing::{Effect, TestNode, cluster, setup};
    use crate::protocol::{Replica, Setup};
    use crate::quorum::FaultModel;

    const LENGTH: Duration = Duration::from_millis(100);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    #[test]
    fn a_node_is_bound_from_the_turn_after_a_grant_or_a_start() {
        let mut lease = Lease::new(Some(LENGTH));
        // It may have granted a lease just before it restarted.
        assert!(lease.is_bound(at(5000)));
        assert!(lease.is_bound(at(5099)) && !lease.is_bound(at(5100)));
        lease.granted_at = Some(at(6000));
        assert!(lease.is_bound(at(6000)));
        // The turn of the grant took long.
        assert!(lease.is_bound(at(6090)) && lease.is_bound(at(6189)));
        assert!(!lease.closed);
        assert!(!lease.may_enter(at(6189)));
        assert!(lease.closed, "it grants nothing more");
        assert!(lease.may_enter(at(6190)));
        assert!(Lease::new(None).may_enter(at(0)), "there are no leases");
    }

    /// Node 2 of three, which notes the leases that it grants and the regencies of its reports.
    fn node() -> TestNode<(usize, Vec<u64>)> {
        let configuration = cluster(FaultModel::Crash, 1, Admission::Link, Limits::default());
        let mut setup: Setup = setup(&Arc::new(configuration), 2);
        setup.tuning = Tuning {
            read_lease: Some(LENGTH),
            ..Tuning::default()
        };
        let replica = Replica::new(setup).expect("no key is weak");
        let mut node = TestNode::new(
            replica,
            |notes: &mut (usize, Vec<u64>), effect| match effect {
                Effect::Send(_, Message::Lease { .. }) => notes.0 += 1,
                Effect::Send(_, Message::Report(report)) => notes.1.push(report.content.regency.0),
                _ => {}
            },
        );
        node.now = at(5000);
        node
    }

    fn gather(node: &mut TestNode<(usize, Vec<u64>)>, ms: u64) -> Vec<u64> {
        node.now = at(ms);
        let (regency, proof) = (Regency(1), ProofOfLeadership::default());
        node.receive(1, Message::Gather { regency, proof });
        node.take_notes().0.1
    }

    fn ask(node: &mut TestNode<(usize, Vec<u64>)>) -> usize {
        let (regency, at) = (Regency(0), Time(7));
        node.receive(0, Message::AskLease { regency, at });
        node.take_notes().0.0
    }

    #[test]
    fn a_restarted_node_follows_no_new_leader_while_an_old_lease_may_last() {
        let mut node = node();
        assert!(gather(&mut node, 5000).is_empty());
        assert!(gather(&mut node, 5099).is_empty());
        assert_eq!(gather(&mut node, 5100), [1]);
        assert_eq!(ask(&mut node), 0, "another leads");
    }

    #[test]
    fn a_node_that_granted_a_lease_follows_the_next_leader_after_it() {
        let mut node = node();
        node.step(Input::Tick);
        node.now = at(6000);
        assert_eq!(ask(&mut node), 1);
        assert!(gather(&mut node, 6001).is_empty());
        assert_eq!(ask(&mut node), 0, "the leader has to go");
        assert_eq!(gather(&mut node, 6101), [1]);
    }

    #[test]
    fn a_leader_needs_a_majority_and_forgets_its_lease_in_its_sleep() {
        let (node, mut lease) = (node(), Lease::new(Some(LENGTH)));
        let member = &node.replica.member;
        assert!(!lease.is_held(member, at(1000)));
        lease.on_grant(NodeId(1), at(1000));
        assert!(lease.is_held(member, at(1098)) && !lease.is_held(member, at(1099)));
        lease.on_sleep(at(1050));
        assert!(!lease.is_held(member, at(1050)));
        lease.on_grant(NodeId(1), at(1050));
        assert!(!lease.is_held(member, at(1060)), "it was asked before");
        lease.on_grant(NodeId(1), at(1051));
        assert!(lease.is_held(member, at(1060)));
    }
}
