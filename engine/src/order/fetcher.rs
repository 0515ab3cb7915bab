//! Fetches decrees whose notes have known digests. One learner sends them, and each byte is checked.

use std::collections::VecDeque;

use twostep_net::pool::Body;

use super::Learners;
use super::messages::{Content, PIECE_BYTES_MAX, Question, Topic};
use crate::configuration::Limits;
use crate::execution::link::{NoteDigest, digest_of_note};
use crate::execution::notes::{ExecutedDecree, Note};
use crate::message::batch::{Batch, Malformed};
use crate::types::NodeId;

/// The least piece that it asks for, on a slow link. Bytes.
const PIECE_BYTES_MIN: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Fetcher {
    pub next: u64,
    /// Of the decrees from `next` on.
    pub agreed: VecDeque<NoteDigest>,
    /// The beginning of the next decree, from the learner that was asked last.
    unfinished: Vec<u8>,
    bytes_max: usize,
}

impl Fetcher {
    pub fn new(next: u64) -> Fetcher {
        Fetcher {
            next,
            agreed: VecDeque::new(),
            unfinished: Vec::new(),
            bytes_max: PIECE_BYTES_MAX,
        }
    }

    /// The next decrees, at least one. None if `source` lacks them, is silent or lies. If the future
    /// was dropped, call this again with the same source.
    pub async fn fetch(
        &mut self,
        learners: &impl Learners,
        source: NodeId,
    ) -> Option<Vec<ExecutedDecree>> {
        loop {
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
            if decrees.as_ref().is_none_or(|decrees| !decrees.is_empty()) {
                self.unfinished.clear();
                return decrees;
            }
        }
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
            let note = note_bytes(digest);
            let body = u32::from_le_bytes(*body).min(limits.body_bytes_max) as usize;
            let Some((entry, behind)) = behind.split_at_checked(note + body) else {
                break;
            };
            let Some(decree) = check(&Body::from_vec(entry.to_vec()), digest, limits) else {
                return Some(decrees).filter(|good| !good.is_empty());
            };
            decrees.push(decree);
            self.agreed.pop_front();
            (self.next, rest) = (self.next + 1, behind);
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

fn note_bytes([.., a, b, c, d]: &NoteDigest) -> usize {
    u32::from_le_bytes([*a, *b, *c, *d]) as usize
}

/// `entry` is a note and its body.
pub(super) fn check(entry: &Body, digest: &NoteDigest, limits: &Limits) -> Option<ExecutedDecree> {
    let note = entry.get(..note_bytes(digest))?;
    let body = entry.slice(note.len()..);
    let note = Note::parse(note).filter(|_| digest_of_note(note) == *digest)?;
    let batch = parse_body(&note, body, limits)?;
    Some(ExecutedDecree { note, batch })
}

/// None unless the body has the value of this note.
pub(crate) fn batch_of(note: &Note, body: Vec<u8>, limits: &Limits) -> Option<Batch> {
    parse_body(note, Body::from_vec(body), limits)
}

fn parse_body(note: &Note, body: Body, limits: &Limits) -> Option<Batch> {
    let batch = Batch::parse(body, &note.scope(), limits, |_, _| Ok::<(), Malformed>(()));
    batch.ok().filter(|batch| batch.value() == note.value())
}
