//! Reads the executed decrees, one after the other.
//!
//! | step | rule |
//! |---|---|
//! | survey | it asks the learners for the digests of their notes, and believes what f+1 sent alike |
//! | fetch | it asks one of these for notes and bodies. Each must fit its digest, or the next learner is asked |
//!
//! It asks the leader only if the others do not suffice. A learner that lacks a decree has no vote
//! against those that have it. Dropping a future loses nothing.

use std::collections::VecDeque;
use std::pin::pin;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use twostep_net::pool::Body;

use super::Learners;
use super::answers::digest_of;
use super::messages::{Answer, Content, DIGEST_BYTES, PIECE_BYTES_MAX, Question, Topic};
use crate::configuration::Limits;
use crate::equal_answers::EqualAnswers;
use crate::execution::notes::{ExecutedDecree, Note};
use crate::message::batch::{Batch, Malformed};
use crate::types::NodeId;

/// The least piece that it asks for, on a slow link. Bytes.
const PIECE_BYTES_MIN: usize = 16 << 10;
/// After this many surveys it stops waiting for silent learners that might have a decree.
const SURVEYS_MAX: u32 = 500;

type NoteDigest = [u8; DIGEST_BYTES];

/// Why a reader cannot go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// Too few learners keep the next decree. f+1 of them go on at this one, or earlier.
    Gone {
        kept_from: u64,
    },
    Withheld,
}

#[derive(Debug)]
pub struct Reader {
    next: u64,
    /// Of the decrees from `next` on.
    agreed: VecDeque<NoteDigest>,
    /// The learners that sent them. It fetches from the last one.
    holders: Vec<NodeId>,
    /// The beginning of the next decree, from that one.
    unfinished: Vec<u8>,
    bytes_max: usize,
    turn: usize,
    /// Surveys in a row in which f+1 learners lacked the next decree.
    fruitless: u32,
    /// The newest decree that f+1 learners had executed in the last survey. None if too few answered.
    pub reached: Option<u64>,
}

impl Reader {
    /// Readers with different `turn`s fetch from different learners.
    pub fn new(next: u64, turn: usize) -> Reader {
        Reader {
            next,
            agreed: VecDeque::new(),
            holders: Vec::new(),
            unfinished: Vec::new(),
            bytes_max: PIECE_BYTES_MAX,
            turn,
            fruitless: 0,
            reached: None,
        }
    }

    pub fn go_to(&mut self, next: u64) {
        *self = Reader {
            reached: self.reached,
            ..Reader::new(next, self.turn)
        };
    }

    pub fn next_decree(&self) -> u64 {
        self.next
    }

    /// Whether the next call needs no survey, so that a pause would only cost time.
    pub fn is_behind(&self) -> bool {
        !self.holders.is_empty()
            || self
                .reached
                .is_some_and(|reached| reached >= self.next + 16)
    }

    /// The next decrees; none if there are none now. `is_patient`: whether it waits for silent learners
    /// before it calls a decree gone.
    pub async fn read(
        &mut self,
        learners: &impl Learners,
        is_patient: bool,
    ) -> Result<Vec<ExecutedDecree>, Missing> {
        if self.holders.is_empty() {
            let answers = survey(learners, self.next).await;
            self.judge(learners, &answers, is_patient)?;
        }
        while let Some(&source) = self.holders.last() {
            let question = Question {
                count: self.agreed.len() as u64,
                offset: self.unfinished.len() as u64,
                bytes_max: self.bytes_max,
                ..Question::about(Topic::Decrees, self.next)
            };
            let answer = learners.ask(source, question).await;
            let limits = *learners.view().0.limits();
            let decrees = match answer.map(|answer| answer.content) {
                Some(Content::Bytes(bytes)) => self.take(&bytes, &limits),
                Some(_) => None,
                None => {
                    self.bytes_max = PIECE_BYTES_MIN.max(self.bytes_max / 4);
                    None
                }
            };
            match decrees {
                Some(decrees) if decrees.is_empty() => {}
                Some(decrees) => return Ok(decrees),
                None => {
                    self.holders.pop();
                    self.unfinished.clear();
                }
            }
        }
        Ok(Vec::new())
    }

