//! Fetches numbered items that it can verify, decrees or the chunks of a snapshot, from sources that may
//! lie or be slow. It keeps a bounded window in flight, and delivers the items in their order.
//!
//! | event | rule |
//! |---|---|
//! | the window and the link have room | it asks the least busy source for the first missing items |
//! | another source answers a later question, and this one takes half as long again | the transfer is *late*: its items count as missing, and its source is suspended |
//! | the next item is overdue, and no other source shows the pace | it suspends the source, and asks another one for the same items |
//! | a source lies, refuses, or leaves out an item that had room | it is suspended |
//! | all sources have failed to send the next item | the fetcher gives up |
//!
//! *Memory.* The window, and the next item once for each source that competes for it.

mod asking;
mod failures;
mod ready;
mod receiving;
mod sizing;
mod sources;
mod transfer;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use self::failures::Failures;
use self::ready::{ITEM_BYTES, Ready};
use self::sizing::Sizing;
use self::sources::Sources;
use self::transfer::Transfer;
use super::links::{Links, Progress, drive};
use super::messages::{PIECE_BYTES_MAX, Question};
use crate::types::{NodeId, NodeSet};

/// What there is to fetch. An answer has consecutive items, or a slice of one that does not fit.
pub(crate) trait Catalog {
    type Item;

    /// The number behind the last item that it can verify. It never falls.
    fn end(&self) -> u64;

    /// As much of an item's length as is known beforehand.
    fn known_bytes(&self, number: u64) -> usize;

    /// Asks for these items, without the first `offset` bytes.
    fn question(&self, items: Range<u64>, offset: usize, bytes_max: usize) -> Question;

    /// The length of the item that begins so. It may be shorter if nothing follows it.
    fn length(&self, number: u64, beginning: &[u8]) -> usize;

    fn check(&self, number: u64, bytes: &[u8]) -> Option<Self::Item>;
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// What it holds and has asked for, together.
    pub window_bytes: usize,
    /// Of one answer, and of one delivery to its owner.
    pub piece_bytes: usize,
    /// The questions in flight to one source.
    pub questions: usize,
    /// If not, it asks only for the piece that its owner waits for.
    pub reads_ahead: bool,
    /// The owner expects to get the items from this one on elsewhere. They are fetched only once they are next.
    pub ahead_end: u64,
}

impl Bounds {
    pub const CLIENT: Bounds = Bounds {
        window_bytes: 32 << 20,
        piece_bytes: PIECE_BYTES_MAX,
        questions: 16,
        reads_ahead: true,
        ahead_end: u64::MAX,
    };

    /// A node of release 0.3.0 drops the fifth question of a peer.
    pub const NODE: Bounds = Bounds {
        window_bytes: 16 << 20,
        questions: 4,
        ..Bounds::CLIENT
    };
}

#[derive(Debug)]
pub(crate) struct Fetcher<T> {
    pub bounds: Bounds,
    ready: Ready<T>,
    transfers: Vec<Transfer>,
    sources: Sources,
    sizing: Sizing,
    failures: Failures,
    /// Who has ended an answer before an item, and how many bytes of room it had left.
    cuts: BTreeMap<u64, (NodeId, usize)>,
    /// How many questions it has asked.
    asked: u64,
}

impl<T> Fetcher<T> {
    /// Fetchers with different `turn`s begin at different sources.
    pub fn new(next: u64, turn: usize, bounds: Bounds) -> Fetcher<T> {
        Fetcher {
            bounds,
            ready: Ready::new(next),
            transfers: Vec::new(),
            sources: Sources::new(turn),
            sizing: Sizing::default(),
            failures: Failures::default(),
            cuts: BTreeMap::new(),
            asked: 0,
        }
    }

    pub fn next(&self) -> u64 {
        self.ready.next
    }

    /// The first item that it may still have to verify.
    pub fn oldest(&self) -> u64 {
        let firsts = self.transfers.iter().map(|one| one.piece.items.start);
        firsts.fold(self.next(), u64::min)
    }

