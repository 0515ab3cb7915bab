//! Reads the executed decrees in their order. Surveys agree on the digests of their
//! notes, and the fetcher gets notes and bodies. Both work ahead of the owner.
//!
//! A learner that has removed a decree has no vote against those that have it, and one that repairs it
//! has none at all.

use std::collections::VecDeque;
use std::panic::{RefUnwindSafe, UnwindSafe};

use super::Learners;
use super::answers::NOTE_BYTES_MAX;
use super::decrees::{Agreed, note_bytes};
use super::digests::DigestSurvey;
use super::fetcher::{Bounds, Fetcher};
use super::learner_links::learner_links;
use super::links::{Links, Progress, Timeout, drive};
use super::messages::{DECREES_MAX, Question};
use crate::execution::link::NoteDigest;
use crate::execution::notes::ExecutedDecree;
use crate::types::{NodeId, Time};

/// After this many surveys it stops waiting for silent learners that might have a decree.
const FRUITLESS_MAX: u32 = 500;
/// The most surveys in flight.
const SURVEYS_MAX: usize = 8;

/// Why a reader cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The retention of f+1 learners has removed the next decree, or no copy is left. The order may go on at this one.
    Gone {
        kept_from: u64,
    },
    Withheld,
}

pub(crate) type Read = Result<Vec<ExecutedDecree>, Missing>;

#[derive(Debug)]
pub struct Reader {
    pub(crate) fetcher: Fetcher<ExecutedDecree>,
    agreed: Agreed,
    /// About consecutive ranges. `agreed` ends within the first one.
    surveys: VecDeque<DigestSurvey>,
    /// It surveys ahead up to this decree, and this many at a time.
    horizon: u64,
    stride: u64,
    timeout: Timeout,
    /// Whether surveys outlast a read. Then it fetches the beginning of a row while it waits for the rest.
    keeps_surveys: bool,
    /// The first decree whose operations its owner gets. None if it may get expired ones, as a mirror must.
    pub(crate) wanted: Option<u64>,
    pub(super) turn: usize,
    /// Surveys in a row in which f+1 learners lacked the next decree.
    fruitless: u32,
    /// The time of its last step.
    now: Time,
    /// The newest decree that f+1 learners had executed in the last survey. None if too few answered.
    pub reached: Option<u64>,
}

impl UnwindSafe for Reader {}
impl RefUnwindSafe for Reader {}

impl Reader {
    /// Readers with different `turn`s fetch from different learners.
    pub fn new(next: u64, turn: usize) -> Reader {
        Reader {
            fetcher: Fetcher::new(next, turn, Bounds::CLIENT),
            agreed: Agreed::new(next, VecDeque::new()),
            surveys: VecDeque::new(),
            horizon: 0,
            stride: DECREES_MAX,
            timeout: Timeout::default(),
            keeps_surveys: true,
            wanted: None,
            turn,
            fruitless: 0,
            now: Time(0),
            reached: None,
        }
    }

    pub fn go_to(&mut self, next: u64) {
        self.fetcher.go_to(next);
        self.agreed = Agreed::new(next, VecDeque::new());
        self.surveys.clear();
        (self.horizon, self.fruitless) = (0, 0);
    }

    pub fn next_decree(&self) -> u64 {
        self.fetcher.next()
    }

    /// Whether the learners have said that there is no next decree yet.
    pub(crate) fn is_at_end(&self) -> bool {
        self.reached
            .is_some_and(|reached| reached < self.next_decree())
    }

    /// Whether the order may be much longer than `reached` says, which a liar can keep low.
    pub(crate) fn may_be_far_behind(&self) -> bool {
        self.horizon >= self.agreed.end() || !self.surveys.is_empty()
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.next_decree() < self.agreed.end()
    }

    /// f+1 learners have sent the digests of the next decrees, so it needs no survey.
    pub(super) fn fetch(&mut self, digests: VecDeque<NoteDigest>, failed: Option<NodeId>) {
        self.go_to(self.next_decree());
        self.agreed = Agreed::new(self.next_decree(), digests);
        self.fetcher.avoid(failed.into_iter().collect());
    }

    /// Whether more decrees are known to exist, so that a pause would only cost time.
    pub fn is_behind(&self) -> bool {
        let next = self.next_decree();
        self.is_fetching()
            || self.may_be_far_behind()
            || self
                .reached
                .is_some_and(|reached| reached >= next.saturating_add(16))
    }

    /// The next decrees; none if there are none now. `is_patient`: whether it waits for silent learners
    /// before it calls a decree gone. It does not read ahead.
    ///
    /// # Cancel safety
    /// A drop loses no decree, but the next call repeats the questions that were in flight.
    pub async fn read(
        &mut self,
        learners: &impl Learners,
        is_patient: bool,
    ) -> Result<Vec<ExecutedDecree>, Missing> {
        self.surveys.clear();
        self.keeps_surveys = false;
        self.fetcher.forget_transfers();
        self.fetcher.bounds.reads_ahead = false;
        let links = &mut learner_links(learners, self.now);
        drive(links, |links| self.step(links, is_patient)).await
    }

