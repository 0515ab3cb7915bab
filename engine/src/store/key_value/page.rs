//! One node of the [tree](super::tree): sorted entries in one block of memory.
//!
//! A binary search over the entries would wait for memory at each step. So the page also has the
//! *head* of each key: the four bytes after the prefix that all its keys share. The heads fill four
//! cache lines, which the processor loads at once. Only keys with equal heads are compared in full.

use std::sync::atomic::{AtomicUsize, Ordering};

use arrayvec::ArrayVec;
use twostep_net::pool::__private::prefetch;

use super::bytes::Bytes;

pub(super) const ENTRIES_MAX: usize = 64;

#[derive(Clone)]
#[repr(C)]
pub(super) struct Page<T> {
    /// All keys share at least this many bytes at their start.
    prefix: usize,
    last: LastFound,
    heads: ArrayVec<u32, ENTRIES_MAX>,
    entries: ArrayVec<(Bytes, T), ENTRIES_MAX>,
}

/// Where the last key was found, since most keys are read and then written. It may be outdated.
#[derive(Default)]
struct LastFound(AtomicUsize);

impl Clone for LastFound {
    fn clone(&self) -> LastFound {
        LastFound::default()
    }
}

impl<T> Page<T> {
    /// The keys must ascend.
    pub fn of(entries: impl IntoIterator<Item = (Bytes, T)>) -> Page<T> {
        let mut page = Page {
            prefix: 0,
            last: LastFound::default(),
            heads: ArrayVec::new(),
            entries: entries.into_iter().collect(),
        };
        page.renew_heads();
        page
    }

    #[inline]
    pub fn entries(&self) -> &[(Bytes, T)] {
        &self.entries
    }

    #[inline]
    pub fn value_mut(&mut self, place: usize) -> &mut T {
        &mut self.entries[place].1
    }

    /// The place of `key`, or where to insert it.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let last = self.last.0.load(Ordering::Relaxed);
        if let (Some(known), Some(rest)) = (self.heads.get(last), key.get(self.prefix..))
            && *known == head(rest)
            && *self.entries[last].0 == *key
        {
            return Ok(last);
        }
        let found = self.search(key);
        found.inspect(|place| self.last.0.store(*place, Ordering::Relaxed))
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some((first, _)) = self.entries.first() else {
            return Err(0);
        };
        let Some(rest) = key.strip_prefix(&first[..self.prefix]) else {
            return Err(if *key < **first { 0 } else { self.heads.len() });
        };
        let head = head(rest);
        let below: u32 = self.heads.iter().map(|one| u32::from(*one < head)).sum();
        let below = below as usize;
        let equal = self.heads[below..].iter().take_while(|one| **one == head);
        let equal = &self.entries[below..below + equal.count()];
        match equal.binary_search_by(|(one, _)| (**one).cmp(key)) {
            Ok(place) => Ok(below + place),
            Err(place) => Err(below + place),
        }
    }

    /// Begins to load the entry that a search for `key` will likely find, and returns its place.
    #[inline]
    pub fn load_entry(&self, key: &[u8]) -> usize {
        let head = head(key.get(self.prefix..).unwrap_or_default());
        let not_above: u32 = self.heads.iter().map(|one| u32::from(*one <= head)).sum();
        let place = (not_above as usize).saturating_sub(1);
        prefetch(&self.entries[place]);
        place
    }

    /// The place of the last key that is not above `key`.
    #[inline]
    pub fn floor(&self, key: &[u8]) -> Option<usize> {
        self.find(key).map_or_else(|at| at.checked_sub(1), Some)
    }

    /// Inserts an entry at its place. A full page splits, and returns its upper part.
    pub fn insert(&mut self, place: usize, entry: (Bytes, T)) -> Option<Page<T>> {
        if !self.entries.is_full() {
            self.insert_in_room(place, entry);
            return None;
        }
        // Keys that come in their order leave pages behind that get no more.
        let eighths = if place == ENTRIES_MAX { 7 } else { 4 };
        let kept = ENTRIES_MAX * eighths / 8;
        let mut upper = Page::of(self.entries.drain(kept..));
        self.renew_heads();
        match place.checked_sub(kept) {
            Some(place) => upper.insert_in_room(place, entry),
            None => self.insert_in_room(place, entry),
        }
        Some(upper)
    }

    pub fn remove(&mut self, place: usize) -> T {
        self.heads.remove(place);
        self.entries.remove(place).1
    }

    /// Replaces the first key by a smaller one.
    pub fn lower_first(&mut self, key: &[u8]) {
        self.entries[0].0 = Bytes::new(key);
        self.renew_heads();
    }

    /// Adds the entries of a page with higher keys. They must fit.
    pub fn append(&mut self, upper: Page<T>) {
        self.entries.extend(upper.entries);
        self.renew_heads();
    }

    fn insert_in_room(&mut self, place: usize, entry: (Bytes, T)) {
        let first = self.entries.first();
        let rest = first.and_then(|(first, _)| entry.0.strip_prefix(&first[..self.prefix]));
        let head = rest.map(head);
        self.entries.insert(place, entry);
        match head {
            Some(head) => self.heads.insert(place, head),
            None => self.renew_heads(),
        }
    }

    fn renew_heads(&mut self) {
        let ends = self.entries.first().zip(self.entries.last());
        self.prefix = ends.map_or(0, |((first, _), (last, _))| {
            let pairs = first.iter().zip(last.iter());
            pairs.take_while(|(one, other)| one == other).count()
        });
        let keys = self.entries.iter();
        self.heads = keys.map(|(key, _)| head(&key[self.prefix..])).collect();
    }
}

/// A smaller head means a smaller key.
#[inline]
fn head(rest: &[u8]) -> u32 {
    if let Some(four) = rest.first_chunk() {
        return u32::from_be_bytes(*four);
    }
    let byte = |at: usize| rest.get(at).copied().unwrap_or(0);
    u32::from_be_bytes([byte(0), byte(1), byte(2), 0])
}
