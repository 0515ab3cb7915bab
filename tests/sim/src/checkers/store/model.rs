//! The key-value store as its manual describes it, in the plainest way. A key or lease vanishes when
//! the first decree at or after its deadline begins, however many there are.

use std::collections::BTreeMap;
use std::ops::Bound;

use twostep_engine::store::key_value::lease::{LeaseId, LeaseReply, checksum};
use twostep_engine::store::key_value::transaction::StepReply;
use twostep_engine::store::key_value::{KeyValueError, KeyValueReply, Operation};
use twostep_engine::types::ClientId;

use crate::reached::Reached;
use crate::workload::store::{Key, LeaseAction, SCANNED, StoreCall, StoreStep, VALUE};

const NS_PER_MS: u64 = 1_000_000;
/// After a revoked cache, no new one gets its key for this long, or for the second time after a write.
const WRITERS_TURN_NS: (u64, u64) = (10_000 * NS_PER_MS, 50 * NS_PER_MS);
const LEASE_KEYS_MAX: usize = 64;

/// All times are nanoseconds of the agreed time. Replies are in the words of [`super::words`].
#[derive(Debug, Default)]
pub struct Model {
    now: u64,
    keys: BTreeMap<Vec<u8>, Entry>,
    leases: BTreeMap<u64, Lease>,
    newest_lease: u64,
    pub reached: Reached,
}

#[derive(Debug, Default)]
struct Entry {
    value: Vec<u8>,
    deadline: Option<u64>,
    lease: Option<u64>,
}

#[derive(Debug)]
struct Lease {
    holder: ClientId,
    ttl_ms: u32,
    deadline: u64,
    cached: Option<Key>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Held,
    Revoked,
    WritersTurn,
}

