//! What a fetcher asks for, and how it keeps within its window.

use std::collections::BTreeMap;

use rangemap::RangeSet;

use super::sizing::Piece;
use super::sources::tolerated;
use super::transfer::Transfer;
use super::{Catalog, Fetcher};
use crate::order::links::Links;
use crate::types::{NodeId, Time};

/// Each source that could show the pace doubles the wait before another one is asked. This many count.
const RIVALS_MAX: usize = 3;

impl<T> Fetcher<T> {
    /// Asks for the first items that nobody brings. Only the next item is exempt from the bounds.
    pub(super) fn ask_for_missing(&mut self, links: &mut impl Links, catalog: &impl Catalog) {
        let end = Some(self.bounds.ahead_end).filter(|end| self.next() < *end);
        let wanted = self.next()..catalog.end().min(end.unwrap_or(u64::MAX));
        while let Some(missing) = self.covered().gaps(&wanted).next() {
            let sources = self.sources_for(missing.start).into_iter();
            let least_busy = |node: &NodeId| {
                let questions = self.questions_to(*node) as u128 + 1;
                (
                    !self.has_quota(*node),
                    self.sources.cost(*node).as_nanos() * questions,
                )
            };
            let Some(source) = sources.min_by_key(least_busy) else {
                return;
            };
            let piece = self.sizing.piece(catalog, missing, self.bounds);
            let may_ask = piece.items.start == wanted.start
                || self.reach() > 0 && self.has_quota(source) && self.make_room(&piece);
            if !may_ask {
                return;
            }
            self.begin(links, catalog, source, piece);
        }
    }

    /// Asks one more source for the next item, if that is overdue. Returns when it will be.
    pub(super) fn hedge(&mut self, links: &mut impl Links, catalog: &impl Catalog) -> Option<Time> {
        loop {
            let next = self.next();
            let first = self.transfers.iter().find(|one| one.brings(next))?;
            let expected = |node: &NodeId| self.sources.expected(*node, first.asked_bytes());
            let source = self.sources_for(next).into_iter().min_by_key(expected)?;
            let (since, rivals) = self.race()?;
            // If several sources are slow with the same item, the link is narrow, and more copies harm.
            let copies = self.timely().filter(|one| one.brings(next)).skip(1).count();
            let doublings = rivals.min(RIVALS_MAX) + 2 * copies.min(RIVALS_MAX);
            let overdue_at = since + tolerated(expected(&source)) * (1 << doublings);
            if links.now() < overdue_at {
                return Some(overdue_at);
            }
            let piece = self
                .sizing
                .piece(catalog, next..first.piece.items.end, self.bounds);
            // Its answer may come just before the copy, and would then never count as late.
            if self.sources.round_trip().is_some() {
                self.sources.suspend(first.source);
            }
            self.begin(links, catalog, source, piece);
        }
    }

    /// Since when the sources work that bring the next item or could overtake it, and how many of them
    /// there are beside the first one.
    fn race(&self) -> Option<(Time, usize)> {
        let slices = self
            .transfers
            .iter()
            .filter_map(|one| Some((one, one.oldest()?)));
        let for_next = slices.clone().filter(|(one, _)| one.brings(self.next()));
        let newest = for_next.map(|(_, slice)| slice.serial).max()?;
        let mut since = BTreeMap::new();
        for (one, slice) in slices {
            if slice.serial >= newest || one.brings(self.next()) && !one.is_late {
                let at = since.entry(one.source).or_insert(slice.pending.asked_at);
                *at = slice.pending.asked_at.min(*at);
            }
        }
        Some((*since.values().max()?, since.len() - 1))
    }

    /// Asks for the further slices of long items.
    pub(super) fn continue_transfers(&mut self, links: &mut impl Links, catalog: &impl Catalog) {
        let flight = self.sizing.flight_bytes(self.bounds);
        for place in 0..self.transfers.len() {
            while self.transfers[place].unasked_bytes() > 0 && self.reserve(place) {
                let transfer = &self.transfers[place];
                let rest = transfer.unasked_bytes();
                // Slices of equal length show the pace better than a short last one.
                let slices = rest.div_ceil(self.sizing.answer_bytes(self.bounds, rest));
                let bytes = rest.div_ceil(slices);
                // A competitor for the same item must not take its room.
                let others = self
                    .timely()
                    .filter(|one| one.piece.items != transfer.piece.items);
                let in_flight: usize = others.chain([transfer]).map(Transfer::asked_bytes).sum();
                let has_room = self.has_quota(transfer.source) && in_flight + bytes <= flight;
                if transfer.questions() > 0 && !has_room {
                    break;
                }
                self.asked += 1;
                self.transfers[place].ask(links, catalog, self.asked, bytes);
            }
        }
    }

