//! Reads the executed decrees, one after the other.
//!
//! | step | rule |
//! |---|---|
//! | survey | it asks the learners for the digests of their notes, and believes what f+1 sent alike |
//! | fetch | it asks one of these for notes and bodies. Each must fit its digest, or the next learner is asked |
//!
//! It asks the leader only if the others do not suffice. A learner that has removed a decree has no vote
//! against those that have it, and one that repairs it has none at all. Dropping a future loses nothing.

use std::collections::VecDeque;
use std::pin::pin;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;

use super::Learners;
use super::fetcher::Fetcher;
use super::messages::{Answer, Content, Question, Topic};
use super::subscription::View;
use crate::equal_answers::EqualAnswers;
use crate::execution::link::NoteDigest;
use crate::execution::notes::ExecutedDecree;
use crate::types::{NodeId, NodeSet};

/// After this many surveys it stops waiting for silent learners that might have a decree.
const SURVEYS_MAX: u32 = 500;
/// After this many surveys a learner that has failed gets another chance.
const FORGIVES_EVERY: usize = 64;

/// Why a reader cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The retention of f+1 learners has removed the next decree, or no copy is left. The order may go on at this one.
    Gone {
        kept_from: u64,
    },
    Withheld,
}

#[derive(Debug)]
pub struct Reader {
    fetcher: Fetcher,
    /// The learners that sent its digests. It fetches from the last one.
    holders: Vec<NodeId>,
    /// The first decree whose operations its owner gets. None if it may get expired ones, as a mirror must.
    pub(crate) wanted: Option<u64>,
    pub(super) turn: usize,
    /// Those that failed to send what they had. It asks them last.
    failed: NodeSet,
    /// Surveys in a row in which f+1 learners lacked the next decree.
    fruitless: u32,
    /// The newest decree that f+1 learners had executed in the last survey. None if too few answered.
    pub reached: Option<u64>,
}

impl Reader {
    /// Readers with different `turn`s fetch from different learners.
    pub fn new(next: u64, turn: usize) -> Reader {
        Reader {
            fetcher: Fetcher::new(next),
            holders: Vec::new(),
            wanted: None,
            turn,
            failed: NodeSet::EMPTY,
            fruitless: 0,
            reached: None,
        }
    }

    pub fn go_to(&mut self, next: u64) {
        *self = Reader {
            reached: self.reached,
            wanted: self.wanted,
            failed: self.failed,
            ..Reader::new(next, self.turn)
        };
    }

    pub fn next_decree(&self) -> u64 {
        self.fetcher.next
    }

    /// Whether the learners have said that there is no next decree yet.
    pub(crate) fn is_at_end(&self) -> bool {
        self.reached
            .is_some_and(|reached| reached < self.fetcher.next)
    }

    pub(super) fn is_fetching(&self) -> bool {
        !self.holders.is_empty()
    }

    /// These learners have sent the digests of the next decrees, so it needs no survey.
    pub(super) fn fetch_from(
        &mut self,
        holders: NodeSet,
        digests: VecDeque<NoteDigest>,
        failed: Option<NodeId>,
    ) {
        self.failed = self.failed.union(failed.into_iter().collect());
        (self.fetcher.agreed, self.holders) = (digests, holders.iter().collect());
        self.holders
            .sort_by_key(|node| !self.failed.contains(*node));
    }

    /// Whether the next call needs no survey, so that a pause would only cost time.
    pub fn is_behind(&self) -> bool {
        !self.holders.is_empty()
            || self
                .reached
                .is_some_and(|reached| reached >= self.fetcher.next + 16)
    }

    /// The next decrees; none if there are none now. `is_patient`: whether it waits for silent learners
    /// before it calls a decree gone.
    pub async fn read(
        &mut self,
        learners: &impl Learners,
        is_patient: bool,
    ) -> Result<Vec<ExecutedDecree>, Missing> {
        if self.holders.is_empty() {
            let (view, answers) = survey_in_one_epoch(learners, self.question()).await;
            self.judge(view, &answers, is_patient)?;
        }
        while let Some(&source) = self.holders.last() {
            if let Some(decrees) = self.fetcher.fetch(learners, source).await {
                if self.fetcher.agreed.is_empty() {
                    self.holders.clear();
                }
                self.failed.remove(source);
                return Ok(decrees);
            }
            self.failed.insert(source);
            self.holders.pop();
        }
        Ok(Vec::new())
    }

    /// Asks only whether the next decree is known to be gone, and sets `reached`.
    pub(crate) async fn locate(&mut self, learners: &impl Learners) -> Result<(), Missing> {
        let question = Question {
            count: 1,
            ..self.question()
        };
        let (view, answers) = survey_in_one_epoch(learners, question).await;
        self.judge(view, &answers, true)
    }

    fn question(&self) -> Question {
        let next = self.fetcher.next;
        Question {
            offset: self.wanted.map_or(0, |wanted| wanted.max(next)),
            ..Question::about(Topic::Digests, next)
        }
    }

