//! Which learners send a current follower the bodies.
//!
//! | the recent bodies are | they come from | why |
//! |---|---|---|
//! | short | one learner | the slowest of several would delay each decree |
//! | long | the learners that hold the question, except the leader, in turn by decree | otherwise the uplink of one learner would limit the cluster |
//!
//! A source that lies, is late or drops the question gets no turn for a while. So no liar can keep changing
//! the turns. The leader is a source only if fewer than two other learners are left.

use std::collections::BTreeMap;
use std::time::Duration;

use super::held::Stripe;
use crate::types::{NodeId, NodeSet, Time};

/// The sources take turns from this mean length of a body on, until it is below a quarter of it.
const LONG_BYTES: usize = 8 << 10;
/// How long a source that has failed gets no turn.
const SUSPENSION: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Followers with different turns choose different single sources.
    turn: usize,
    chosen: NodeSet,
    /// The mean length of recent bodies.
    bytes_each: usize,
    take_turns: bool,
    suspended_until: BTreeMap<NodeId, Time>,
}

impl Sources {
    pub fn new(turn: usize) -> Sources {
        Sources {
            turn,
            ..Sources::default()
        }
    }

    pub fn all(&self) -> NodeSet {
        self.chosen
    }

    pub fn of(&self, decree: u64) -> Option<NodeId> {
        let place = decree.checked_rem(self.chosen.len() as u64)?;
        self.chosen.iter().nth(usize::try_from(place).ok()?)
    }

    /// None if this learner sends only digests.
    pub fn stripe(&self, node: NodeId) -> Option<Stripe> {
        let place = self.chosen.iter().position(|one| one == node)?;
        Some(Stripe {
            place: u8::try_from(place).ok()?,
            last: u8::try_from(self.chosen.len() - 1).ok()?,
        })
    }

    /// The follower has taken a body of this length.
    pub fn on_body(&mut self, bytes: usize) {
        self.bytes_each = (self.bytes_each * 7 + bytes) / 8;
        let least = if self.take_turns {
            LONG_BYTES / 4
        } else {
            LONG_BYTES
        };
        self.take_turns = self.bytes_each >= least;
    }

    /// The body from this source was wrong or late.
    pub fn suspend(&mut self, node: NodeId, now: Time) {
        self.suspended_until.insert(node, now + SUSPENSION);
    }

    /// Chooses among the learners that hold the question. Returns whether the sources have changed.
    pub fn choose(
        &mut self,
        sound: NodeSet,
        leader: NodeId,
        may_take_turns: bool,
        now: Time,
    ) -> bool {
        if sound.is_empty() {
            return false;
        }
        for node in self.chosen.minus(sound).iter() {
            self.suspend(node, now);
        }
        let others = sound.minus(NodeSet::one(leader));
        let eligible = if others.len() > 1 { others } else { sound };
        self.suspended_until.retain(|_, until| now < *until);
        let mut candidates = eligible.minus(self.suspended_until.keys().copied().collect());
        if candidates.is_empty() {
            // All have failed. Only those that were the last sources stay suspended.
            self.suspended_until
                .retain(|node, _| self.chosen.contains(*node));
            candidates = Some(eligible.minus(self.chosen))
                .filter(|it| !it.is_empty())
                .unwrap_or(eligible);
        }
        let chosen = if self.take_turns && may_take_turns {
            candidates.iter().take(u8::MAX.into()).collect()
        } else if self.chosen.len() == 1 && self.chosen.minus(candidates).is_empty() {
            self.chosen
        } else {
            self.turn = self.turn.wrapping_add(1);
            candidates
                .iter()
                .skip(self.turn % candidates.len())
                .take(1)
                .collect()
        };
        std::mem::replace(&mut self.chosen, chosen) != chosen
    }
}
