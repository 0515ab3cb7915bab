//! A sorted map in shared pages. A copy of the map copies one pointer.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};

use super::bytes::Bytes;
use super::image::{Entries, entry_bytes};
use super::tree::Tree;

/// An image loads this many values before it needs them.
const VALUES_AHEAD: usize = 6;

/// A map with this many keys exceeds the reach of a TLB with small pages.
const LARGE_KEYS: usize = 1 << 16;

static ON_LARGE: OnceLock<fn()> = OnceLock::new();

/// Calls `notify` whenever a store in the memory of this process becomes large. Only the first one counts.
pub fn on_large_store(notify: fn()) {
    let _ = ON_LARGE.set(notify);
}

#[derive(Clone, Default)]
pub(super) struct Pages {
    /// None while the map is empty.
    tree: Option<Tree>,
    /// The length of all entries in an image.
    bytes: u64,
    loan: Option<Loan>,
}

/// The one operation that values may borrow from, and the keys of those that did.
#[derive(Clone)]
struct Loan {
    operation: Arc<Vec<u8>>,
    keys: Vec<Bytes>,
}

/// The entries of a map as they once were, ascending. It lets go of each page that it has read. So the map
/// need not copy that page any more, and the reader frees the values that were replaced.
pub(super) struct PageEntries {
    /// The subtrees that are left, the next one last.
    unread: Vec<Tree>,
    /// The next place in that one, if it is a leaf.
    place: usize,
}

impl Entries for PageEntries {
    fn next(&mut self, mut sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool> {
        while let Some(tree) = self.unread.last() {
            if let Some((key, value)) = tree.leaf_entry(self.place) {
                let ahead = tree.leaf_entry(self.place + VALUES_AHEAD);
                ahead.into_iter().for_each(|(_, value)| value.load());
                sink(key, value);
                self.place += 1;
                return Ok(true);
            }
            let tree = self.unread.pop().expect("it was the last one");
            self.unread.extend(tree.subtrees().rev().cloned());
            self.place = 0;
            if let [.., after, next] = &self.unread[..] {
                let first = (0..VALUES_AHEAD).map_while(|place| next.leaf_entry(place));
                first.for_each(|(_, value)| value.load());
                after.load_root();
            }
        }
        Ok(false)
    }
}

impl Pages {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.tree.as_ref().map_or(0, Tree::len)
    }

    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.tree.as_ref()?.get(key)
    }

    /// Copies the value, unless it is a large part of the operation that was [lent](Self::lend).
    #[inline]
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        if let Some(loan) = &mut self.loan
            && let Some(borrowed) = Bytes::borrow(&loan.operation, value)
        {
            loan.keys.push(Bytes::new(key));
            return self.update(key, |kept| *kept = borrowed);
        }
        self.update(key, |kept| kept.set(value));
    }

    /// Lets values borrow from `operation`, and ends the loan before.
    pub(super) fn lend(&mut self, operation: &Arc<Vec<u8>>) {
        while self.loan.is_some() {
            self.copy_one_borrowed();
        }
        self.loan = Some(Loan {
            operation: Arc::clone(operation),
            keys: Vec::new(),
        });
    }

    /// Ends the loan if no borrowed value is left.
    pub(super) fn copy_one_borrowed(&mut self) {
        match self.loan.as_mut().and_then(|loan| loan.keys.pop()) {
            Some(key) if self.get(&key).is_some() => self.update(&key, Bytes::stop_borrowing),
            Some(_removed) => {}
            None => self.loan = None,
        }
    }

    #[inline]
    fn update(&mut self, key: &[u8], write: impl FnOnce(&mut Bytes)) {
        let (keys, bytes) = (self.len(), &mut self.bytes);
        let tree = &mut self.tree;
        let tree = tree.get_or_insert_with(|| Tree::of_one(key, Bytes::EMPTY));
        tree.update(key, |value| {
            *bytes -= value.len() as u64;
            write(value);
            *bytes += value.len() as u64;
        });
        if tree.len() > keys {
            *bytes += entry_bytes(key, 0);
            if keys == LARGE_KEYS
                && let Some(notify) = ON_LARGE.get()
            {
                notify();
            }
        }
    }

    /// The length of all entries in an image.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// See [`Tree::load`].
    pub(super) fn load(&self, keys: &[&[u8]]) {
        self.tree.iter().for_each(|tree| tree.load(keys));
    }

    /// Removes `key`; false if it is absent.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(value) = self.get(key) else {
            return false;
        };
        self.bytes -= entry_bytes(key, value.len());
        self.tree = self.tree.take().and_then(|tree| tree.without(key));
        true
    }

    #[inline]
    pub(super) fn first_key(&self) -> Option<&[u8]> {
        self.tree.as_ref().map(Tree::first_key)
    }

    /// The smallest key above this one.
    pub(super) fn key_after(&self, key: &[u8]) -> Option<&[u8]> {
        self.tree.as_ref()?.key_after(key)
    }

    /// The number of keys that meet `is_low`. They must all be below the others, removed ones too.
    pub(super) fn count_low(&self, is_low: impl Fn(&[u8]) -> bool) -> usize {
        self.tree.as_ref().map_or(0, |tree| tree.count_low(&is_low))
    }

    /// The number of entries, and all entries as they are now.
    pub(super) fn entries(&self) -> (u64, PageEntries) {
        let entries = PageEntries {
            unread: Vec::from_iter(self.tree.clone()),
            place: 0,
        };
        (self.len() as u64, entries)
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A state may have gigabytes, so logs show only its size.
        write!(f, "Pages({} keys)", self.len())
    }
}

#[cfg(test)]
#[path = "pages_tests.rs"]
mod tests;
