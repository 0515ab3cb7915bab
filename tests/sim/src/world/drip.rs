//! A learner that sends only true data, but little of it, or late. It answers surveys at once, so that
//! readers take it for a good source.

use std::time::Duration;

use twostep_engine::__private::order::{Asked, Inquiry};
use twostep_engine::order::messages::{Answer, Content, Question, Topic};

use crate::random::Random;

/// In how many of 1000 mixed worlds the liars drip.
const PER_MILLE: u64 = 300;
/// Just within the first time-out.
const LONG: Duration = Duration::from_millis(2900);
const SUMMARY_BYTES: usize = 104;

#[derive(Clone, Copy, Debug)]
pub(super) struct Drip {
    pub amount: Amount,
    pub delay: Delay,
    /// Whether it also sends only one digest or summary.
    pub shortens_surveys: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Amount {
    All,
    AllButOne,
    One,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Delay {
    /// Of the time of a correct learner.
    Percent(u32),
    Long,
    /// Also for surveys.
    AlwaysLong,
}

impl Drip {
    pub fn of_world(seed: u64) -> Option<Drip> {
        let random = &mut Random::fork(seed, "drip");
        random.chance(PER_MILLE).then(|| *random.pick(&Drip::all()))
    }

    pub fn all() -> Vec<Drip> {
        let delays = [0, 150, 250].map(Delay::Percent).into_iter();
        let mut all = Vec::new();
        for delay in delays.chain([Delay::Long, Delay::AlwaysLong]) {
            for amount in [Amount::All, Amount::AllButOne, Amount::One] {
                all.extend([false, true].map(|shortens_surveys| Drip {
                    amount,
                    delay,
                    shortens_surveys,
                }));
            }
        }
        all
    }

    /// The question that it answers in place of this one.
    pub fn shorten(self, question: Question) -> Question {
        let count = match (question.topic, self.amount) {
            (Topic::Digests, _) if self.shortens_surveys => 1,
            (Topic::Decrees, Amount::One) => 1,
            (Topic::Decrees, Amount::AllButOne) => question.count.max(2) - 1,
            _ => question.count,
        };
        Question { count, ..question }
    }

    pub fn shorten_answer(self, asked: Asked, answer: &mut Answer) {
        if let (Asked::Inquiry(Inquiry::Summaries { .. }), Content::Bytes(bytes)) =
            (asked, &mut answer.content)
            && self.shortens_surveys
        {
            bytes.truncate(SUMMARY_BYTES);
        }
    }

    /// How long its answer takes, if that of a correct learner takes `usual`.
    pub fn time(self, asked: Asked, usual: Duration) -> Duration {
        let is_survey = !matches!(asked, Asked::Question(one) if one.topic != Topic::Digests);
        match self.delay {
            Delay::AlwaysLong => LONG,
            _ if is_survey => Duration::ZERO,
            Delay::Long => LONG,
            Delay::Percent(percent) => usual * percent / 100,
        }
    }
}
