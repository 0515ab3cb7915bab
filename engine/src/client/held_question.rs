//! The one way in which a client waits: learners hold its question until something has changed.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use futures_timer::Delay;
use futures_util::future::{Either, select};
use twostep_protocol::__private::Rule;

use super::facade::{Client, Holds};
use super::inbox::Inbox;
use super::order_questions::HELD_IDS;
use crate::execution::changes::Keys;
use crate::order::awaited_change::{AwaitedChange, ChangeStep};
use crate::order::held::Held;
use crate::order::messages::Answer;
use crate::platform;
use crate::types::{Decree, NodeId, NodeSet, Time};

static IDS: AtomicU64 = AtomicU64::new(HELD_IDS);

/// Dropping it ends the question. It borrows nothing, so programs may drop a client before its follower.
#[derive(Debug)]
pub(super) struct HeldQuestion {
    holds: Holds,
    id: u64,
    inbox: Arc<Inbox>,
    asked: NodeSet,
    started: Instant,
    /// A new timer wakes a thread, so one serves until a wait must end before it.
    timer: Option<(Time, Delay)>,
}

impl HeldQuestion {
    /// None if the nodes may be too old.
    pub fn new(client: &Client) -> Option<HeldQuestion> {
        let version = client.epoch_and_leader().0.version();
        Rule::HeldQuestions.holds_in(version).then(|| HeldQuestion {
            holds: client.holds.clone(),
            id: IDS.fetch_add(1, Ordering::Relaxed),
            inbox: Arc::default(),
            asked: NodeSet::EMPTY,
            started: platform::now(),
            timer: None,
        })
    }

    pub fn now(&self) -> Time {
        Time(0) + platform::since(self.started)
    }

    pub fn ask(&mut self, node: NodeId, question: Held) {
        self.asked.insert(node);
        self.holds.send(node, (self.id, question), &self.inbox);
    }

    /// Passes on each answer with the time of its arrival.
    pub fn take_answers(&self, mut each: impl FnMut(NodeId, Option<Answer>, Time)) {
        for (node, answer, at) in self.inbox.take() {
            each(
                node,
                answer,
                Time(0) + at.saturating_duration_since(self.started),
            );
        }
    }

    /// Waits for an answer. It may return before `until`.
    pub async fn wait(&mut self, until: Time) {
        let left = until.since(self.now());
        self.timer.take_if(|(at, _)| *at > until);
        let (_, timer) = self.timer.get_or_insert_with(|| (until, Delay::new(left)));
        if let Either::Right(_) = select(pin!(self.inbox.filled.notified()), timer).await {
            self.timer = None;
        }
    }
}

impl Drop for HeldQuestion {
    fn drop(&mut self) {
        self.asked.iter().for_each(|node| self.ask(node, Held::End));
    }
}

impl Client {
    /// Waits until a decree after `since` may have changed these keys. Returns a decree that the next fresh read
    /// covers; or none, as soon as too few learners hold the question: the caller must then poll.
    pub(crate) async fn await_change(&self, keys: Keys, since: Decree) -> Option<Decree> {
        let mut held = HeldQuestion::new(self)?;
        let mut change = AwaitedChange::new(keys, since.0, Client::random_turn());
        loop {
            held.take_answers(|node, answer, at| change.on_answer(node, answer, at));
            match change.step(&self.epoch_and_leader(), held.now(), |node, it| {
                held.ask(node, it);
            }) {
                ChangeStep::Wait(until) => held.wait(until).await,
                ChangeStep::Changed(covered) => return Some(covered),
                ChangeStep::Poll => return None,
            }
        }
    }
}
