//! What a fetcher makes of answers, and of their absence.

use super::transfer::{Arrival, Outcome};
use super::{Catalog, Fetcher};
use crate::types::{NodeSet, Time};

impl<T> Fetcher<T> {
    /// Takes them in the order of their arrival. So a busy owner makes no source look slow.
    pub(super) fn take_answers(&mut self, catalog: &impl Catalog<Item = T>, now: Time) {
        loop {
            let each = self.transfers.iter_mut().enumerate();
            let ended = each.filter_map(|(place, one)| Some((one.ended_at(now)?, place)));
            let Some((at, place)) = ended.min() else {
                break;
            };
            self.mark_late(at);
            let (arrival, outcome) = self.transfers[place].take(catalog, at);
            self.on_outcome(place, &arrival, outcome);
        }
        self.mark_late(now);
        self.expire(now);
    }

    fn on_outcome(&mut self, place: usize, arrival: &Arrival, outcome: Outcome<T>) {
        let is_late = self.transfers[place].is_late;
        if !matches!(outcome, Outcome::Silence) {
            // If even the least piece is slow without a queue, the link has become longer.
            let is_alone = arrival.serial == self.asked && self.transfers.len() == 1;
            let is_unqueued = is_alone && self.sizing.is_least(arrival.bytes);
            self.sources
                .on_round_trip(arrival.source, arrival.took, is_unqueued);
        }
        match outcome {
            Outcome::Items(items, room) => {
                self.measure(arrival, is_late);
                let asked = self.transfers.remove(place).piece.items;
                let end = asked.start + items.len() as u64;
                if end < asked.end {
                    self.cuts.insert(end, (arrival.source, room));
                }
                self.on_items(asked.start, items);
            }
            Outcome::Slice => {
                self.measure(arrival, is_late);
                if self
                    .transfers
                    .iter()
                    .any(|other| other.leads(&self.transfers[place]))
                {
                    self.transfers.remove(place);
                }
            }
            Outcome::Refusal | Outcome::Silence => self.on_missing_answer(place, None),
            Outcome::Busy => self.on_missing_answer(place, Some(self.sources.now)),
            Outcome::Lie => self.give_up(place, None),
        }
    }

    fn measure(&mut self, arrival: &Arrival, is_late: bool) {
        let Arrival {
            source,
            bytes,
            took,
            ..
        } = *arrival;
        self.sources
            .on_piece(source, took, bytes, self.bounds.questions);
        if !is_late {
            self.sizing
                .on_answer(bytes, took, self.sources.unqueued(source), self.bounds);
        }
        let excused = self.sources.excused();
        for other in &mut self.transfers {
            other.compare(arrival, excused);
        }
    }

    fn on_items(&mut self, first: u64, items: Vec<(T, usize)>) {
        for (number, (_, length)) in (first..).zip(&items) {
            if let Some((source, _)) = self.cuts.remove(&number).filter(|(_, room)| length <= room)
            {
                self.sources.suspend(source);
            }
        }
        self.sizing
            .on_items(items.len(), items.iter().map(|(_, length)| length).sum());
        self.ready.add(first, items);
    }

    fn mark_late(&mut self, now: Time) {
        for transfer in &mut self.transfers {
            if transfer.late_at().is_some_and(|at| at <= now) {
                transfer.is_late = true;
                self.sources.suspend(transfer.source);
            }
        }
    }

    fn expire(&mut self, now: Time) {
        let mut silent = NodeSet::EMPTY;
        for place in (0..self.transfers.len()).rev() {
            let transfer = &self.transfers[place];
            let timeout = self.sources.timeout(transfer.source);
            if transfer.expires_at(timeout).is_some_and(|at| at <= now) {
                silent.insert(transfer.source);
                // If no other source did better, the link may be too narrow.
                if !transfer.is_late && !self.ready.has_all(&transfer.piece.items) {
                    self.sizing.on_loss(self.bounds);
                }
                self.on_missing_answer(place, None);
            }
        }
        silent.iter().for_each(|node| self.sources.on_expiry(node));
    }

    fn on_missing_answer(&mut self, place: usize, busy_at: Option<Time>) {
        let transfer = &mut self.transfers[place];
        if transfer.retries() {
            transfer.is_late = true;
            self.sources.suspend(transfer.source);
        } else {
            self.give_up(place, busy_at);
        }
    }

    fn give_up(&mut self, place: usize, busy_at: Option<Time>) {
        let transfer = self.transfers.remove(place);
        self.failures
            .add(transfer.piece.items.start, transfer.source, busy_at);
        self.sources.suspend(transfer.source);
    }
}
