//! To whom a learner sends acknowledgements, and when.
//!
//! | to | when | why |
//! |---|---|---|
//! | the leader | at the end of each turn that learned something | it frees slots, and ends retransmission |
//! | the leader, after a decree with several requests | with the next vote, or after T0/128 | under load another decree follows soon: this saves a packet, and a wake-up of the leader |
//! | a new leader | when its regency is entered | as above |
//! | all other acceptors and proposers | at most once in T0/8 | they retransmit votes after T0/4, and judge their leader after T0/2 |
//!
//! An acknowledgement is cumulative, so the next one, or the next `Status`, repairs a lost one. T0
//! is here the shortest that any node may have, since others repeat after their own. In a busy
//! cluster of six a decree costs 3 of them instead of 20.
//!
//! A leader with few slots proposes nothing before it gets the acknowledgement. Then no vote
//! follows, and the wait was for nothing. [`AdaptiveDelay`] makes that rare.

use std::time::Duration;

use crate::message::Message;
use crate::message::batch::Batch;
use crate::protocol::ordering::Ordering;
use crate::protocol::turn::Turn;
use crate::timing::adaptive_delay::AdaptiveDelay;
use crate::types::{Decree, NodeId, NodeSet, Time, earlier};

#[derive(Debug, Default)]
pub(crate) struct AckProgress {
    /// The leader that got the last acknowledgement, and its decree.
    leader: (Option<NodeId>, Decree),
    /// The decree that all others know, and when they may get the next acknowledgement.
    others: (Decree, Time),
    /// When the others get it. None while they know everything.
    due: Option<Time>,
    /// Since when an acknowledgement to the leader waits for a vote.
    waits_since: Option<Time>,
    delay: AdaptiveDelay,
}

impl AckProgress {
    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        earlier(self.due, self.waits_until(t0))
    }

    fn waits_until(&self, t0: Duration) -> Option<Time> {
        self.waits_since.map(|since| since + t0 / 128)
    }

    /// Whether an acknowledgement to the leader goes on waiting for a vote.
    fn waits(&mut self, now: Time, t0: Duration) -> bool {
        match self.waits_until(t0) {
            None if self.delay.waits() => {
                self.waits_since = Some(now);
                true
            }
            None => false,
            Some(until) if until <= now => {
                self.waits_since = None;
                self.delay.on_timeout();
                false
            }
            Some(_) => true,
        }
    }
}

impl Ordering {
    /// What this node tells others that it has learned. They leave the epoch once enough learners have
    /// its end, so a crash must not take the end back.
    pub fn acknowledged(&self) -> Decree {
        let (learned, end) = (self.learned(), self.end());
        if learned == end && self.execution.durable < end {
            return Decree(end.0 - 1);
        }
        learned
    }

    pub fn has_learned_end(&self) -> bool {
        self.learned() >= self.end()
    }

    /// The last decree of the epoch, as far as this node knows.
    fn end(&self) -> Decree {
        let decided = self.execution.next.as_ref().map(|next| next.ending.end);
        decided.unwrap_or(self.checkpoints.ending().end)
    }

    /// Sends the acknowledgements that are due at the end of a turn.
    pub fn acknowledge(&mut self, turn: &mut Turn<'_>) {
        if turn.outbox.is_settled() {
            self.execution.durable = self.execution.recorded;
        }
        let (now, t0, learned) = (turn.now, turn.member.t0_min(), self.acknowledged());
        let leader = turn.member.configuration.leader(self.regency);
        let mut receivers = NodeSet::default();
        let new = learned > Decree::NONE && self.ack_progress.leader != (Some(leader), learned);
        if new && !self.waits_for_vote(leader, learned, turn) {
            self.ack_progress.leader = (Some(leader), learned);
            receivers = NodeSet::one(leader);
        }
        let progress = &mut self.ack_progress;
        let (known, again_at) = progress.others;
        progress.due = (learned > known).then_some(again_at.max(now));
        if progress.due == Some(now) {
            receivers = turn.member.acceptors().union(turn.member.proposers());
            progress.others = (learned, now + t0 / 8);
            progress.due = None;
            progress.leader = (Some(leader), learned);
            progress.waits_since = None;
        }
        let time = self.time();
        turn.send(receivers, &Message::Ack { learned, time });
    }

    /// Whether the acknowledgement to the leader waits for a vote to it.
    fn waits_for_vote(&mut self, leader: NodeId, learned: Decree, turn: &Turn<'_>) -> bool {
        let known = self.ack_progress.leader.0 == Some(leader) && leader != turn.member.me;
        let votes = self.acceptor.is_some() && turn.member.learners().contains(leader);
        let batch = || self.learner.as_ref()?.log.get(learned);
        if known && votes && batch().is_some_and(Batch::has_several_requests) {
            return self.ack_progress.waits(turn.now, turn.member.t0_min());
        }
        self.ack_progress.waits_since = None;
        false
    }

    /// A vote goes to all learners. An acknowledgement that waits goes with it.
    pub(super) fn acknowledge_with_vote(&mut self, turn: &mut Turn<'_>) {
        let leader = turn.member.configuration.leader(self.regency);
        let waited = self.ack_progress.waits_since.take().is_some();
        // A node that became the leader meanwhile does not tell itself.
        if waited && leader != turn.member.me {
            let (learned, time) = (self.acknowledged(), self.time());
            self.ack_progress.delay.on_success();
            self.ack_progress.leader = (Some(leader), learned);
            turn.send_to(leader, &Message::Ack { learned, time });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::protocol::outbox::PendingSend;
    use crate::protocol::testing::{Effect, TestNode};
    use crate::protocol::vote::Vote;
    use crate::types::{Digest, Regency, Value};

    #[test]
    fn a_new_leader_sends_itself_no_acknowledgement() {
        // Node 0 leads. Its acknowledgement still waits for a vote to the leader before it.
        let mut node = TestNode::one_of_six(0, Admission::Mac, |acks: &mut usize, effect| {
            *acks += usize::from(matches!(effect, Effect::Send(_, Message::Ack { .. })));
        });
        let vote = Vote {
            regency: Regency(0),
            decree: Decree(1),
            value: Value(Digest::ZERO),
        };
        let waits_since = Some(node.now);
        node.replica.protocols.ordering.ack_progress.waits_since = waits_since;
        node.replica
            .outbox
            .push(PendingSend::Accepted(vote), node.now);
        node.step(Input::Tick);
        let progress = &node.replica.protocols.ordering.ack_progress;
        assert_eq!(progress.leader, (None, Decree::NONE), "nobody was told");
        assert_eq!(node.take_notes().0, 0);
    }
}
