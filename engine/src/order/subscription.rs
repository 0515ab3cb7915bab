//! The learners that hold one question of a client. They are f more than must agree, and each one that has
//! failed gets a substitute. The leader is among them only if the others are too few. While learners answer
//! tentatively, a follower asks all of them, because it needs n − f votes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::held::{Held, RENEW_EVERY};
use super::messages::{Answer, Content};
use crate::configuration::Configuration;
use crate::types::{NodeId, NodeSet, Time};

/// When to ask a learner again that has refused the question, or has no link.
const AGAIN_AFTER: Duration = Duration::from_millis(250);

/// The present epoch, and its leader.
pub type View = (Arc<Configuration>, NodeId);

#[derive(Debug)]
pub(super) struct Subscription {
    /// Clients with different turns choose different learners.
    turn: usize,
    view: Option<(u32, NodeId)>,
    pub quorum: usize,
    f: usize,
    /// Until then it asks all learners.
    asks_all_until: Time,
    /// All learners, in the order in which it chooses them.
    ranked: Vec<NodeId>,
    learners: BTreeMap<NodeId, Learner>,
}

#[derive(Debug, Default)]
struct Learner {
    due: Time,
    /// When the question without a receipt left.
    asked_at: Option<Time>,
    /// Whether it goes on where it is, if it is asked again.
    is_in_step: bool,
    /// It has refused the question, or has been silent until the next renewal.
    has_failed: bool,
    /// It is dismissed a while after this, so that a liar cannot make its substitute come and go.
    needed_at: Time,
    executed: Option<u64>,
    round_trip: Option<Duration>,
}

impl Subscription {
    pub fn new(turn: usize) -> Subscription {
        Subscription {
            turn,
            view: None,
            quorum: usize::MAX,
            f: 0,
            asks_all_until: Time(0),
            ranked: Vec::new(),
            learners: BTreeMap::new(),
        }
    }

    /// Chooses the learners. Returns whether the epoch is new: then earlier answers do not count.
    pub fn enter(
        &mut self,
        ((configuration, leader), now): (&View, Time),
        ask: &mut impl FnMut(NodeId, Held),
    ) -> bool {
        let view = (configuration.epoch().0, *leader);
        let before = self.view.replace(view);
        let is_new = before.is_none_or(|(epoch, _)| epoch != view.0);
        if before != Some(view) {
            (self.quorum, self.f) = (configuration.quorums().reply, configuration.f());
            self.ranked = configuration.learners().iter().collect();
            let by = self.turn % self.ranked.len();
            self.ranked.rotate_left(by);
            self.ranked.sort_by_key(|node| node == leader);
        }
        if is_new {
            self.learners
                .values_mut()
                .for_each(|one| *one = Learner::default());
        }
        let (mut chosen, mut sound) = (NodeSet::EMPTY, 0);
        for &node in &self.ranked {
            if sound < self.quorum + self.f || now < self.asks_all_until {
                let learner = self.learners.entry(node).or_default();
                learner.needed_at = now;
                learner.has_failed |= learner
                    .asked_at
                    .is_some_and(|at| now.since(at) >= RENEW_EVERY);
                sound += usize::from(!learner.has_failed);
                chosen.insert(node);
            }
        }
        self.learners.retain(|node, learner| {
            let lingers = before == Some(view) && now.since(learner.needed_at) < RENEW_EVERY;
            let stays = chosen.contains(*node) || lingers;
            if !stays {
                ask(*node, Held::End);
            }
            stays
        });
        is_new
    }

    /// Calls `ask` with each learner that is due, and whether it must begin anew.
    pub fn ask_due(&mut self, now: Time, mut ask: impl FnMut(NodeId, bool)) {
        for (node, learner) in self.learners.iter_mut().filter(|(_, one)| one.due <= now) {
            learner.asked_at.get_or_insert(now);
            learner.due = now + RENEW_EVERY;
            ask(*node, !std::mem::replace(&mut learner.is_in_step, true));
        }
    }

    /// A learner has answered tentatively.
    pub fn ask_all(&mut self, now: Time) {
        if !self.asks_all(now) {
            self.renew();
        }
        // This outlasts a renewal, so that an idle moment does not end it.
        self.asks_all_until = now + RENEW_EVERY * 2;
    }

    pub fn asks_all(&self, now: Time) -> bool {
        now < self.asks_all_until
    }

    /// Makes all due that have not failed.
    pub fn renew(&mut self) {
        let sound = self.learners.values_mut().filter(|one| !one.has_failed);
        sound.for_each(|learner| learner.due = Time(0));
    }

    pub fn begin_anew(&mut self, node: NodeId) {
        if let Some(learner) = self.learners.get_mut(&node) {
            (learner.due, learner.is_in_step) = (Time(0), false);
        }
    }

    /// None stands for a lost link. Returns the bytes of the answer.
    pub fn on_answer(
        &mut self,
        node: NodeId,
        answer: Option<Answer>,
        now: Time,
    ) -> Option<Vec<u8>> {
        let learner = self.learners.get_mut(&node)?;
        let Some(Answer {
            executed,
            content: Content::Bytes(bytes),
        }) = answer
        else {
            *learner = Learner {
                due: learner.due.min(now + AGAIN_AFTER),
                has_failed: true,
                needed_at: learner.needed_at,
                ..Learner::default()
            };
            return None;
        };
        learner.executed = Some(executed);
        Some(bytes)
    }

    /// Returns whether it was awaited.
    pub fn on_receipt(&mut self, node: NodeId, now: Time) -> bool {
        let learner = self.learners.get_mut(&node);
        learner.is_some_and(|learner| {
            let asked_at = learner.asked_at.take();
            learner.round_trip = asked_at.map(|at| now.since(at)).or(learner.round_trip);
            learner.has_failed = false;
            asked_at.is_some()
        })
    }

    /// Whether a receipt of this learner is due.
    pub fn awaits(&self, node: NodeId) -> bool {
        self.learners
            .get(&node)
            .is_some_and(|one| one.asked_at.is_some())
    }

    /// Those that hold the question, as far as the client knows.
    pub fn sound(&self) -> impl Iterator<Item = NodeId> + Clone {
        let sound = self.learners.iter().filter(|(_, one)| !one.has_failed);
        sound.map(|(node, _)| *node)
    }

    /// If not, the client must poll. Up to f holders may send receipts, but execute nothing.
    pub fn is_held(&self) -> bool {
        self.sound().count() > self.f
    }

    /// The newest decree that a quorum has executed.
    pub fn reached(&self) -> Option<u64> {
        let reversed = self.of_quorum(|one| one.executed.map(std::cmp::Reverse));
        reversed.map(|executed| executed.0)
    }

    pub fn round_trip(&self) -> Duration {
        self.of_quorum(|one| one.round_trip).unwrap_or_default()
    }

    /// The least value that a quorum does not exceed.
    fn of_quorum<T: Ord>(&self, value: impl Fn(&Learner) -> Option<T>) -> Option<T> {
        let sound = self.learners.values().filter(|one| !one.has_failed);
        let mut values: Vec<T> = sound.filter_map(value).collect();
        values.sort_unstable();
        values.into_iter().nth(self.quorum - 1)
    }

    pub fn due_at(&self) -> Time {
        let times = self.learners.values().map(|learner| learner.due);
        times.min().expect("an epoch has learners")
    }
}
