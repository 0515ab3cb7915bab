//! The verified items that wait for earlier ones, or for the fetcher's owner.

use std::collections::BTreeMap;
use std::ops::Range;

use rangemap::RangeSet;

/// What an item costs in memory beside its bytes.
pub(super) const ITEM_BYTES: usize = 384;

#[derive(Debug)]
pub(super) struct Ready<T> {
    /// The owner has all items below this one.
    pub next: u64,
    /// Each with its cost.
    items: BTreeMap<u64, (T, usize)>,
    pub numbers: RangeSet<u64>,
    pub bytes: usize,
}

impl<T> Ready<T> {
    pub fn new(next: u64) -> Ready<T> {
        Ready {
            next,
            items: BTreeMap::new(),
            numbers: RangeSet::new(),
            bytes: 0,
        }
    }

    /// Adds consecutive items with their lengths.
    pub fn add(&mut self, first: u64, items: Vec<(T, usize)>) {
        let new = first.max(self.next)..first + items.len() as u64;
        for (number, (item, length)) in (first..).zip(items).filter(|it| new.contains(&it.0)) {
            let cost = length + ITEM_BYTES;
            self.bytes += cost;
            self.bytes -= self
                .items
                .insert(number, (item, cost))
                .map_or(0, |old| old.1);
        }
        if !new.is_empty() {
            self.numbers.insert(new);
        }
    }

    /// Whether these items are here or delivered.
    pub fn has_all(&self, items: &Range<u64>) -> bool {
        let rest = items.start.max(self.next)..items.end;
        rest.is_empty() || self.numbers.gaps(&rest).next().is_none()
    }

    /// The next items within `bytes_max`, or one that is longer.
    pub fn take(&mut self, bytes_max: usize) -> Vec<T> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(first) = self.items.first_entry().filter(|it| *it.key() == self.next)
            && (taken.is_empty() || bytes + first.get().1 <= bytes_max)
        {
            let (item, cost) = first.remove();
            taken.push(item);
            (bytes, self.next) = (bytes + cost, self.next + 1);
        }
        if !taken.is_empty() {
            self.bytes -= bytes;
            self.numbers.remove(0..self.next);
        }
        taken
    }

    pub fn last(&self) -> Option<u64> {
        self.items.last_key_value().map(|(number, _)| *number)
    }

    pub fn remove_last(&mut self) {
        if let Some((number, (_, cost))) = self.items.pop_last() {
            self.bytes -= cost;
            self.numbers.remove(number..number + 1);
        }
    }
}