    /// A claimed length displaces other items only once its item is the next one.
    fn reserve(&mut self, place: usize) -> bool {
        let room = match self.transfers[place].brings(self.next()) {
            true => usize::MAX,
            false => self.bounds.window_bytes.saturating_sub(self.held_bytes()),
        };
        self.transfers[place].reserve(room)
    }

    fn begin(
        &mut self,
        links: &mut impl Links,
        catalog: &impl Catalog,
        source: NodeId,
        piece: Piece,
    ) {
        let (bytes_max, mut transfer) = (piece.bytes_max, Transfer::new(source, piece));
        self.asked += 1;
        transfer.ask(links, catalog, self.asked, bytes_max);
        self.transfers.push(transfer);
    }

    /// The items that are here, or that it counts on.
    fn covered(&self) -> RangeSet<u64> {
        let mut covered = self.ready.numbers.clone();
        covered.extend(self.timely().map(|one| one.piece.items.clone()));
        covered
    }

    fn timely(&self) -> impl Iterator<Item = &Transfer> {
        self.transfers.iter().filter(|one| !one.is_late)
    }

    fn sources_for(&self, number: u64) -> Vec<NodeId> {
        let failed = self.failures.excluded(number, self.sources.now);
        self.sources
            .preferred(failed.union(self.senders_of(number)))
    }

    fn questions_to(&self, node: NodeId) -> usize {
        let own = self.transfers.iter().filter(|one| one.source == node);
        own.map(Transfer::questions).sum()
    }

    fn has_quota(&self, node: NodeId) -> bool {
        self.questions_to(node) < self.sources.quota(node)
    }

    /// Whether the link and the window have room for this piece. Items that proved to be more than a
    /// window away give up theirs.
    fn make_room(&mut self, piece: &Piece) -> bool {
        let in_flight = self
            .timely()
            .map(|one| one.asked_bytes() + one.unasked_bytes());
        if in_flight.sum::<usize>() + piece.bytes_max > self.sizing.flight_bytes(self.bounds) {
            return false;
        }
        let (mut edge, mut left) = (piece.items.end, self.reach());
        for gap in self.covered().gaps(&(piece.items.end..u64::MAX)) {
            let taken = left.min(gap.end - gap.start);
            (edge, left) = (gap.start + taken, left - taken);
            if left == 0 {
                break;
            }
        }
        while self.held_bytes() + piece.reserved_bytes > self.bounds.window_bytes {
            if !self.evict_above(edge) {
                return false;
            }
        }
        true
    }

    /// Drops a transfer that it does not count on, or else the farthest thing above this item. Returns
    /// false if there is neither.
    pub(super) fn evict_above(&mut self, edge: u64) -> bool {
        let next = self.next();
        // Others have brought its beginning, and are asked for what follows.
        let is_passed = |one: &Transfer| {
            one.piece.items.start < next && self.timely().any(|other| other.brings(next))
        };
        let is_spare = |one: &Transfer| {
            one.is_late && (!one.brings(next) || is_passed(one))
                || self.ready.has_all(&one.piece.items)
        };
        if let Some(place) = self.transfers.iter().rposition(is_spare) {
            self.transfers.remove(place);
            return true;
        }
        let firsts = self.transfers.iter().map(|one| one.piece.items.start);
        let farthest = firsts.zip(0..).max().filter(|(first, _)| *first > edge);
        match (farthest, self.ready.last().filter(|last| *last > edge)) {
            (Some((first, place)), last) if Some(first) > last => {
                drop(self.transfers.remove(place));
            }
            (_, Some(_)) => self.ready.remove_last(),
            (_, None) => return false,
        }
        true
    }
}
