//! How a node that lost its disk comes back. The rule is in [`lost_disk`](crate::protocol::lost_disk).
//!
//! ```text
//!  without its disk         others                          leader
//!        │    AskPromises     │                               │
//!        ├───────────────────►│                               │
//!        │◄──── Promises ─────┤                               │
//!        │                    Status(abstaining)              │
//!        ├────────────────────┬──────────────────────────────►│ while nothing else waits:
//!        │◄───────────────────┴────────── Propose(NOOP) ──────┤ decrees, up to the next certificates
//!        │ certificate ≥ C + 2W, regency ≥ x: it has rejoined and votes
//! ```
//!
//! Until then it learns and executes. A proposer then votes for the next regency, once. Bounds: it asks each node once in T0/4 to T0. A leader fills
//! 3W + K decrees for each node that abstains. The node may get its last answer only after that, and then
//! needs as many again. So the leader fills again, after pauses that double from one interval to 64. All
//! nodes time these pauses, so they hold although leaders change.

use std::sync::atomic::Ordering::Relaxed;

use crate::machine::{Event, Record, Refusal, Retransmission};
use crate::message::{Ending, Message, Promises, ProofOfLeadership};
use crate::protocol::lost_disk::{PromiseBound, PromiseRecovery, RejoinPoint};
use crate::protocol::ordering::acceptor::Acceptor;
use crate::protocol::ordering::{DiskHistory, Ordering};
use crate::protocol::peers::Peers;
use crate::protocol::plan::Plan;
use crate::protocol::regency_change::{RegencyChange, Suspicion};
use crate::protocol::restart::Restart;
use crate::protocol::turn::Turn;
use crate::protocol::{Replica, SubProtocols, member::Member};
use crate::types::{Decree, NodeId, NodeSet, Regency, Time};

/// About how large an answer to `AskPromises` is. Bytes.
const ANSWER_BYTES: usize = 1024;

/// The longest pause before a leader fills again for the same node. In intervals.
const FILL_AGAIN_INTERVALS: u32 = 64;

/// A leader that has sent no status for this long will fill nothing.
const SILENT_INTERVALS: u32 = 3;

/// How a leader fills the order for one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filling {
    up_to: Decree,
    /// When it last saw that the order was below that.
    filled_at: Time,
    /// How long it waits after that. In intervals.
    pause: u32,
}

/// The nodes that say that they have lost their disks, possibly this one too.
pub(crate) fn without_disks(member: &Member, peers: &Peers, disk_history: DiskHistory) -> NodeSet {
    let abstains = |node: &NodeId| {
        let status = peers.status(*node);
        status.is_some_and(|(status, _)| status.abstaining)
    };
    let mut nodes: NodeSet = member.others().iter().filter(abstains).collect();
    if disk_history == DiskHistory::LostDisk {
        nodes.insert(member.me);
    }
    nodes
}

/// While it leads, the replica fills an idle order until all votes so far are obsolete. A node whose
/// journal is damaged needs that (protocol.md section 5.5).
pub fn fill_window(replica: &Replica) {
    let (protocols, limits) = (&replica.protocols, replica.member.configuration.limits());
    let top = protocols.ordering.checkpoints.low.plus(limits.window);
    let goal = top.0.next_multiple_of(limits.checkpoint_every);
    protocols.restart.window_filled_at.store(goal, Relaxed);
}

impl Restart {
    /// Without its disk: asks the others. Returns whether the node can take part again.
    pub fn recovers(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) -> bool {
        if ordering.disk_history != DiskHistory::LostDisk || !turn.outbox.is_writable() {
            return false;
        }
        let point = self.rejoin_point(ordering, turn);
        if let Some(recovery) = &mut self.recovery
            && recovery
                .found()
                .is_none_or(|found| ordering.regency < found.regency)
            && !recovery.unanswered().is_empty()
            && recovery.resend.due(turn.now, turn.member.t0())
        {
            turn.send(recovery.unanswered(), &Message::AskPromises);
            turn.retransmitted(Retransmission::PromiseRecovery);
        }
        let low = ordering.checkpoints.low;
        point.is_some_and(|point| low >= point.decree && ordering.regency >= point.regency)
    }

