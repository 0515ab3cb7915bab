//! To whom a learner sends acknowledgements, and when.
//!
//! | to | when | why |
//! |---|---|---|
//! | the leader | at the end of each turn that learned something | it frees slots, and ends retransmission |
//! | an adjacent leader that learns, if the decrees are small | with the next vote, or with that for all others | it counts the same votes itself, so a packet and a wake-up would tell it nothing |
//! | a new leader | when its regency is entered | as above |
//! | all other acceptors and proposers | at most once in T0/8 | they retransmit votes after T0/4, and judge their leader after T0/2 |
//!
//! An acknowledgement is cumulative, so the next one, or the next `Status`, repairs a lost one. T0
//! is here the shortest that any node may have, since others repeat after their own. In a busy
//! cluster of six a decree costs 3 of them instead of 20.

use crate::configuration::version::Rule;
use crate::message::Message;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// Larger bodies may fill the links, which the leader measures by acknowledgements. Bytes.
const SMALL_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(crate) struct AckProgress {
    /// The leader that got the last acknowledgement, and its decree.
    leader: (Option<NodeId>, Decree),
    /// The decree that all others know, and when they may get the next acknowledgement.
    others: (Decree, Time),
    /// When the others get it. None while they know everything.
    pub due: Option<Time>,
    /// Whether a vote leaves in this turn.
    pub(super) has_voted: bool,
    /// The newest learned decree that is not small.
    large: Decree,
}

impl AckProgress {
    pub(super) fn on_learned(&mut self, decree: Decree, body_bytes: usize) {
        if body_bytes > SMALL_BYTES_MAX {
            self.large = decree;
        }
    }
}

impl Ordering {
    /// As leader: what it has learned, if the others may delay their acknowledgements of that. Nodes are
    /// near at twice the distance at which they are adjacent, so it expects each delay.
    pub(super) fn learned_ahead_of_acks(&self, member: &Member) -> Decree {
        let may_be_delayed = self.is_near
            && self.ack_progress.large <= self.progress(member)
            && Rule::DelayedAcks.holds_in(member.configuration.version());
        if may_be_delayed {
            self.learned()
        } else {
            Decree::NONE
        }
    }

    /// As leader: only the decrees above this one are in flight.
    pub(super) fn landed(&self, member: &Member) -> Decree {
        self.progress(member)
            .max(self.learned_ahead_of_acks(member))
    }

    fn may_delay_ack(&self, leader: NodeId, member: &Member) -> bool {
        let (told, acknowledged) = self.ack_progress.leader;
        told == Some(leader)
            && self.ack_progress.large <= acknowledged
            && self.adjacent.contains(leader)
            && member.learners().contains(leader)
            && Rule::DelayedAcks.holds_in(member.configuration.version())
    }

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
        let has_voted = std::mem::take(&mut self.ack_progress.has_voted);
        if new && (has_voted || !self.may_delay_ack(leader, turn.member)) {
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
        }
        let time = self.time();
        turn.send(receivers, &Message::Ack { learned, time });
    }
}

#[cfg(test)]
#[path = "epoch_end_tests.rs"]
mod tests;
