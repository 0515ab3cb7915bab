//! What the store tells clients that wait for a change: the keys that it wrote or removed, and the leases
//! that were revoked or have ended.

use super::lease::{KeyRange, LeaseId};
use super::map::Map;
use crate::execution::changes::{ChangedKeys, Keys};

const KEY: u8 = 0;
const LEASE: u8 = 1;

pub fn keys_of(range: &KeyRange) -> Keys {
    Keys::new(KEY, range.first(), matches!(range, KeyRange::Key(_)))
}

pub(crate) fn keys_of_lease(lease: LeaseId) -> Keys {
    Keys::new(LEASE, &lease.0.to_le_bytes(), true)
}

pub(super) fn add_lease(changed: &mut ChangedKeys, lease: LeaseId) {
    changed.add(LEASE, &lease.0.to_le_bytes());
}

/// A map that notes the keys that change.
pub(super) struct Noted<'a, M> {
    pub map: &'a mut M,
    pub changed: &'a mut ChangedKeys,
}

impl<M: Map> Map for Noted<'_, M> {
    type Value<'v>
        = M::Value<'v>
    where
        Self: 'v;
    type Failure = M::Failure;

    #[inline]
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

    #[inline]
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), M::Failure> {
        self.changed.add(KEY, key);
        self.map.put(key, value)
    }

    fn remove(&mut self, key: &[u8]) -> Result<bool, M::Failure> {
        self.changed.add(KEY, key);
        self.map.remove(key)
    }
}