impl Model {
    pub fn begin(&mut self, now: u64) {
        self.now = now;
        let before = self.keys.len();
        self.keys
            .retain(|_, entry| entry.deadline.is_none_or(|deadline| deadline > now));
        let gone = (before - self.keys.len()) as u64;
        self.reached.note_times("key ran out", gone);
        self.reached
            .note_times("over 1000 keys ran out at once", u64::from(gone > 1000));
        let due = self
            .leases
            .iter()
            .filter(|(_, lease)| lease.deadline <= now);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.reached.note("lease ran out");
            self.end(id);
        }
    }

    /// An operation on a counter or the value beside it. Only its key matters here.
    pub fn execute_other(&mut self, operation: &[u8]) {
        if let Ok(Operation::Put { key, .. } | Operation::Increment { key, .. }) =
            Operation::decode(operation)
        {
            self.keys.entry(key.to_vec()).or_default();
        }
    }

    pub fn execute(&mut self, client: ClientId, call: &StoreCall) -> String {
        let written: Vec<Key> = match call {
            StoreCall::Put(key, _)
            | StoreCall::Create(key, _)
            | StoreCall::Delete(key)
            | StoreCall::Increment(key) => vec![*key],
            StoreCall::Steps(steps) => steps
                .iter()
                .filter(|(_, step)| writes(*step))
                .map(|(key, _)| *key)
                .collect(),
            _ => Vec::new(),
        };
        if !self.admit(&written) {
            return refusal(KeyValueError::Cached);
        }
        let reply = match call {
            StoreCall::Create(key, _) if self.value(*key).is_some() => {
                KeyValueReply::Mismatch(self.value(*key))
            }
            &StoreCall::Create(key, ttl_ms) => self.put(key, Some(ttl_ms)),
            &StoreCall::Put(key, ttl_ms) => self.put(key, ttl_ms),
            StoreCall::Delete(key) => self
                .keys
                .remove(&key[..])
                .map_or(KeyValueReply::Absent, |_| KeyValueReply::Done),
            StoreCall::Increment(key) => KeyValueReply::Number(self.increment(*key)),
            StoreCall::Steps(steps) => {
                let replies = steps.iter().map(|(key, step)| self.step(*key, *step));
                return replies.collect::<Vec<_>>().join(" ");
            }
            &StoreCall::Grant(ttl_ms, cached) => return self.grant(client, ttl_ms, cached),
            StoreCall::Lease(id, action) => return self.act(client, id.0, *action),
            StoreCall::Get(key) => self
                .value(*key)
                .map_or(KeyValueReply::Absent, KeyValueReply::Value),
            StoreCall::Show(id) => return self.show(id.0),
            StoreCall::List(first) => {
                let listed = self.keys.range(vec![*first]..vec![first + 1]);
                let keys = listed
                    .map(|(key, entry)| (key.clone(), checksum(&entry.value)))
                    .collect();
                return format!(
                    "{:?}",
                    LeaseReply::Keys {
                        keys,
                        has_more: false
                    }
                );
            }
        };
        format!("{reply:?}")
    }

    fn value(&self, key: Key) -> Option<&[u8]> {
        self.keys.get(&key[..]).map(|entry| &entry.value[..])
    }

    fn after(&self, ttl_ms: u32) -> u64 {
        self.now + u64::from(ttl_ms) * NS_PER_MS
    }

    fn put(&mut self, key: Key, ttl_ms: Option<u32>) -> KeyValueReply<'static> {
        self.set(key, ttl_ms.map(|ttl_ms| self.after(ttl_ms)), None);
        KeyValueReply::Done
    }

    fn set(&mut self, key: Key, deadline: Option<u64>, lease: Option<u64>) {
        let value = VALUE.to_vec();
        self.keys.insert(
            key.to_vec(),
            Entry {
                value,
                deadline,
                lease,
            },
        );
    }

    fn increment(&mut self, key: Key) -> i64 {
        let entry = self.keys.entry(key.to_vec()).or_default();
        let sum = String::from_utf8_lossy(&entry.value).parse().unwrap_or(0) + 1;
        entry.value = sum.to_string().into_bytes();
        sum
    }

    fn step(&mut self, key: Key, step: StoreStep) -> String {
        let number = |number: u64| StepReply::Number(number.try_into().expect("a small number"));
        let reply = match step {
            StoreStep::Look => StepReply::Value(self.value(key)),
            StoreStep::Put(ttl_ms) => {
                self.put(key, Some(ttl_ms));
                StepReply::Done
            }
            StoreStep::Increment => StepReply::Number(self.increment(key)),
            StoreStep::Expire(ttl_ms) => {
                let deadline = Some(self.after(ttl_ms));
                self.keys
                    .get_mut(&key[..])
                    .map_or(StepReply::Skipped, |entry| {
                        (entry.deadline, entry.lease) = (deadline, None);
                        StepReply::Done
                    })
            }
            StoreStep::TimeToLive => match self.keys.get(&key[..]).map(|entry| entry.deadline) {
                None => StepReply::Number(-2),
                Some(None) => StepReply::Number(-1),
                Some(Some(deadline)) => number((deadline - self.now).div_ceil(NS_PER_MS)),
            },
            StoreStep::Count => number(self.keys.len() as u64),
            StoreStep::Scan => {
                let above = self
                    .keys
                    .range((Bound::Excluded(key.to_vec()), Bound::Unbounded));
                StepReply::Keys(
                    above
                        .take(SCANNED.into())
                        .map(|(key, _)| key.clone())
                        .collect(),
                )
            }
        };
        format!("{reply:?}")
    }

    /// Whether these keys may be written. If not, their caches are revoked.
    fn admit(&mut self, keys: &[Key]) -> bool {
        let holds = |lease: &&mut Lease| lease.cached.is_some_and(|key| keys.contains(&key));
        let caches: Vec<&mut Lease> = self.leases.values_mut().filter(holds).collect();
        let may_write = caches.iter().all(|cache| cache.phase == Phase::WritersTurn);
        for cache in caches {
            if may_write {
                cache.deadline = cache.deadline.min(self.now + WRITERS_TURN_NS.1);
            } else if cache.phase == Phase::Held {
                self.reached.note("write revoked a cache");
                cache.phase = Phase::Revoked;
            }
        }
        may_write
    }

    fn grant(&mut self, holder: ClientId, ttl_ms: u32, cached: Option<Key>) -> String {
        let hinders = |other: &Lease| other.cached == cached && other.phase != Phase::Held;
        if cached.is_some() && self.leases.values().any(hinders) {
            return refusal(KeyValueError::WriterWaits);
        }
        let id = (self.newest_lease + 1).max(self.now / 1000);
        self.newest_lease = id;
        let (deadline, phase) = (0, Phase::Held);
        self.leases.insert(
            id,
            Lease {
                holder,
                ttl_ms,
                deadline,
                cached,
                phase,
            },
        );
        self.act(holder, id, LeaseAction::Renew)
    }

    fn act(&mut self, client: ClientId, id: u64, action: LeaseAction) -> String {
        let lease = self.leases.get_mut(&id);
        let Some(lease) = lease.filter(|lease| lease.phase != Phase::WritersTurn) else {
            return self.show(id);
        };
        match action {
            LeaseAction::Revoke => lease.phase = Phase::Revoked,
            _ if lease.holder != client => return refusal(KeyValueError::NotHolder),
            LeaseAction::Release => {
                self.keys.retain(|_, entry| entry.lease != Some(id));
                self.end(id);
            }
            _ if lease.phase == Phase::Revoked => {}
            LeaseAction::Renew => {
                // The store adds a part of a millisecond that follows from the id.
                let ttl = u64::from(lease.ttl_ms) * NS_PER_MS + 1000 + id % 900_000;
                lease.deadline = self.now + ttl;
                for entry in self
                    .keys
                    .values_mut()
                    .filter(|entry| entry.lease == Some(id))
                {
                    entry.deadline = Some(lease.deadline);
                }
            }
            LeaseAction::Put(key) => {
                let is_other = |(other, entry): &(&Vec<u8>, &Entry)| {
                    entry.lease == Some(id) && other[..] != key
                };
                if lease.cached.is_some()
                    || self.keys.iter().filter(is_other).count() == LEASE_KEYS_MAX
                {
                    return refusal(KeyValueError::LeaseLimit);
                }
                let deadline = lease.deadline;
                if !self.admit(&[key]) {
                    return refusal(KeyValueError::Cached);
                }
                self.reached.note("key on a lease");
                self.set(key, Some(deadline), Some(id));
            }
        }
        self.show(id)
    }

    fn end(&mut self, id: u64) {
        match self.leases.get_mut(&id) {
            Some(lease) if lease.phase == Phase::Revoked && lease.cached.is_some() => {
                (lease.phase, lease.deadline) = (Phase::WritersTurn, self.now + WRITERS_TURN_NS.0);
            }
            _ => drop(self.leases.remove(&id)),
        }
    }

    fn show(&self, id: u64) -> String {
        let reply = match self
            .leases
            .get(&id)
            .map(|lease| (lease.phase, lease.deadline))
        {
            Some((Phase::Held, deadline_ns)) => LeaseReply::Lasts {
                lease: LeaseId(id),
                deadline_ns,
            },
            Some((Phase::Revoked, _)) => LeaseReply::Revoked,
            Some((Phase::WritersTurn, _)) | None => LeaseReply::Ended,
        };
        format!("{reply:?}")
    }
}

fn writes(step: StoreStep) -> bool {
    matches!(
        step,
        StoreStep::Put(_) | StoreStep::Increment | StoreStep::Expire(_)
    )
}

fn refusal(error: KeyValueError) -> String {
    format!("{:?}", KeyValueReply::Error(error))
}
