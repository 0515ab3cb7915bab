//! Loads the entries of the next keys into the processor's caches.
//!
//! A lookup in a large tree waits for memory at each level. Lookups of many keys, level by level, wait
//! for all of them at once.

use arrayvec::ArrayVec;

use super::codec::{Operation, split_ttl};
use super::map::Map;
use super::pages::Pages;
use super::transaction::{Step, TAG};
use super::tree::AHEAD_MAX;

/// Loads the keys of operations. Of a transaction, it loads only the first group of steps, because
/// later entries would leave the caches before they are used. [`before_step`] loads the other groups.
pub(super) fn look_ahead(pages: &Pages, operations: &[&[u8]]) {
    use Operation::{CompareAndSwap, Delete, Get, Increment, Put};
    let mut keys = ArrayVec::<&[u8], AHEAD_MAX>::new();
    let mut add = |key| {
        keys.push(key);
        if keys.is_full() {
            pages.load(&keys.take());
        }
    };
    for &operation in operations {
        if let [TAG, _, steps @ ..] = operation {
            let mut rest = steps;
            for _ in 0..AHEAD_MAX {
                let Ok((step, after)) = postcard::take_from_bytes::<Step<'_>>(rest) else {
                    break;
                };
                add(step.key);
                rest = after;
            }
        } else if let Ok(
            Get { key }
            | Put { key, .. }
            | Delete { key }
            | Increment { key, .. }
            | CompareAndSwap { key, .. },
        ) = split_ttl(operation).and_then(|(_, plain)| Operation::decode(plain))
        {
            add(key);
        }
    }
    if keys.len() > 1 {
        pages.load(&keys);
    }
}

/// Loads the group of steps that begins at `index`, unless it is the first.
#[inline]
pub(super) fn before_step(map: &impl Map, steps: &[Step<'_>], index: usize) {
    if index > 0 && index.is_multiple_of(AHEAD_MAX) {
        let keys = steps[index..].iter().take(AHEAD_MAX).map(|step| step.key);
        map.load(&keys.collect::<ArrayVec<_, AHEAD_MAX>>());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::convert::Infallible;

    use super::super::changes::Noted;
    use super::super::deadlines::Deadlines;
    use super::super::steps;
    use super::super::tests::CONTEXT;
    use super::super::transaction::{Action, Expiry, begin};
    use super::super::undo::UndoLog;
    use super::*;
    use crate::execution::state_machine::Context;

    /// An empty map that notes for each put whether the last load had its key.
    #[derive(Default)]
    struct Probe {
        loaded: RefCell<Vec<Vec<u8>>>,
        hits: Vec<bool>,
    }

    impl Map for Probe {
        type Value<'a> = &'a [u8];
        type Failure = Infallible;

        fn get(&self, _: &[u8]) -> Result<Option<&[u8]>, Infallible> {
            Ok(None)
        }

        fn load(&self, keys: &[&[u8]]) {
            self.loaded
                .replace(keys.iter().map(|key| key.to_vec()).collect());
        }

        fn count(&self) -> Result<u64, Infallible> {
            Ok(0)
        }

        fn key_after(&self, _: &[u8]) -> Result<Option<Vec<u8>>, Infallible> {
            Ok(None)
        }

        fn put(&mut self, key: &[u8], _: &[u8]) -> Result<(), Infallible> {
            self.hits.push(self.loaded.borrow().contains(&key.to_vec()));
            Ok(())
        }

        fn remove(&mut self, _: &[u8]) -> Result<bool, Infallible> {
            Ok(false)
        }
    }

    #[test]
    fn a_long_transaction_loads_each_later_key_shortly_before_it_writes_it() {
        const STEPS: usize = 1000;
        let mut operation = begin(false);
        for key in (0..STEPS).map(usize::to_be_bytes) {
            Step::new(&key, Action::Put(b"v", Expiry::Never)).encode(&mut operation);
        }
        let context = Context {
            reply_bytes_max: 64 << 10,
            ..CONTEXT
        };
        for mut undo in [None, Some(UndoLog::default())] {
            let mut probe = Probe::default();
            let Ok(()) = steps::execute(
                &mut Noted {
                    map: &mut probe,
                    changed: &mut Default::default(),
                },
                (&mut Deadlines::default(), &mut undo),
                &context,
                &operation,
                &mut Vec::new(),
            );
            assert_eq!(probe.hits[AHEAD_MAX..], [true; STEPS - AHEAD_MAX]);
        }
    }
}
