//! One question to several learners, and their answers so far.

use std::time::Duration;

use super::links::{Asked, Links, PAUSE, Pending, Progress, Timeout, drive};
use super::messages::{Answer, Content};
use crate::equal_answers::EqualAnswers;
use crate::types::{NodeId, NodeSet, Time};

#[derive(Debug)]
pub(crate) struct Survey {
    asked: Asked,
    pub(super) began_at: Time,
    pending: Vec<(NodeId, Pending)>,
    /// A busy learner has none.
    pub answers: EqualAnswers<Answer>,
    /// Those whose last word was that they are busy.
    pub(super) busy: NodeSet,
    /// How long each answer took.
    pub times: Vec<(NodeId, Duration)>,
    /// After this many answers, the others get only as long again, and `grace`. They may be liars who keep silent.
    pub patient_for: usize,
    pub grace: Duration,
}

impl Survey {
    pub fn new(links: &mut impl Links, nodes: NodeSet, asked: Asked) -> Survey {
        let mut survey = Survey {
            asked,
            began_at: links.now(),
            pending: Vec::new(),
            answers: EqualAnswers::default(),
            times: Vec::new(),
            busy: NodeSet::EMPTY,
            patient_for: usize::MAX,
            grace: Duration::ZERO,
        };
        survey.ask(links, nodes);
        survey
    }

    /// Asks these nodes, too, or again.
    pub(super) fn ask(&mut self, links: &mut impl Links, nodes: NodeSet) {
        for node in nodes.minus(self.awaited()).iter() {
            self.pending
                .push((node, Pending::ask(links, node, self.asked)));
        }
    }

    pub(super) fn awaited(&self) -> NodeSet {
        self.pending.iter().map(|(node, _)| *node).collect()
    }

    /// Takes the answers that have come. Returns whether there were any.
    pub(super) fn collect(&mut self, now: Time) -> bool {
        let before = self.times.len();
        self.pending.retain_mut(|(node, pending)| {
            let Some(at) = pending.ended_at(now) else {
                return true;
            };
            match pending.take_answer() {
                Some(answer) if answer.content == Content::Busy => {
                    self.busy.insert(*node);
                }
                Some(answer) => {
                    self.busy.remove(*node);
                    self.times.push((*node, at.since(pending.asked_at)));
                    self.answers.add(*node, answer);
                }
                None => {}
            }
            false
        });
        self.times.len() > before
    }

    /// Adapts the time-out of later surveys to this one, which has ended.
    pub(super) fn adapt(&self, timeout: &mut Timeout, has_expired: bool) {
        // A liar could stretch the longest time.
        if let Some(shortest) = self.times.iter().map(|(_, took)| *took).min() {
            timeout.on_answer(shortest);
        }
        if has_expired {
            timeout.on_expiry();
        }
    }

    /// Waits until the answers are enough, all have come, or the time is over.
    pub async fn settle(
        &mut self,
        links: &mut impl Links,
        timeout: &mut Timeout,
        is_enough: impl FnMut(&EqualAnswers<Answer>) -> bool,
    ) {
        let until = self.began_at + timeout.0;
        let is_in_time = self.gather(links, until, is_enough).await;
        self.adapt(timeout, !is_in_time);
    }

    /// Gives the other learners one more pause.
    pub async fn linger(&mut self, links: &mut impl Links) {
        let until = links.now() + PAUSE;
        self.gather(links, until, |_| false).await;
    }

    async fn gather(
        &mut self,
        links: &mut impl Links,
        until: Time,
        mut is_enough: impl FnMut(&EqualAnswers<Answer>) -> bool,
    ) -> bool {
        drive(links, |links| {
            let now = links.now();
            let is_done = self.collect(now) && is_enough(&self.answers) || self.pending.is_empty();
            let last = self.times.get(self.patient_for.saturating_sub(1));
            let hurried = last.map_or(until, |(_, took)| {
                self.began_at + *took * 2 + PAUSE + self.grace
            });
            if is_done || now >= until.min(hurried) {
                Progress::Done(is_done || now < until)
            } else {
                Progress::Wait(until.min(hurried))
            }
        })
        .await
    }
}

/// Empty for a refusal.
pub(crate) fn bytes_of(answer: &Answer) -> &[u8] {
    match &answer.content {
        Content::Bytes(bytes) => bytes,
        _ => &[],
    }
}