    fn judge(
        &mut self,
        learners: &impl Learners,
        answers: &EqualAnswers<Answer>,
        is_patient: bool,
    ) -> Result<(), Missing> {
        let (configuration, leader) = learners.view();
        let quorum = configuration.quorums().reply;
        let mut executed: Vec<u64> = answers.iter().map(|answer| answer.executed).collect();
        executed.sort_unstable();
        self.reached = executed.iter().rev().nth(quorum - 1).copied();
        (self.agreed, self.holders) = agree(answers, quorum);
        if !self.holders.is_empty() {
            (self.turn, self.fruitless) = (self.turn.wrapping_add(1), 0);
            self.holders.sort_unstable();
            let by = self.turn % self.holders.len();
            self.holders.rotate_left(by);
            self.holders.sort_by_key(|node| *node != leader);
            return Ok(());
        }
        if answers
            .senders(|one| one.content == Content::Withheld)
            .len()
            >= quorum
        {
            return Err(Missing::Withheld);
        }
        let kept_from = answers.iter().filter_map(|one| match &one.content {
            Content::Lacks(next) => Some(self.next.saturating_add(1).max(*next)),
            Content::Bytes(bytes) if !bytes.is_empty() => Some(self.next),
            _ => None,
        });
        let mut kept_from: Vec<u64> = kept_from.collect();
        kept_from.sort_unstable();
        let lacking = kept_from.iter().filter(|from| **from > self.next).count();
        self.fruitless = if lacking >= quorum {
            self.fruitless + 1
        } else {
            0
        };
        let is_hopeless = configuration.learners().len().saturating_sub(lacking) < quorum;
        if lacking < quorum || is_patient && !is_hopeless && self.fruitless < SURVEYS_MAX {
            return Ok(());
        }
        let kept_from = kept_from[quorum - 1].max(self.next + 1);
        Err(Missing::Gone { kept_from })
    }

    /// Takes a piece, and returns the decrees that are whole now. None if the learner lies.
    fn take(&mut self, piece: &[u8], limits: &Limits) -> Option<Vec<ExecutedDecree>> {
        let mut bytes = std::mem::take(&mut self.unfinished);
        let (mut decrees, is_full) = (Vec::new(), piece.len() >= self.bytes_max);
        let mut rest = piece;
        if !bytes.is_empty() {
            bytes.extend_from_slice(piece);
            rest = &bytes;
        }
        let whole = rest.len();
        while let Some(digest) = self.agreed.front()
            && let Some((body, behind)) = rest.split_first_chunk()
        {
            let note = u32::from_le_bytes(*digest.last_chunk()?) as usize;
            let body = u32::from_le_bytes(*body).min(limits.body_bytes_max) as usize;
            let Some((entry, behind)) = behind.split_at_checked(note + body) else {
                break;
            };
            let Some(decree) = check(entry.split_at(note), digest, limits) else {
                return Some(decrees).filter(|good| !good.is_empty());
            };
            decrees.push(decree);
            self.agreed.pop_front();
            (self.next, rest) = (self.next + 1, behind);
        }
        if self.agreed.is_empty() {
            self.holders.clear();
        }
        if decrees.is_empty() {
            // A correct learner fills each piece that ends within a decree.
            is_full.then_some(())?;
            self.unfinished = if whole > piece.len() {
                bytes
            } else {
                piece.to_vec()
            };
        }
        self.bytes_max = PIECE_BYTES_MAX.min(2 * self.bytes_max);
        Some(decrees)
    }
}

fn check(
    (note, body): (&[u8], &[u8]),
    digest: &NoteDigest,
    limits: &Limits,
) -> Option<ExecutedDecree> {
    let note = Note::parse(note).filter(|_| digest_of(note) == *digest)?;
    let batch = Batch::parse(
        Body::from_vec(body.to_vec()),
        &note.scope(),
        limits,
        |_, _| Ok::<(), Malformed>(()),
    )
    .ok()?;
    (batch.value() == note.value()).then_some(ExecutedDecree { note, batch })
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

/// Asks until the answers settle whether a quorum has the decree. A silent learner costs one pause.
async fn survey(learners: &impl Learners, decree: u64) -> EqualAnswers<Answer> {
    let (configuration, leader) = learners.view();
    let (nodes, quorum) = (configuration.learners(), configuration.quorums().reply);
    let question = Question::about(Topic::Digests, decree);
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