    /// Asks only whether the next decree is known to be gone, and sets `reached`.
    pub(crate) async fn locate(&mut self, links: &mut impl Links) -> Result<(), Missing> {
        let mut survey = DigestSurvey::new(links, self.question(self.next_decree(), 1));
        drive(links, |links| survey.step(links, self.timeout)).await;
        survey.survey.adapt(&mut self.timeout, survey.has_expired());
        self.judge(&survey, true)
    }

    /// Works towards the result of [`read`](Self::read). All steps must use the same links.
    pub(crate) fn step(&mut self, links: &mut impl Links, is_patient: bool) -> Progress<Read> {
        self.now = links.now();
        let surveyed_until = match self.survey(links) {
            Progress::Wait(until) => until,
            Progress::Done(empty) => {
                return Progress::Done(self.judge(&empty, is_patient).map(|()| Vec::new()));
            }
        };
        if !self.is_fetching() {
            return Progress::Wait(surveyed_until);
        }
        let (epoch, _) = links.view();
        let decrees = self.agreed.within(epoch.limits());
        match self.fetcher.step(links, epoch.learners(), &decrees) {
            Progress::Wait(until) => Progress::Wait(until.min(surveyed_until)),
            Progress::Done(decrees) => {
                if decrees.is_empty() {
                    // The next survey tells why nobody sends it.
                    self.go_to(self.next_decree());
                }
                self.agreed.forget_below(self.fetcher.oldest());
                Progress::Done(Ok(decrees))
            }
        }
    }

    /// Extends the agreed digests. It ends with a survey that has none for the next decree.
    fn survey(&mut self, links: &mut impl Links) -> Progress<DigestSurvey> {
        loop {
            self.begin_surveys(links);
            let (mut until, mut has_ended) = (Time(u64::MAX), false);
            for (place, survey) in self.surveys.iter_mut().enumerate() {
                match survey.step(links, self.timeout) {
                    Progress::Wait(due) => until = until.min(due),
                    Progress::Done(()) => has_ended |= place == 0,
                }
            }
            if has_ended || self.keeps_surveys {
                self.take_digests();
            }
            let Some(ended) = self.surveys.pop_front_if(|_| has_ended) else {
                return Progress::Wait(until);
            };
            self.on_survey(&ended);
            if !self.is_fetching() {
                return Progress::Done(ended);
            }
        }
    }

    fn begin_surveys(&mut self, links: &mut impl Links) {
        while self.surveys.len() < SURVEYS_MAX {
            let last = self.surveys.back().map(|last| last.question);
            let first = last.map_or(self.agreed.end(), |it| it.decree.saturating_add(it.count));
            let ahead = first.saturating_sub(self.next_decree());
            let is_needed = ahead == 0 && last.is_none();
            if !is_needed && (first > self.horizon || ahead >= 2 * self.fetcher.reach()) {
                return;
            }
            let question = self.question(first, self.stride);
            self.surveys.push_back(DigestSurvey::new(links, question));
        }
    }

    fn take_digests(&mut self) {
        let Some(first) = self.surveys.front() else {
            return;
        };
        let taken = self.agreed.end().checked_sub(first.question.decree);
        let taken = usize::try_from(taken.expect("surveys leave no gap")).expect("a row is short");
        if taken < first.row.len() {
            self.agreed.extend(&first.row[taken..]);
            self.fetcher.on_round_trips(&first.survey.times);
        }
    }

    fn on_survey(&mut self, ended: &DigestSurvey) {
        ended.survey.adapt(&mut self.timeout, ended.has_expired());
        let count = ended.row.len() as u64;
        let notes: usize = ended.row.iter().map(note_bytes).sum();
        if count != ended.question.count {
            self.surveys.clear();
        }
        let is_full = count >= ended.question.count || notes > NOTE_BYTES_MAX;
        self.horizon = if is_full { ended.claimed() } else { 0 };
        if count > 0 {
            self.turn = self.turn.wrapping_add(1);
            // Learners cut their answers short where the notes are long.
            let fitting = count * NOTE_BYTES_MAX as u64 / 2 / notes.max(1) as u64;
            (self.stride, self.fruitless) = (fitting.clamp(1, DECREES_MAX), 0);
            self.reached = self
                .reached
                .max(ended.reached())
                .max(Some(self.agreed.end() - 1));
        }
    }

    fn question(&self, first: u64, count: u64) -> Question {
        Question {
            count,
            offset: self.wanted.map_or(0, |wanted| wanted.max(first)),
            ..Question::for_digests(first)
        }
    }

    /// Fails if this survey shows that the next decree will not come.
    fn judge(&mut self, survey: &DigestSurvey, is_patient: bool) -> Result<(), Missing> {
        self.reached = survey.reached();
        if survey.row.is_empty() && survey.is_withheld() {
            return Err(Missing::Withheld);
        }
        let Some(removal) = survey.removal().filter(|_| survey.row.is_empty()) else {
            self.fruitless = 0;
            return Ok(());
        };
        self.fruitless += 1;
        if is_patient && !removal.is_certain && self.fruitless < FRUITLESS_MAX {
            return Ok(());
        }
        let kept_from = removal.kept_from;
        Err(Missing::Gone { kept_from })
    }
}

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