    /// Until when this node abstains, once that is known.
    fn rejoin_point(&mut self, ordering: &Ordering, turn: &Turn<'_>) -> Option<RejoinPoint> {
        let member = turn.member;
        let configuration = &member.configuration;
        let lost = without_disks(member, turn.peers, ordering.disk_history);
        let recovery = self
            .recovery
            .get_or_insert_with(|| PromiseRecovery::new(configuration, member.me));
        let found = recovery.rejoin_point(configuration, lost.minus(NodeSet::one(member.me)));
        let (low, window) = (ordering.checkpoints.low, member.window());
        let mut point = ordering.rules.rejoin_point(found, low, window)?;
        // The next epoch may have begun, and this node may have voted there. Then some answer names the end.
        // An acceptor needs no such rule: C + 2W is above the end.
        let newest = ordering.checkpoints.certified.newest();
        if !member.roles.acceptor && newest.is_some_and(|newest| newest.ending != Ending::OPEN) {
            return None;
        }
        if !member.roles.acceptor && !member.roles.proposer {
            // A learner promises no regency. But its signatures say that it holds a state, up to C + 2W.
            point.regency = Regency(0);
        }
        if !member.roles.acceptor && !member.roles.learner && !member.crash_only() {
            point.decree = Decree::NONE;
        }
        Some(point)
    }

    /// A node that lost its disk asks what this one remembers.
    pub fn on_ask_promises(
        &mut self,
        from: NodeId,
        ordering: &Ordering,
        change: &RegencyChange,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if ordering.disk_history == DiskHistory::LostDisk {
            return Err(Refusal::Abstaining);
        }
        if !turn.may_serve(from, ANSWER_BYTES) {
            return Err(Refusal::Share);
        }
        let (regency, suspicion) = (ordering.regency, change.suspicion.as_ref());
        let voted = suspicion.map_or(Regency(0), Suspicion::voted).max(regency);
        // The proof of the current regency proves `voted` only up to the next one. Beyond that, f+1
        // votes do, if this node still has them.
        let unproved = voted.0 > regency.0.saturating_add(1) && !turn.member.crash_only();
        let support = suspicion.filter(|_| unproved);
        let promises = Promises {
            regency,
            proof: change.proof.clone(),
            voted,
            support: support.map_or_else(Vec::new, |suspicion| suspicion.support(voted)),
            low: ordering.checkpoints.certified.newest().cloned(),
        };
        turn.send_to(from, &Message::Promises(Box::new(promises)));
        Ok(())
    }

    /// Another node says what it remembers. Only what it proves counts.
    pub fn on_promises(
        &mut self,
        from: NodeId,
        promises: Promises,
        ordering: &mut Ordering,
        change: &mut RegencyChange,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let recovery = self.recovery.as_mut();
        let Some(recovery) = recovery.filter(|recovery| recovery.wants(from)) else {
            return Ok(());
        };
        let Promises {
            regency,
            proof,
            voted,
            support,
            low,
        } = promises;
        if !turn.member.crash_only() {
            if regency > Regency(0) && change.verifier.proof(&proof)? < regency {
                return Err(Refusal::BadProof);
            }
            if voted.0 > regency.0.saturating_add(1) {
                let support = ProofOfLeadership { votes: support };
                change.verifier.support(&support, voted)?;
            }
        }
        if let Some(certificate) = &low {
            ordering.checkpoints.certified.prove(certificate)?;
        }
        let bound = PromiseBound {
            regency: voted.max(regency),
            low: low.as_ref().map_or(Decree::NONE, |low| low.decree),
        };
        recovery.take(from, bound);
        if regency > ordering.regency {
            change.enter(regency, proof, ordering, turn);
        }
        low.map_or(Ok(()), |low| ordering.on_certificate(low, turn))
    }

    /// As leader: up to which decree to fill an idle order, so that nodes can rejoin.
    pub fn fill_up_to(&mut self, ordering: &Ordering, turn: &Turn<'_>) -> Option<Decree> {
        let wished = Decree(self.window_filled_at.load(Relaxed));
        let wished = (wished > ordering.checkpoints.low).then_some(wished);
        wished.max(self.time_fills(ordering, turn))
    }

