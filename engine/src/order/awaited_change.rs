//! Waits until f+1 learners say that some keys may have changed. So liars can neither hide a change nor
//! cause more than a read in each renewal.

use super::held::{CHANGE, Held, RENEW_EVERY};
use super::messages::Answer;
use super::subscription::{Subscription, View};
use crate::execution::changes::Keys;
use crate::types::{Decree, NodeId, NodeSet, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeStep {
    /// A correct learner has executed this decree, so the next fresh read covers it.
    Changed(Decree),
    /// Too few learners hold the question.
    Poll,
    /// Until an answer comes, or until this time.
    Wait(Time),
}

#[derive(Debug)]
pub struct AwaitedChange {
    question: Held,
    subscription: Subscription,
    changed: NodeSet,
    /// The other learners may have stopped executing, so it waits for them only until this time.
    ends_at: Option<Time>,
}

impl AwaitedChange {
    /// The client has seen all changes up to the decree `since`.
    pub fn new(keys: Keys, since: u64, turn: usize) -> AwaitedChange {
        AwaitedChange {
            question: Held::Change { keys, since },
            subscription: Subscription::new(turn),
            changed: NodeSet::EMPTY,
            ends_at: None,
        }
    }

    /// None stands for a lost link.
    pub fn on_answer(&mut self, node: NodeId, answer: Option<Answer>, now: Time) {
        if let Some(bytes) = self.subscription.on_answer(node, answer, now) {
            self.subscription.on_receipt(node, now);
            if bytes == CHANGE {
                self.changed.insert(node);
                self.ends_at.get_or_insert(now + RENEW_EVERY);
            }
        }
    }

    pub fn step(
        &mut self,
        view: &View,
        now: Time,
        mut ask: impl FnMut(NodeId, Held),
    ) -> ChangeStep {
        let subscription = &mut self.subscription;
        subscription.enter((view, now), &mut ask);
        if self.changed.len() >= subscription.quorum || self.ends_at.is_some_and(|at| at <= now) {
            return ChangeStep::Changed(Decree(subscription.reached().unwrap_or(0)));
        }
        subscription.ask_due(now, |node, _| ask(node, self.question.clone()));
        if !subscription.is_held() {
            return ChangeStep::Poll;
        }
        let due_at = subscription.due_at();
        ChangeStep::Wait(self.ends_at.map_or(due_at, |at| at.min(due_at)))
    }
}
