//! One piece on its way from one source. An item that fits into no answer comes in slices. All slices
//! come from that source, because copies of a body may differ, and so that a lie has one author.

use std::collections::VecDeque;
use std::time::Duration;

use super::Catalog;
use super::ready::ITEM_BYTES;
use super::sizing::Piece;
use super::sources::{stretched, tolerated};
use crate::order::links::{Asked, Links, Pending, Timeout};
use crate::order::messages::Content;
use crate::types::{NodeId, Time};

#[derive(Debug)]
pub(super) struct Transfer {
    pub source: NodeId,
    pub piece: Piece,
    /// The fetcher no longer counts on it.
    pub is_late: bool,
    slices: VecDeque<Slice>,
    /// The beginning of a long item, and its whole length.
    unfinished: Vec<u8>,
    length: usize,
    /// The length of `unfinished` when a slice last failed.
    failed_at: usize,
}

/// One question in flight.
#[derive(Debug)]
pub(super) struct Slice {
    /// Counts the questions of the fetcher.
    pub serial: u64,
    pub pending: Pending,
    bytes_max: usize,
    late_at: Option<Time>,
}

/// An answer, as a measure for the others.
pub(super) struct Arrival {
    pub source: NodeId,
    pub first: u64,
    pub serial: u64,
    pub bytes: usize,
    pub took: Duration,
}

pub(super) enum Outcome<T> {
    /// At least one, each with its length; and the room that the answer had left.
    Items(Vec<(T, usize)>, usize),
    Slice,
    Busy,
    Refusal,
    Silence,
    Lie,
}

impl Transfer {
    pub fn new(source: NodeId, piece: Piece) -> Transfer {
        Transfer {
            source,
            piece,
            is_late: false,
            slices: VecDeque::new(),
            unfinished: Vec::new(),
            length: 0,
            failed_at: 0,
        }
    }

    pub fn brings(&self, number: u64) -> bool {
        self.piece.items.contains(&number)
    }

    pub fn is_sliced(&self) -> bool {
        !self.unfinished.is_empty()
    }

    pub fn questions(&self) -> usize {
        self.slices.len()
    }

    pub fn oldest(&self) -> Option<&Slice> {
        self.slices.front()
    }

    pub fn asked_bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.bytes_max).sum()
    }

    /// Of a long item.
    pub fn unasked_bytes(&self) -> usize {
        self.length
            .saturating_sub(self.unfinished.len() + self.asked_bytes())
    }

    /// Reserves the length that the source claims for a long item, unless that needs more than this room.
    pub fn reserve(&mut self, room: usize) -> bool {
        let needed = self.length + ITEM_BYTES;
        let fits = needed.saturating_sub(self.piece.reserved_bytes) <= room;
        if fits {
            self.piece.reserved_bytes = needed;
            self.unfinished
                .reserve_exact(self.length - self.unfinished.len());
        }
        fits
    }

    pub fn ask(
        &mut self,
        links: &mut impl Links,
        catalog: &impl Catalog,
        serial: u64,
        bytes_max: usize,
    ) {
        let offset = self.unfinished.len() + self.asked_bytes();
        let question = catalog.question(self.piece.items.clone(), offset, bytes_max);
        self.slices.push_back(Slice {
            serial,
            pending: Pending::ask(links, self.source, Asked::Question(question)),
            bytes_max,
            late_at: None,
        });
    }

    /// Compares it with an answer of another source to a later question.
    pub fn compare(&mut self, other: &Arrival, excused: Duration) {
        let is_sliced = self.is_sliced();
        let overtaken =
            |slice: &&mut Slice| slice.serial < other.serial && self.source != other.source;
        for slice in self.slices.iter_mut().filter(overtaken) {
            let bytes = match is_sliced {
                true => slice.bytes_max,
                false if other.first == self.piece.items.start => other.bytes,
                false => self.piece.expected_bytes,
            };
            let at_its_rate = stretched(other.took.saturating_sub(excused), other.bytes, bytes);
            let at = slice.pending.asked_at + tolerated(excused + at_its_rate);
            slice.late_at = Some(slice.late_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    /// Whether it has more of the same long item, and no other source has overtaken it.
    pub fn leads(&self, other: &Transfer) -> bool {
        self.piece.items == other.piece.items
            && self.unfinished.len() > other.unfinished.len()
            && !self.is_late
            && self.late_at().is_none()
    }

    /// When it will become late.
    pub fn late_at(&self) -> Option<Time> {
        self.oldest()?.late_at.filter(|_| !self.is_late)
    }

    pub fn expires_at(&self, timeout: Timeout) -> Option<Time> {
        Some(self.oldest()?.pending.asked_at + timeout.0)
    }

    pub fn due_at(&self, timeout: Timeout) -> Option<Time> {
        self.expires_at(timeout)
            .into_iter()
            .chain(self.late_at())
            .min()
    }

    /// When its oldest question has ended, if it has.
    pub fn ended_at(&mut self, now: Time) -> Option<Time> {
        self.slices.front_mut()?.pending.ended_at(now)
    }

    /// A slice is missing. Returns whether to ask again, which a source earns by progress.
    pub fn retries(&mut self) -> bool {
        self.slices.clear();
        std::mem::replace(&mut self.failed_at, self.unfinished.len()) < self.unfinished.len()
    }

    /// Takes the oldest question, which has ended at this time.
    pub fn take<C: Catalog>(&mut self, catalog: &C, at: Time) -> (Arrival, Outcome<C::Item>) {
        let mut slice = self.slices.pop_front().expect("a question has ended");
        let (bytes, outcome) = match slice.pending.take_answer().map(|answer| answer.content) {
            Some(Content::Bytes(bytes)) => (bytes.len(), self.add(catalog, bytes, slice.bytes_max)),
            Some(Content::Busy) => (0, Outcome::Busy),
            Some(_) => (0, Outcome::Refusal),
            None => (0, Outcome::Silence),
        };
        let arrival = Arrival {
            source: self.source,
            first: self.piece.items.start,
            serial: slice.serial,
            bytes,
            took: at.since(slice.pending.asked_at),
        };
        (arrival, outcome)
    }

    fn add<C: Catalog>(
        &mut self,
        catalog: &C,
        bytes: Vec<u8>,
        bytes_max: usize,
    ) -> Outcome<C::Item> {
        let (first, room) = (
            self.piece.items.start,
            bytes_max.saturating_sub(bytes.len()),
        );
        if self.is_sliced() {
            self.unfinished.extend(bytes);
        } else {
            (self.length, self.unfinished) = (catalog.length(first, &bytes), bytes);
        }
        // A correct source fills each answer that ends within an item.
        if self.unfinished.len() < self.length && room == 0 {
            self.piece.items = first..first + 1;
            return Outcome::Slice;
        }
        let (mut items, mut rest) = (Vec::new(), &self.unfinished[..]);
        for number in self.piece.items.clone() {
            let (bytes, behind) = rest.split_at(catalog.length(number, rest).min(rest.len()));
            let Some(item) = catalog.check(number, bytes) else {
                break;
            };
            items.push((item, bytes.len()));
            rest = behind;
        }
        match items.is_empty() {
            true => Outcome::Lie,
            false => Outcome::Items(items, room + rest.len()),
        }
    }
}
