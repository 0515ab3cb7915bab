//! What a store needs to return to an earlier state: the old values of the keys that changed.

use std::collections::BTreeMap;

use super::map::{self, Map};
use crate::execution::state_machine::Context;

/// The value of each changed key at the savepoint. `None` if the key was absent.
#[derive(Clone, Debug, Default)]
pub(super) struct UndoLog(BTreeMap<Box<[u8]>, Option<Vec<u8>>>);

impl UndoLog {
    pub(super) fn roll_back<M: Map>(self, map: &mut M) -> Result<(), M::Failure> {
        for (key, before) in self.0 {
            match before {
                Some(value) => map.put(&key, &value)?,
                None => drop(map.remove(&key)?),
            }
        }
        Ok(())
    }
}

/// Executes an operation. If there is a savepoint, notes what it changes.
#[inline]
pub(super) fn execute<M: Map>(
    map: &mut M,
    log: &mut Option<UndoLog>,
    context: &Context,
    operation: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    match log {
        None => map::execute(map, context, operation, reply),
        Some(log) => map::execute(&mut Logged { map, log }, context, operation, reply),
    }
}

/// Removes a key in the same way.
pub(super) fn remove<M: Map>(
    map: &mut M,
    log: &mut Option<UndoLog>,
    key: &[u8],
) -> Result<bool, M::Failure> {
    match log {
        None => map.remove(key),
        Some(log) => Logged { map, log }.remove(key),
    }
}

/// A map that logs the old value before the first change of a key.
pub(super) struct Logged<'a, M> {
    pub map: &'a mut M,
    pub log: &'a mut UndoLog,
}

impl<M: Map> Logged<'_, M> {
    fn note(&mut self, key: &[u8]) -> Result<(), M::Failure> {
        if !self.log.0.contains_key(key) {
            let before = self.map.get(key)?.map(|value| value.as_ref().to_vec());
            self.log.0.insert(key.into(), before);
        }
        Ok(())
    }
}

impl<M: Map> Map for Logged<'_, M> {
    type Value<'v>
        = M::Value<'v>
    where
        Self: 'v;
    type Failure = M::Failure;

    fn get(&self, key: &[u8]) -> Result<Option<M::Value<'_>>, M::Failure> {
        self.map.get(key)
    }

    fn load(&self, keys: &[&[u8]]) {
        self.map.load(keys);
    }

    fn count(&self) -> Result<u64, M::Failure> {
        self.map.count()
    }

    fn key_after(&self, key: &[u8]) -> Result<Option<Vec<u8>>, M::Failure> {
        self.map.key_after(key)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), M::Failure> {
        self.note(key)?;
        self.map.put(key, value)
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, M::Failure> {
        self.note(key)?;
        self.map.remove(key)
    }
}