    /// Forgets all items, but not what it knows of the sources and the link.
    pub fn go_to(&mut self, next: u64) {
        self.ready = Ready::new(next);
        self.failures = Failures::default();
        self.cuts.clear();
        self.forget_transfers();
    }

    pub fn forget_transfers(&mut self) {
        self.transfers.clear();
    }

    /// What it holds, and has asked for.
    pub fn held_bytes(&self) -> usize {
        let reserved = self.transfers.iter().map(|one| one.piece.reserved_bytes);
        self.ready.bytes + reserved.sum::<usize>()
    }

    /// Drops the farthest items while it holds too much.
    pub fn keep_to_window(&mut self) {
        while self.held_bytes() > self.bounds.window_bytes && self.evict_above(self.next()) {}
    }

    /// The mean length of recent items.
    pub fn item_bytes(&self) -> Option<usize> {
        self.sizing.item_bytes()
    }

    /// About how many items it would read ahead.
    pub fn reach(&self) -> u64 {
        let each = self.item_bytes().filter(|_| self.bounds.reads_ahead);
        each.map_or(0, |each| self.bounds.window_bytes / (each + ITEM_BYTES)) as u64
    }

    /// Suspends these sources from the next step on.
    pub fn avoid(&mut self, nodes: NodeSet) {
        self.sources.avoided = nodes;
    }

    /// Other questions to these sources took so long.
    pub fn on_round_trips(&mut self, times: &[(NodeId, Duration)]) {
        for &(node, took) in times {
            self.sources
                .on_round_trip(node, took, self.transfers.is_empty());
        }
    }

    /// The next items. None if each of `nodes` has failed to send the first of them.
    pub async fn fetch(
        &mut self,
        links: &mut impl Links,
        nodes: NodeSet,
        catalog: &impl Catalog<Item = T>,
    ) -> Vec<T> {
        drive(links, |links| self.step(links, nodes, catalog)).await
    }

    /// Works towards the result of [`fetch`](Self::fetch).
    pub fn step(
        &mut self,
        links: &mut impl Links,
        nodes: NodeSet,
        catalog: &impl Catalog<Item = T>,
    ) -> Progress<Vec<T>> {
        assert!(self.next() < catalog.end(), "there is a next item");
        let now = links.now();
        self.sources.enter(nodes, &links.view(), now);
        self.take_answers(catalog, now);
        let items = self.deliver();
        self.continue_transfers(links, catalog);
        if items.is_empty() || self.bounds.reads_ahead {
            self.ask_for_missing(links, catalog);
        }
        let overdue_at = items.is_empty().then(|| self.hedge(links, catalog));
        self.keep_to_window();
        let retry_at = self.failures.retry_at(self.next(), now);
        if !items.is_empty() || self.senders_of(self.next()).is_empty() && retry_at.is_none() {
            return Progress::Done(items);
        }
        let due = |one: &Transfer| one.due_at(self.sources.timeout(one.source));
        let times = self
            .transfers
            .iter()
            .filter_map(due)
            .chain(overdue_at.flatten())
            .chain(retry_at);
        Progress::Wait(times.min().expect("a question is in flight"))
    }

    fn deliver(&mut self) -> Vec<T> {
        let items = self
            .ready
            .take(self.bounds.piece_bytes.min(self.bounds.window_bytes));
        let next = self.next();
        self.failures.forget_below(next);
        self.cuts.retain(|number, _| *number >= next);
        // Any other needless answer is on its way, and will show the pace of its source.
        self.transfers.retain(|one| {
            !(one.is_late || one.is_sliced()) || !self.ready.has_all(&one.piece.items)
        });
        items
    }

    /// The sources that are asked for this item.
    fn senders_of(&self, number: u64) -> NodeSet {
        let asked = self.transfers.iter().filter(|one| one.brings(number));
        asked.map(|one| one.source).collect()
    }
}

#[cfg(test)]
mod tests;
