//! The leases and watches of a store. They are entries of one sorted map, so snapshots and savepoints share its pages.
//!
//! | key | value |
//! |---|---|
//! | `c` id | the range of a lease for a cache |
//! | `d` deadline, id | nothing |
//! | `l` id | the [`Lease`] |
//! | `n` | the newest id or fencing number |
//! | `w` key | the number of the key's watch, and the number of its newest use. A write removes it |
//! | `x` the number of that use | the key |

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::lease::{KeyRange, LeaseId};
use super::pages::Pages;
use crate::execution::changes::ChangedKeys;
use crate::types::Timestamp;

const CACHE: u8 = b'c';
const DEADLINE: u8 = b'd';
const LEASE: u8 = b'l';
const NUMBER: u8 = b'n';
const WATCH: u8 = b'w';
const WATCH_USE: u8 = b'x';

const WATCHES_MAX: usize = 1 << 15;
const WATCH_US: u64 = 3_600_000_000;
/// The most watches that one decree forgets for their age.
const FORGOTTEN_MAX: usize = 1000;

#[derive(Clone, Debug, Default)]
pub(super) struct LeaseTable {
    pub entries: Pages,
    pub changed: ChangedKeys,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Lease {
    pub id: LeaseId,
    pub holder: [u8; 16],
    pub ttl_ms: u32,
    pub deadline_ns: u64,
    pub phase: Phase,
    /// Those that still have the lease's deadline hang on it.
    pub keys: Vec<Vec<u8>>,
    pub cached: Option<KeyRange>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Held,
    Revoked,
    /// A revoked cache has ended. No new one gets its keys until a writer has had its turn.
    WritersTurn,
}

impl LeaseTable {
    /// Whether there is no lease and no watch. The newest number stays for ever.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries.len() <= 1
    }

    pub fn get(&self, id: LeaseId) -> Option<Lease> {
        self.read(LEASE, id.0)
    }

    /// Adds or replaces a lease.
    pub fn set(&mut self, lease: &Lease) {
        self.remove(lease.id);
        self.entries.put(&deadline_key(lease), &[]);
        self.write(LEASE, lease.id.0, lease);
        if let Some(range) = &lease.cached {
            self.write(CACHE, lease.id.0, range);
        }
    }

    pub fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.get(id) {
            for key in [
                &key(CACHE, id.0)[..],
                &key(LEASE, id.0),
                &deadline_key(&lease),
            ] {
                self.entries.remove(key);
            }
        }
    }

    /// The earliest deadline, and its lease.
    pub fn next(&self) -> Option<(Timestamp, LeaseId)> {
        let (deadline, id) = self.keys(DEADLINE).next()?.split_at_checked(8)?;
        Some((Timestamp(number(deadline)?), LeaseId(number(id)?)))
    }

    pub fn caches(&self) -> impl Iterator<Item = (LeaseId, KeyRange)> {
        self.keys(CACHE)
            .filter_map(number)
            .filter_map(|id| Some((LeaseId(id), self.read(CACHE, id)?)))
    }

    /// Above all earlier ones. It is at least the time in microseconds, so it also rises in a
    /// cluster that was restored from an old backup.
    pub fn next_number(&mut self, now: Timestamp) -> u64 {
        let number = self
            .read(NUMBER, 0)
            .map_or(1, |newest: u64| newest + 1)
            .max(now.0 / 1000);
        self.write(NUMBER, 0, &number);
        number
    }

    /// Notes that somebody waits for a change of this key. All who do share one number.
    pub fn watch(&mut self, watched: &[u8], now: Timestamp) {
        let used = self.next_number(now);
        let watch = self.watch_of(watched).unwrap_or(used);
        self.touch(watched);
        let numbers = [watch, used].map(u64::to_be_bytes);
        self.entries
            .put(&[&[WATCH], watched].concat(), numbers.as_flattened());
        self.entries.put(&key(WATCH_USE, used), watched);
        if self.entries.len() - self.entries.count_low(|key| key < [WATCH_USE].as_slice())
            > WATCHES_MAX
        {
            self.forget_watch_before(u64::MAX);
        }
    }

    pub fn watch_of(&self, watched: &[u8]) -> Option<u64> {
        number(self.entries.get(&[&[WATCH], watched].concat())?.get(..8)?)
    }

    /// The key has changed, so its watch ends.
    #[inline]
    pub fn touch(&mut self, watched: &[u8]) {
        if self.has_watches() {
            let entry = [&[WATCH], watched].concat();
            if let Some(used) = self
                .entries
                .get(&entry)
                .and_then(|both| number(both.get(8..)?))
            {
                self.entries.remove(&entry);
                self.entries.remove(&key(WATCH_USE, used));
            }
        }
    }

    #[inline]
    pub fn has_watches(&self) -> bool {
        !self.is_empty() && self.entries.key_after(&[WATCH]).is_some()
    }

    pub fn forget_old_watches(&mut self, now: Timestamp) {
        let before = (now.0 / 1000).saturating_sub(WATCH_US);
        for _ in 0..FORGOTTEN_MAX {
            if self.forget_watch_before(before).is_none() {
                return;
            }
        }
    }

    fn forget_watch_before(&mut self, before: u64) -> Option<()> {
        let used = number(self.keys(WATCH_USE).next()?).filter(|used| *used < before)?;
        let watched = self.entries.get(&key(WATCH_USE, used))?.to_vec();
        self.touch(&watched);
        Some(())
    }

    /// Ascending, without their first byte.
    fn keys(&self, kind: u8) -> impl Iterator<Item = &[u8]> {
        std::iter::successors(self.entries.key_after(&[kind]), |key| {
            self.entries.key_after(key)
        })
        .map_while(move |key| key.strip_prefix(&[kind]))
    }

    fn read<T: DeserializeOwned>(&self, kind: u8, number: u64) -> Option<T> {
        postcard::from_bytes(self.entries.get(&key(kind, number))?).ok()
    }

    fn write(&mut self, kind: u8, number: u64, value: &impl Serialize) {
        let value = postcard::to_vec(value).expect("memory takes any lease");
        self.entries.put(&key(kind, number), &value);
    }
}

fn key(kind: u8, number: u64) -> [u8; 9] {
    let mut key = [kind; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

fn deadline_key(lease: &Lease) -> Vec<u8> {
    [
        &key(DEADLINE, lease.deadline_ns)[..],
        &lease.id.0.to_be_bytes(),
    ]
    .concat()
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}
