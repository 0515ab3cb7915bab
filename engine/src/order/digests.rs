//! Asks the learners for the digests of some notes, and believes what f+1 of them sent alike.
//!
//! The survey ends as soon as further answers cannot matter, so a slow learner costs nothing. A row of
//! digests is final once f+1 answers have ended within it, so a liar cannot shorten it. The leader is asked
//! only if the others do not suffice.

use std::time::Duration;

use super::links::{Asked, Links, PAUSE, Progress, Timeout};
use super::messages::{Answer, Content, Question};
use super::survey::{Survey, bytes_of};
use crate::execution::link::NoteDigest;
use crate::types::{NodeSet, Time};

/// When the leader is asked if nobody else answers.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// When to ask a learner again that was busy, or had not come as far as another one.
const AGAIN_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct DigestSurvey {
    pub question: Question,
    pub survey: Survey,
    /// The agreed digests, from the decree of the question on.
    pub row: Vec<NoteDigest>,
    /// Those that have sent some digests, but no more than these, in any answer.
    exhausted: NodeSet,
    /// Answers count only in their epoch: its liars may be a quorum of another one.
    epoch: u32,
    learners: usize,
    quorum: usize,
    /// The leader, until it is asked.
    spared: NodeSet,
    asks_at: Time,
    /// When it last asked a learner for the first time.
    widened_at: Time,
}

/// f+1 learners have removed a decree.
pub(super) struct Removal {
    /// The order may go on here.
    pub kept_from: u64,
    /// Whether fewer than f+1 other learners remain.
    pub is_certain: bool,
}

impl DigestSurvey {
    pub fn new(links: &mut impl Links, question: Question) -> DigestSurvey {
        let (configuration, leader) = links.view();
        let learners = configuration.learners();
        let others = learners.minus(NodeSet::one(leader));
        let survey = Survey::new(links, others, Asked::Question(question));
        DigestSurvey {
            question,
            row: Vec::new(),
            exhausted: NodeSet::EMPTY,
            epoch: configuration.epoch().0,
            learners: learners.len(),
            quorum: configuration.quorums().reply,
            spared: learners.minus(others),
            asks_at: survey.began_at + SILENCE_MAX,
            widened_at: survey.began_at,
            survey,
        }
    }

    pub fn step(&mut self, links: &mut impl Links, timeout: Timeout) -> Progress<()> {
        let now = links.now();
        if links.view().0.epoch().0 != self.epoch {
            *self = DigestSurvey::new(links, self.question);
        }
        if self.survey.collect(now) {
            self.extend_row();
            if !self.spared.is_empty() {
                self.asks_at = self.asks_at.min(now + PAUSE);
            }
        }
        if self.is_settled() {
            return Progress::Done(());
        }
        let is_answered = self.survey.awaited().is_empty();
        if !self.spared.is_empty() && (is_answered || now >= self.asks_at) {
            self.survey.ask(links, self.spared);
            (self.spared, self.widened_at) = (NodeSet::EMPTY, now);
            self.asks_at = now + AGAIN_AFTER;
        } else if is_answered || now >= self.widened_at + timeout.0 {
            return Progress::Done(());
        }
        let until = self.widened_at + timeout.0;
        let lagging = self
            .lagging()
            .union(self.survey.busy)
            .union(self.behind_removal());
        if self.spared.is_empty() && (lagging.is_empty() || self.is_heard()) {
            return Progress::Wait(until);
        }
        if now >= self.asks_at {
            self.survey.ask(links, lagging);
            self.asks_at = now + now.since(self.widened_at);
        }
        Progress::Wait(until.min(self.asks_at))
    }

    /// Whether the survey has ended for lack of answers.
    pub fn has_expired(&self) -> bool {
        !self.is_settled() && !self.survey.awaited().is_empty()
    }

    /// Whether it waits only for learners that have answered before.
    fn is_heard(&self) -> bool {
        let heard = self
            .survey
            .answers
            .senders(|_| true)
            .union(self.survey.busy);
        self.survey.awaited().minus(heard).is_empty()
    }

