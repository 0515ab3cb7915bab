//! Which keys a decree has changed, and when the ranges that clients wait for changed last. This is no
//! replicated state: it only says when a read is worth its cost.
//!
//! *Cost.* A copy of each written key. While somebody waits, also one or two look-ups for it.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::state_machine::StateMachine;
use crate::types::Time;

/// The executor cuts longer keys, so a change may also wake a client that waits for a similar key. Bytes.
const KEY_BYTES_MAX: usize = u8::MAX as usize;
/// A decree that changes more counts as a change of everything. Bytes.
const CHANGED_BYTES_MAX: usize = 4 << 20;
const RANGES_MAX: usize = 16_384;
/// If there is no room, ranges that nobody has asked about for this long make some.
const UNUSED_AFTER: Duration = Duration::from_secs(4);

/// What a client waits for. The state machine says what its keys are. The default is any change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    prefix: Vec<u8>,
    is_exact: bool,
}

impl Keys {
    pub fn new(kind: u8, prefix: &[u8], is_exact: bool) -> Keys {
        let prefix = [&[kind], cut(prefix)].concat();
        Keys { prefix, is_exact }
    }
}

fn cut(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX - 1)]
}

/// `length u8 | kind u8 | key` for each change. The default is that anything may have changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangedKeys {
    bytes: Vec<u8>,
    is_complete: bool,
}

impl ChangedKeys {
    #[cfg(feature = "store")]
    #[inline]
    pub fn add(&mut self, kind: u8, key: &[u8]) {
        self.is_complete &= self.bytes.len() < CHANGED_BYTES_MAX;
        if self.is_complete {
            let key = cut(key);
            self.bytes.extend([key.len().to_le_bytes()[0] + 1, kind]);
            self.bytes.extend_from_slice(key);
        }
    }

    #[cfg(feature = "store")]
    pub fn add_all(&mut self) {
        self.is_complete = false;
    }

    /// See [`StateMachine::take_changed_keys`].
    #[cfg(feature = "store")]
    pub fn take(&mut self, keys: &mut Vec<u8>) -> bool {
        keys.append(&mut self.bytes);
        std::mem::replace(&mut self.is_complete, true)
    }

    pub fn add_those_of(&mut self, machine: &mut impl StateMachine) {
        self.is_complete &= machine.take_changed_keys(&mut self.bytes);
        if self.bytes.len() > CHANGED_BYTES_MAX {
            *self = ChangedKeys::default();
        }
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.is_complete = true;
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let length = *rest.split_off_first()?;
            rest.split_off(..length.into())
        })
    }
}

/// The ranges that clients have lately asked about.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    by_prefix: BTreeMap<Vec<u8>, Range>,
    /// The newest decree that may have changed anything.
    all_changed: u64,
    /// It rises whenever some range has changed.
    pub changes: u64,
    swept_at: Time,
}

#[derive(Debug)]
struct Range {
    /// No later decree has changed a key with this prefix, or the prefix as a key.
    changed: u64,
    exactly_changed: u64,
    asked_at: Time,
}

impl Ranges {
    /// Watches these keys in the decrees after `executed`. Returns false if there is no room.
    pub fn add(&mut self, keys: &Keys, executed: u64, now: Time) -> bool {
        if let Some(range) = self.by_prefix.get_mut(&keys.prefix) {
            range.asked_at = now;
            return true;
        }
        let range = Range {
            changed: executed,
            exactly_changed: executed,
            asked_at: now,
        };
        if self.by_prefix.len() == RANGES_MAX && now.since(self.swept_at) > UNUSED_AFTER / 4 {
            self.keep_asked_within(UNUSED_AFTER, now);
        }
        let fits = self.by_prefix.len() < RANGES_MAX && keys.prefix.len() <= KEY_BYTES_MAX;
        self.by_prefix
            .extend(fits.then(|| (keys.prefix.clone(), range)));
        fits
    }

    /// False only if no decree after `since` has changed them.
    pub fn may_have_changed(&self, keys: &Keys, since: u64) -> bool {
        let changed = |range: &Range| match keys.is_exact {
            true => range.exactly_changed,
            false => range.changed,
        };
        let range = self.by_prefix.get(&keys.prefix);
        range.is_none_or(|range| changed(range).max(self.all_changed) > since)
    }

    /// Returns whether any ranges are left.
    pub fn keep_asked_within(&mut self, time: Duration, now: Time) -> bool {
        // Whoever still waits for one of them is woken.
        (self.swept_at, self.changes) = (now, self.changes + 1);
        self.by_prefix
            .retain(|_, range| now.since(range.asked_at) < time);
        !self.by_prefix.is_empty()
    }

    pub fn on_decree(&mut self, decree: u64, changed: &ChangedKeys) {
        if !changed.is_complete {
            (self.all_changed, self.changes) = (decree, self.changes + 1);
        } else if !self.by_prefix.is_empty() {
            changed.iter().for_each(|key| self.on_change(decree, key));
        }
    }

    fn on_change(&mut self, decree: u64, key: &[u8]) {
        let mut upper = Included(key);
        // All further prefixes of the key also begin the entry before it.
        while let Some((prefix, range)) = self
            .by_prefix
            .range_mut::<[u8], _>((Unbounded, upper))
            .next_back()
        {
            let shared = prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
            if shared < prefix.len() {
                upper = Included(&key[..shared]);
                continue;
            }
            (range.changed, self.changes) = (decree, self.changes + 1);
            if shared == key.len() {
                range.exactly_changed = decree;
            }
            let Some(shorter) = shared.checked_sub(1) else {
                return;
            };
            upper = Included(&key[..shorter]);
        }
    }
}

#[cfg(all(test, feature = "store"))]
mod tests {
    use super::*;

    fn changed(keys: &[&[u8]]) -> ChangedKeys {
        let mut changed = ChangedKeys::default();
        changed.clear();
        keys.iter().for_each(|key| changed.add(0, key));
        changed
    }

    #[test]
    fn a_key_changes_just_the_ranges_that_hold_it() {
        let words = ["", "a", "aa", "ab", "aba", "abb", "b", "ba", "bab"].map(str::as_bytes);
        for (chosen, key) in (0..1 << words.len()).flat_map(|chosen| words.map(|key| (chosen, key)))
        {
            let watched = words
                .iter()
                .zip(0..)
                .filter(|(_, bit)| chosen >> bit & 1 == 1);
            let mut ranges = Ranges::default();
            for (prefix, _) in watched.clone() {
                assert!(ranges.add(&Keys::new(0, prefix, false), 4, Time(0)));
            }
            ranges.on_decree(5, &changed(&[key]));
            for (prefix, _) in watched {
                let since = |decree, is_exact| {
                    ranges.may_have_changed(&Keys::new(0, prefix, is_exact), decree)
                };
                assert_eq!(since(4, false), key.starts_with(prefix));
                assert_eq!(since(4, true), key == *prefix);
                assert!(since(3, true) && !since(5, false));
            }
        }
    }

    #[test]
    fn long_keys_and_unknown_changes_are_not_missed() {
        let (mut ranges, long) = (Ranges::default(), [7; 1000]);
        let keys = Keys::new(0, &long, true);
        ranges.add(&keys, 1, Time(0));
        ranges.on_decree(2, &changed(&[&long]));
        assert!(ranges.may_have_changed(&keys, 1));
        ranges.on_decree(3, &changed(&vec![&long[..250]; 20_000]));
        assert!(ranges.may_have_changed(&keys, 2));
        assert!(
            !ranges.keep_asked_within(Duration::ZERO, Time(1)) && ranges.may_have_changed(&keys, 3)
        );
    }
}
