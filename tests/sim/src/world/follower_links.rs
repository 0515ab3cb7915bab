//! The links of a follower. Answers may overtake each other, and the world may change while
//! questions are in flight.
//!
//! The follower has a clock of its own, so that its timeouts also come in a world at rest.

use std::sync::Arc;
use std::time::Duration;

use twostep_engine::__private::order::{Asked, Links, Progress, Replier, step_reader};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::order::messages::{Answer, Content, Question};
use twostep_engine::order::reader::{Missing, Reader};
use twostep_engine::types::{NodeId, Time};

use super::World;
use crate::random::Random;

/// The window of a follower that is alone, and smaller ones that simulated orders can fill.
pub(super) const WINDOWS: [usize; 3] = [32 << 20, 256 << 10, 16 << 10];
/// How long a lost answer takes.
pub(super) const NEVER: Duration = Duration::from_secs(3600);

pub(super) type Decrees = Result<Vec<ExecutedDecree>, Missing>;
/// An answer, and the time that it takes. None if there is no link.
pub(super) type Delivery = Option<(Answer, Duration)>;

#[derive(Default)]
pub(super) struct InFlight {
    pub now: Time,
    answers: Vec<(Time, Replier, Answer)>,
}

pub(super) struct FollowerLinks<'a, F> {
    in_flight: &'a mut InFlight,
    view: (Arc<Configuration>, NodeId),
    answer: F,
    /// A question has found no link since the last wait.
    has_news: bool,
}

impl InFlight {
    pub fn links<F>(
        &mut self,
        view: (Arc<Configuration>, NodeId),
        answer: F,
    ) -> FollowerLinks<'_, F> {
        FollowerLinks {
            in_flight: self,
            view,
            answer,
            has_news: false,
        }
    }
}

impl<F: FnMut(NodeId, Question) -> Delivery> FollowerLinks<'_, F> {
    /// Lets the reader work for at most this long. None if it still waits.
    pub fn read(
        &mut self,
        reader: &mut Reader,
        window: usize,
        lasting: Duration,
    ) -> Option<Decrees> {
        let end = self.now() + lasting;
        while self.now() < end {
            match step_reader(reader, self, window) {
                Progress::Done(decrees) => return Some(decrees),
                Progress::Wait(until) => self.advance(until.min(end)),
            }
        }
        None
    }

    /// Delivers the next answer, unless this time comes first.
    fn advance(&mut self, until: Time) {
        let InFlight { now, answers } = &mut *self.in_flight;
        assert!(until > *now, "a follower spins");
        if std::mem::take(&mut self.has_news) {
            return;
        }
        answers.retain(|(_, replier, _)| replier.is_wanted());
        *now = answers.iter().map(|it| it.0).fold(until, Time::min);
        if let Some(place) = answers.iter().position(|it| it.0 == *now) {
            let (at, replier, answer) = answers.remove(place);
            replier.reply(answer, at);
        }
    }
}

impl<F: FnMut(NodeId, Question) -> Delivery> Links for FollowerLinks<'_, F> {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        self.view.clone()
    }

    fn now(&self) -> Time {
        self.in_flight.now
    }

    fn send(&mut self, node: NodeId, asked: Asked, replier: Replier) {
        let Asked::Question(question) = asked else {
            panic!("only repairs and proofs have inquiries");
        };
        let now = self.now();
        match (self.answer)(node, question) {
            Some((answer, takes)) => self.in_flight.answers.push((now + takes, replier, answer)),
            None => self.has_news = true,
        }
    }

    async fn wait(&mut self, until: Time) {
        self.advance(until);
    }
}

impl World<'_> {
    /// Links that lose answers, to learners that may lie.
    pub(super) fn follower_links<'a>(
        &mut self,
        in_flight: &'a mut InFlight,
        random: &mut Random,
    ) -> FollowerLinks<'a, impl FnMut(NodeId, Question) -> Delivery> {
        in_flight.links(self.view(), move |node, question| {
            self.deliver_to_follower(node, question, random)
        })
    }

    fn deliver_to_follower(
        &mut self,
        node: NodeId,
        question: Question,
        random: &mut Random,
    ) -> Delivery {
        let (is_slow, is_lost) = (self.answer_times.is_some(), random.chance(50));
        if !self.nodes[node].is_up || is_lost && !is_slow {
            return None;
        }
        self.reached
            .note_times("slow answer to a follower", is_slow.into());
        let takes = if is_lost {
            NEVER
        } else {
            self.answer_time(node)
        };
        if !self.lies_to_followers(node) {
            return Some((self.ask_about_order(node, question)?, takes));
        }
        if let Some(drip) = self.drip {
            self.reached.note("drip to a follower");
            let answer = self.ask_about_order(node, drip.shorten(question))?;
            return Some((answer, drip.time(Asked::Question(question), takes)));
        }
        self.reached.note("lie to a mirror");
        Some((self.lie_to_follower(node, question, random)?, takes))
    }

    fn lie_to_follower(
        &self,
        node: NodeId,
        question: Question,
        random: &mut Random,
    ) -> Option<Answer> {
        let tell = |question| self.ask_about_order(node, question);
        let mut told = tell(question)?;
        match (random.below(7), &mut told.content) {
            (0, Content::Bytes(bytes)) if !bytes.is_empty() => {
                let place = random.count(0, bytes.len() - 1);
                bytes[place] ^= 1;
            }
            (1, Content::Bytes(bytes)) => bytes.truncate(random.count(0, bytes.len())),
            (2, content) => *content = Content::Lacks(u64::MAX),
            (3, content) => *content = Content::Withheld,
            // All liars tell this one alike.
            (4 | 5, _) => {
                told = tell(Question {
                    decree: question.decree + 1,
                    ..question
                })?;
            }
            _ => told.executed = u64::MAX,
        }
        Some(told)
    }

    /// Zero in a world whose answers take no time.
    pub(super) fn answer_time(&mut self, node: NodeId) -> Duration {
        let times = self.answer_times.as_mut();
        times.map_or(Duration::ZERO, |times| times.of(node))
    }
}