    fn extend_row(&mut self) {
        let (answers, quorum) = (&self.survey.answers, self.quorum);
        let at = |place: usize| answers.agreed(quorum, |one| digests(one).get(place).copied());
        let more = (self.row.len()..).map_while(at);
        self.row.extend(more.map(|(digest, _)| digest));
        let ends_within = |one: &Answer| (1..=self.row.len()).contains(&digests(one).len());
        self.exhausted = self.exhausted.union(answers.senders(ends_within));
    }

    fn is_settled(&self) -> bool {
        if !self.row.is_empty() {
            let has_no_more = |one: &Answer| digests(one).len() <= self.row.len();
            let others = self.learners - self.survey.answers.senders(has_no_more).len();
            return self.exhausted.len() >= self.quorum || others < self.quorum;
        }
        self.learners - self.lagging().len() < self.quorum
            || self.is_withheld()
            || self.is_removal_settled()
    }

    /// Whether the silent learners could neither bring the decree, nor an earlier place to go on.
    fn is_removal_settled(&self) -> bool {
        let silent = self.learners - self.survey.answers.count();
        let certain = self.removal().filter(|removal| removal.is_certain);
        certain.is_some_and(|removal| {
            let earlier = self
                .kept_from()
                .partition_point(|it| *it < removal.kept_from);
            earlier + silent < self.quorum
        })
    }

    /// Those that have not come beyond the row, or still repair the next decree.
    fn lagging(&self) -> NodeSet {
        let lags = |one: &Answer| {
            matches!(one.content, Content::Bytes(_)) && digests(one).len() <= self.row.len()
        };
        self.survey.answers.senders(lags)
    }

    /// Those that keep what f+1 others have removed. Their retention may be about to remove it, too.
    fn behind_removal(&self) -> NodeSet {
        let Some(removal) = self.removal().filter(|_| self.row.is_empty()) else {
            return NodeSet::EMPTY;
        };
        self.survey.answers.senders(|one| match one.content {
            Content::Lacks(later) => later < removal.kept_from,
            _ => !digests(one).is_empty(),
        })
    }

    pub fn is_withheld(&self) -> bool {
        let withholds = |one: &Answer| one.content == Content::Withheld;
        self.survey.answers.senders(withholds).len() >= self.quorum
    }

    /// The newest decree that f+1 learners have executed.
    pub fn reached(&self) -> Option<u64> {
        let mut executed = Vec::from_iter(self.survey.answers.iter().map(|one| one.executed));
        executed.sort_unstable();
        executed.into_iter().rev().nth(self.quorum - 1)
    }

    /// The newest decree that any learner claims.
    pub fn claimed(&self) -> u64 {
        let executed = self.survey.answers.iter().map(|one| one.executed);
        executed.max().unwrap_or(0)
    }

    pub fn removal(&self) -> Option<Removal> {
        let (kept_from, first) = (self.kept_from(), self.question.decree);
        let lacking = kept_from.iter().filter(|from| **from > first).count();
        (lacking >= self.quorum).then(|| {
            // A liar must not choose how far the reader skips.
            let vouched = kept_from[kept_from.len() - self.quorum];
            Removal {
                kept_from: kept_from[self.quorum - 1].min(vouched).max(first + 1),
                is_certain: self.learners - lacking < self.quorum,
            }
        })
    }

    /// Where the order goes on at each learner, ascending.
    fn kept_from(&self) -> Vec<u64> {
        let first = self.question.decree;
        let each = self
            .survey
            .answers
            .iter()
            .filter_map(|one| match &one.content {
                Content::Lacks(later) => Some(first.saturating_add(1).max(*later)),
                Content::Bytes(bytes) if !bytes.is_empty() => Some(first),
                _ => None,
            });
        let mut kept_from = Vec::from_iter(each);
        kept_from.sort_unstable();
        kept_from
    }
}

fn digests(answer: &Answer) -> &[NoteDigest] {
    bytes_of(answer).as_chunks().0
}