    fn judge(
        &mut self,
        view: View,
        answers: &EqualAnswers<Answer>,
        is_patient: bool,
    ) -> Result<(), Missing> {
        let (configuration, leader) = view;
        let quorum = configuration.quorums().reply;
        let mut executed: Vec<u64> = answers.iter().map(|answer| answer.executed).collect();
        executed.sort_unstable();
        self.reached = executed.iter().rev().nth(quorum - 1).copied();
        (self.fetcher.agreed, self.holders) = agree(answers, quorum);
        if !self.holders.is_empty() {
            (self.turn, self.fruitless) = (self.turn.wrapping_add(1), 0);
            if self.turn.is_multiple_of(FORGIVES_EVERY) {
                self.failed = NodeSet::EMPTY;
            }
            self.holders.sort_unstable();
            let by = self.turn % self.holders.len();
            self.holders.rotate_left(by);
            self.holders
                .sort_by_key(|node| (!self.failed.contains(*node), *node != leader));
            return Ok(());
        }
        if answers
            .senders(|one| one.content == Content::Withheld)
            .len()
            >= quorum
        {
            return Err(Missing::Withheld);
        }
        let next = self.fetcher.next;
        let kept_from = answers.iter().filter_map(|one| match &one.content {
            Content::Lacks(later) => Some(next.saturating_add(1).max(*later)),
            Content::Bytes(bytes) if !bytes.is_empty() => Some(next),
            _ => None,
        });
        let mut kept_from: Vec<u64> = kept_from.collect();
        kept_from.sort_unstable();
        let lacking = kept_from.iter().filter(|from| **from > next).count();
        self.fruitless = if lacking >= quorum {
            self.fruitless + 1
        } else {
            0
        };
        let is_hopeless = configuration.learners().len().saturating_sub(lacking) < quorum;
        if lacking < quorum || is_patient && !is_hopeless && self.fruitless < SURVEYS_MAX {
            return Ok(());
        }
        // A liar must not choose how far the reader skips.
        let vouched = kept_from[kept_from.len() - quorum];
        let kept_from = kept_from[quorum - 1].min(vouched).max(next + 1);
        Err(Missing::Gone { kept_from })
    }
}

fn digests(answer: &Answer) -> &[NoteDigest] {
    match &answer.content {
        Content::Bytes(bytes) => bytes.as_chunks().0,
        _ => &[],
    }
}

/// The longest row of digests that a quorum sent alike, and who sent its first one.
fn agree(answers: &EqualAnswers<Answer>, quorum: usize) -> (VecDeque<NoteDigest>, Vec<NodeId>) {
    let at = |place: usize| answers.agreed(quorum, |one| digests(one).get(place).copied());
    let holders = at(0).map_or_else(Vec::new, |(_, senders)| senders.iter().collect());
    (
        (0..).map_while(at).map(|(digest, _)| digest).collect(),
        holders,
    )
}

/// Asks again if the epoch changes meanwhile: the liars of one epoch may be a quorum of another.
async fn survey_in_one_epoch(
    learners: &impl Learners,
    question: Question,
) -> (View, EqualAnswers<Answer>) {
    loop {
        let view = learners.view();
        let answers = survey(learners, &view, question).await;
        if learners.view().0.epoch() == view.0.epoch() {
            return (view, answers);
        }
    }
}

/// Asks until the answers settle whether a quorum has the decree. A silent learner costs one pause.
async fn survey(learners: &impl Learners, view: &View, question: Question) -> EqualAnswers<Answer> {
    let (configuration, leader) = view.clone();
    let (nodes, quorum) = (configuration.learners(), configuration.quorums().reply);
    let ask = |node| async move { Some((node, learners.ask(node, question).await?)) };
    let others = nodes.iter().filter(|node| *node != leader);
    let mut asked: FuturesUnordered<_> = others.map(ask).collect();
    let mut spared = nodes.contains(leader).then_some(leader);
    let mut answers = EqualAnswers::default();
    loop {
        let is_agreed = !agree(&answers, quorum).0.is_empty();
        let waiting = answers.senders(|one| one.content == Content::Bytes(Vec::new()));
        if !is_agreed && nodes.len() - waiting.len() < quorum {
            return answers;
        }
        let next = if answers.count() >= quorum && (is_agreed || spared.is_some()) {
            match select(asked.next(), pin!(learners.pause())).await {
                Either::Left((next, _)) => next,
                Either::Right(_) => None,
            }
        } else {
            asked.next().await
        };
        match (next, spared) {
            (Some(Some((node, answer))), _) if answer.content != Content::Busy => {
                answers.add(node, answer);
            }
            (Some(_), _) => {}
            (None, Some(leader)) if !is_agreed => {
                asked.push(ask(leader));
                spared = None;
            }
            (None, _) => return answers,
        }
    }
}
