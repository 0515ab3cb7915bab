//! Lets a reader use [`Learners`], which have no clock: their pauses count as its time.

use std::pin::pin;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;

use super::Learners;
use super::links::{Asked, Links, PAUSE, Replier, TIMEOUT_MIN};
use super::messages::{Answer, Question};
use super::subscription::View;
use crate::types::{NodeId, Time};

pub(super) struct LearnerLinks<'a, L, F> {
    learners: &'a L,
    ask: fn(&'a L, NodeId, Question, Replier) -> F,
    asked: FuturesUnordered<F>,
    now: Time,
}

type Answered = (Replier, Option<Answer>);

pub(super) fn learner_links<L: Learners>(
    learners: &L,
    now: Time,
) -> LearnerLinks<'_, L, impl Future<Output = Answered>> {
    LearnerLinks {
        learners,
        ask,
        asked: FuturesUnordered::new(),
        now,
    }
}

async fn ask(learners: &impl Learners, node: NodeId, question: Question, to: Replier) -> Answered {
    (to, learners.ask(node, question).await)
}

impl<L: Learners, F: Future<Output = Answered>> Links for LearnerLinks<'_, L, F> {
    fn view(&self) -> View {
        self.learners.view()
    }

    fn now(&self) -> Time {
        self.now
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        if let Asked::Question(question) = asked {
            self.asked
                .push((self.ask)(self.learners, node, question, replier));
        }
    }

    async fn wait(&mut self, until: Time) {
        // These learners have time-outs of their own.
        let is_long = until.since(self.now) > TIMEOUT_MIN / 4;
        let answered = if is_long {
            self.asked.next().await
        } else {
            match select(self.asked.next(), pin!(self.learners.pause())).await {
                Either::Left((answered, _)) => answered,
                Either::Right(_) => None,
            }
        };
        match answered {
            Some((replier, Some(answer))) => replier.reply(answer, self.now),
            Some((_, None)) => {}
            None => self.now = self.now + PAUSE,
        }
    }
}