    /// Whether a node needs NOOPs, and the leader is silent. A liar may ask for them, so a leader that is
    /// up is not judged by this.
    pub(crate) fn lacks_filler(&mut self, ordering: &Ordering, turn: &Turn<'_>) -> bool {
        let member = turn.member;
        let leader = member.configuration.leader(ordering.regency);
        let listens_since = *self.listens_since.get_or_insert(turn.now);
        let is_heard = |node| {
            let heard = turn.peers.status(node).map_or(listens_since, |(_, at)| at);
            turn.now.since(heard) < member.interval() * SILENT_INTERVALS
        };
        if leader == member.me || is_heard(leader) {
            return false;
        }
        let wished = Decree(self.window_filled_at.load(Relaxed));
        let lost = without_disks(member, turn.peers, ordering.disk_history);
        wished > ordering.checkpoints.low
            || lost.iter().any(|node| node != member.me && is_heard(node))
    }

    /// Begins the fills whose pauses are over. Returns where the highest one ends.
    pub(crate) fn time_fills(&mut self, ordering: &Ordering, turn: &Turn<'_>) -> Option<Decree> {
        let (member, now, low) = (turn.member, turn.now, ordering.checkpoints.low);
        let limits = member.configuration.limits();
        let up_to = low.plus(3 * limits.window + limits.checkpoint_every);
        let mut highest = None;
        for node in without_disks(member, turn.peers, ordering.disk_history).iter() {
            let heard = turn.peers.status(node).map(|(_, at)| at);
            if heard.is_none_or(|at| now.since(at) > member.interval() * 3) {
                continue;
            }
            let first = Filling {
                up_to,
                filled_at: now,
                pause: 1,
            };
            let filling = self.filling.entry(node).or_insert(first);
            let rested = now.since(filling.filled_at);
            if rested >= member.interval() * FILL_AGAIN_INTERVALS * 2 {
                *filling = first;
            } else if ordering.progress(member) < filling.up_to {
                filling.filled_at = now;
            } else if rested >= member.interval() * filling.pause {
                let pause = (filling.pause * 2).min(FILL_AGAIN_INTERVALS);
                *filling = Filling { pause, ..first };
            }
            highest = highest.max(Some(filling.up_to));
        }
        highest
    }

    pub fn deadline(&self) -> Option<Time> {
        let recovery = self.recovery.as_ref();
        let recovery = recovery.filter(|recovery| recovery.found().is_none());
        recovery.and_then(|recovery| recovery.resend.at())
    }
}

impl SubProtocols {
    /// Takes part again. From now on this node cannot break any promise that it may have made.
    pub(in crate::protocol) fn rejoin(&mut self, turn: &mut Turn<'_>) {
        assert!(
            self.ordering.acceptor.is_none(),
            "a node that votes must not rejoin: it would forget its votes"
        );
        let member = turn.member;
        let (regency, low) = (self.ordering.regency, self.ordering.checkpoints.low);
        self.ordering.disk_history = DiskHistory::Rejoined;
        self.ordering.went_back = false;
        self.restart.recovery = None;
        turn.store(&Record::Rejoined {
            regency,
            proof: self.regency_change.proof.clone(),
        });
        turn.observe(Event::Rejoined { regency });
        self.take_part(member);
        if let Some(acceptor) = &mut self.ordering.acceptor {
            let open = regency == Regency(0) || member.crash_only();
            let plan = open.then(Plan::open);
            *acceptor = Acceptor::restore(member.window(), low, regency, plan, std::iter::empty());
        }
        if let Some(suspicion) = &mut self.regency_change.suspicion {
            suspicion.rejoin(regency);
            // It may have proposed in this regency before, so it must not lead it. And it may have
            // voted for the next one, which it must not deny: so it votes for it now.
            turn.agenda.suspect |= member.leads(regency) || !member.crash_only();
        }
        // The status asks for the plan: nodes that hold it answer with it.
        self.status_at = turn.now;
    }
}
