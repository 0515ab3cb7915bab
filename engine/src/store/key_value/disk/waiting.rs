//! The changes since the last commit to the database. Only the newest change of each key counts.

use std::collections::BTreeMap;
use std::collections::btree_map::IntoIter;
use std::ops::Bound;

/// The memory of one change without its bytes, roughly: its place in the tree and two allocations.
const CHANGE_BYTES: usize = 96;

/// The changes one by one: a key, and its new value, or none if it was removed.
pub(super) type Changes = IntoIter<Box<[u8]>, Option<Box<[u8]>>>;

/// The changes by key. `None` means that the key was removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiting {
    changes: BTreeMap<Box<[u8]>, Option<Box<[u8]>>>,
    bytes: usize,
}

impl Waiting {
    /// The new value of `key`, if it was changed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.changes.get(key).map(Option::as_deref)
    }

    /// The smallest changed key above this one.
    pub(super) fn key_after(&self, key: &[u8]) -> Option<&[u8]> {
        let mut above = self
            .changes
            .range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        above.next().map(|(key, _)| &**key)
    }

    /// Changes `key`, or removes it.
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.bytes += value.map_or(0, <[u8]>::len);
        if let Some(before) = self.changes.get_mut(key) {
            self.bytes -= before.as_ref().map_or(0, |before| before.len());
            match (before, value) {
                // Values that change often are mostly numbers of one length. Reuse their memory.
                (Some(before), Some(value)) if before.len() == value.len() => {
                    before.copy_from_slice(value);
                }
                (before, value) => *before = value.map(Box::from),
            }
            return;
        }
        self.bytes += key.len() + CHANGE_BYTES;
        self.changes.insert(key.into(), value.map(Box::from));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let changes = self.changes.iter();
        changes.map(|(key, value)| (&**key, value.as_deref()))
    }

    /// Adds the changes of an older time, unless newer ones are here.
    pub(super) fn add_older(&mut self, older: &Waiting) {
        for (key, value) in older.iter() {
            if self.get(key).is_none() {
                self.set(key, value);
            }
        }
    }

    pub(super) fn into_changes(self) -> Changes {
        self.changes.into_iter()
    }

    pub(super) fn clear(&mut self) {
        self.changes.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_change_of_a_key_counts() {
        let mut waiting = Waiting::default();
        assert_eq!(waiting.get(b"a"), None);
        for value in [Some(&b"one"[..]), Some(b"two"), None, None, Some(b"three")] {
            waiting.set(b"a", value);
            assert_eq!(waiting.get(b"a"), Some(value));
            let len = value.map_or(0, <[u8]>::len);
            assert_eq!(waiting.bytes(), CHANGE_BYTES + 1 + len);
        }
        waiting.set(b"A", None);
        let changes: Vec<_> = waiting.iter().collect();
        assert_eq!(changes, [(&b"A"[..], None), (b"a", Some(&b"three"[..]))]);
        waiting.clear();
        assert_eq!((waiting.get(b"a"), waiting.bytes()), (None, 0));
    }
}
