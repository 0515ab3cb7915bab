//! Decrees whose notes have known digests, as the fetcher gets and checks them.

use std::collections::VecDeque;
use std::ops::Range;

use twostep_net::pool::Body;

use super::fetcher::Catalog;
use super::messages::{Question, Topic};
use crate::configuration::Limits;
use crate::execution::link::{NoteDigest, digest_of_note};
use crate::execution::notes::{ExecutedDecree, Note};
use crate::message::batch::{Batch, Malformed};

/// Each decree of an answer begins with the length of its body.
const HEAD_BYTES: usize = size_of::<u32>();

/// The true digests of consecutive decrees.
#[derive(Debug)]
pub(crate) struct Agreed {
    first: u64,
    digests: VecDeque<NoteDigest>,
}

pub(crate) struct Decrees<'a> {
    agreed: &'a Agreed,
    limits: &'a Limits,
}

impl Agreed {
    pub fn new(first: u64, digests: VecDeque<NoteDigest>) -> Agreed {
        Agreed { first, digests }
    }

    pub fn end(&self) -> u64 {
        self.first + self.digests.len() as u64
    }

    pub fn extend(&mut self, digests: &[NoteDigest]) {
        self.digests.extend(digests);
    }

    pub fn forget_below(&mut self, first: u64) {
        self.digests.drain(..self.place(first));
        self.first = first;
    }

    pub fn within<'a>(&'a self, limits: &'a Limits) -> Decrees<'a> {
        Decrees {
            agreed: self,
            limits,
        }
    }

    pub fn place(&self, decree: u64) -> usize {
        usize::try_from(decree - self.first).expect("the digests are in memory")
    }

    fn digest(&self, decree: u64) -> &NoteDigest {
        &self.digests[self.place(decree)]
    }
}

impl Catalog for Decrees<'_> {
    type Item = ExecutedDecree;

    fn end(&self) -> u64 {
        self.agreed.end()
    }

    fn known_bytes(&self, decree: u64) -> usize {
        HEAD_BYTES + note_bytes(self.agreed.digest(decree))
    }

    fn question(&self, decrees: Range<u64>, offset: usize, bytes_max: usize) -> Question {
        Question {
            topic: Topic::Decrees,
            decree: decrees.start,
            count: decrees.end - decrees.start,
            offset: offset as u64,
            bytes_max,
        }
    }

    fn length(&self, decree: u64, beginning: &[u8]) -> usize {
        let body = beginning
            .first_chunk()
            .map_or(0, |it| u32::from_le_bytes(*it));
        self.known_bytes(decree) + body.min(self.limits.body_bytes_max) as usize
    }

    fn check(&self, decree: u64, bytes: &[u8]) -> Option<ExecutedDecree> {
        let entry = Body::from_vec(bytes.get(HEAD_BYTES..)?.to_vec());
        check(&entry, self.agreed.digest(decree), self.limits)
    }
}

pub(super) fn note_bytes([.., a, b, c, d]: &NoteDigest) -> usize {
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
