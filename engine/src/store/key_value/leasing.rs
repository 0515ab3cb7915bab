//! Executes the [operations on leases](super::lease).
//!
//! ```text
//! Grant ─► Held ── Revoke, or a write to its cached keys ──► Revoked
//!           │ Release, deadline                                 │ Release, deadline
//!           ▼                                                   ▼
//!          gone ◄─────── 50 ms after a write, or 10 s ───── WritersTurn, if it was a cache
//! ```
//!
//! A key on a lease simply has the lease's deadline, so it runs out as any other key does.
//!
//! *Cost.* One comparison for each operation of a store without leases. Otherwise each write looks
//! at each cache.

use std::time::Duration;

use super::changes::add_lease;
use super::codec::{KEY_BYTES_MAX, KeyValueError, KeyValueReply};
use super::deadlines::{Deadlines, REMOVED_PER_ADDED};
use super::lease::{KeyRange, LeaseId, LeaseReply, LeaseRequest, TAG, checksum, ticket_key};
use super::lease_table::{Lease, LeaseTable, Phase};
use super::living::{Living, Next};
use super::map::Map;
use crate::execution::state_machine::Context;
use crate::types::Timestamp;

/// The message of [`KeyValueError::LeaseLimit`] names these three.
const KEYS_MAX: usize = 64;
const ALL_KEYS_BYTES_MAX: usize = 4096;
const CACHES_MAX: usize = 256;
const WRITERS_TURN: Duration = Duration::from_secs(10);
/// Other writers may wait, too. `recipes::Store` tries more often than this.
const TURN_AFTER_A_WRITE: Duration = Duration::from_millis(50);
/// A page of a list ends after this many bytes of reply, or of values.
const PAGE_BYTES: usize = 16 << 10;
const PAGE_VALUE_BYTES: usize = 1 << 20;

type Outcome = Result<LeaseReply, KeyValueError>;

#[inline(never)]
pub(super) fn execute<M: Map>(
    map: &mut M,
    deadlines: &mut Deadlines,
    context: &Context,
    request: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let outcome = match postcard::from_bytes(request) {
        Ok(request) => Run {
            map,
            deadlines,
            context,
        }
        .execute(request)?,
        Err(_) => Err(KeyValueError::Malformed),
    };
    encode(outcome, reply);
    Ok(())
}

pub(super) fn query<M: Map>(
    living: &Living<'_, M>,
    question: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let outcome = match postcard::from_bytes(question) {
        Ok(LeaseRequest::Show(id)) => Ok(match living.deadlines.leases.get(id) {
            Some(lease) if living.has_passed(Timestamp(lease.deadline_ns)) => LeaseReply::Ended,
            _ => show(&living.deadlines.leases, id),
        }),
        Ok(LeaseRequest::List { range, after }) => Ok(list(living, &range, after)?),
        Ok(_) => Err(KeyValueError::NotAQuestion),
        Err(_) => Err(KeyValueError::Malformed),
    };
    encode(outcome, reply);
    Ok(())
}

/// Ends up to `count_max` leases whose deadlines have passed.
pub(super) fn expire(leases: &mut LeaseTable, now: Timestamp, count_max: usize) {
    for _ in 0..count_max {
        let due = leases.next().filter(|(deadline, _)| *deadline <= now);
        let Some(lease) = due.and_then(|(_, id)| leases.get(id)) else {
            return;
        };
        end(leases, lease, now);
    }
}

/// Ends all caches whose deadlines have passed, so that no writer waits for one behind other leases.
pub(super) fn expire_caches(leases: &mut LeaseTable, now: Timestamp) {
    if leases.next().is_some_and(|(deadline, _)| deadline <= now) {
        let caches = leases.caches().filter_map(|(id, _)| leases.get(id));
        let due: Vec<Lease> = caches.filter(|cache| cache.deadline_ns <= now.0).collect();
        due.into_iter().for_each(|cache| end(leases, cache, now));
    }
}

/// Whether these keys may be written now. If not, revokes the caches that hold them.
pub(super) fn admit_write(leases: &mut LeaseTable, keys: &[&[u8]], now: Timestamp) -> bool {
    let caches = leases
        .caches()
        .filter(|(_, range)| keys.iter().any(|key| range.contains(key)));
    let caches: Vec<Lease> = caches.filter_map(|(id, _)| leases.get(id)).collect();
    let may_write = caches.iter().all(|cache| cache.phase == Phase::WritersTurn);
    let deadline_ns = (now + TURN_AFTER_A_WRITE).0;
    for cache in caches {
        if !may_write {
            revoke(leases, cache);
        } else if deadline_ns < cache.deadline_ns {
            leases.set(&Lease {
                deadline_ns,
                ..cache
            });
        }
    }
    may_write
}

struct Run<'a, M> {
    map: &'a mut M,
    deadlines: &'a mut Deadlines,
    context: &'a Context,
}

impl<M: Map> Run<'_, M> {
    fn execute(&mut self, request: LeaseRequest<'_>) -> Result<Outcome, M::Failure> {
        use LeaseRequest::{Enqueue, Grant, List, Put, Release, Renew, Revoke, Show};
        let id = match request {
            Grant { ttl_ms, cached } => return Ok(self.grant(ttl_ms, cached)),
            Show(_) | List { .. } => return Ok(Err(KeyValueError::Malformed)),
            Renew(lease)
            | Release(lease)
            | Revoke(lease)
            | Put { lease, .. }
            | Enqueue { lease, .. } => lease,
        };
        let Some(mut lease) = self.lasting(id) else {
            return Ok(Ok(LeaseReply::Ended));
        };
        match request {
            Revoke(_) => {
                self.shorten(&mut lease);
                revoke(&mut self.deadlines.leases, lease);
            }
            _ if lease.holder != self.context.client.0 => return Ok(Err(KeyValueError::NotHolder)),
            Release(_) => self.release(lease)?,
            _ if lease.phase == Phase::Revoked => {}
            Put { key, value, .. } => return self.put(lease, key, value),
            Enqueue { queue, value, .. } => {
                let fence = self.deadlines.leases.next_number(self.context.time);
                let put = self.put(lease, &ticket_key(queue, fence), value)?;
                return Ok(put.map(|_| LeaseReply::Ticket(fence)));
            }
            Renew(_) => self.renew(&mut lease),
            Grant { .. } | Show(_) | List { .. } => unreachable!("these were answered above"),
        }
        Ok(Ok(show(&self.deadlines.leases, id)))
    }

    /// The lease unless it has ended, with the keys that still hang on it.
    fn lasting(&self, id: LeaseId) -> Option<Lease> {
        let mut lease = self.deadlines.leases.get(id)?;
        let deadline = Timestamp(lease.deadline_ns);
        lease
            .keys
            .retain(|key| self.deadlines.of(key) == Some(deadline));
        (lease.phase != Phase::WritersTurn && deadline > self.context.time).then_some(lease)
    }

    fn grant(&mut self, ttl_ms: u32, cached: Option<KeyRange>) -> Outcome {
        let leases = &mut self.deadlines.leases;
        if self.deadlines.is_strict {
            expire(leases, self.context.time, REMOVED_PER_ADDED);
        }
        if let Some(range) = &cached {
            if !range.may_be_cached_for(Duration::from_millis(ttl_ms.into()))
                || leases.caches().count() >= CACHES_MAX
            {
                return Err(KeyValueError::LeaseLimit);
            }
            let overlapping = leases.caches().filter(|(_, other)| {
                other.contains(range.first()) || range.contains(other.first())
            });
            if overlapping
                .filter_map(|(id, _)| leases.get(id))
                .any(|other| other.phase != Phase::Held)
            {
                return Err(KeyValueError::WriterWaits);
            }
        }
        let id = LeaseId(leases.next_number(self.context.time));
        self.renew(&mut Lease {
            id,
            holder: self.context.client.0,
            ttl_ms,
            deadline_ns: 0,
            phase: Phase::Held,
            keys: Vec::new(),
            cached,
        });
        Ok(show(&self.deadlines.leases, id))
    }

    fn renew(&mut self, lease: &mut Lease) {
        // A part of a millisecond sets its deadline apart from those that keys and other leases get in this decree.
        let apart = Duration::from_nanos(1000 + lease.id.0 % 900_000);
        let deadline = self.context.time + Duration::from_millis(lease.ttl_ms.into()) + apart;
        self.set_deadline(lease, lease.deadline_ns.max(deadline.0));
    }

    /// After admins have set the time back, a lease may have far more left than its time to live. Its
    /// holder does not believe in more than that, so twice as much is safe at any time that a request gets.
    fn shorten(&mut self, lease: &mut Lease) {
        let latest = self.context.time + Duration::from_millis(lease.ttl_ms.into()) * 2;
        if self.deadlines.is_strict && lease.deadline_ns > (latest + Duration::from_millis(1)).0 {
            self.set_deadline(lease, latest.0);
        }
    }

    fn set_deadline(&mut self, lease: &mut Lease, deadline_ns: u64) {
        lease.deadline_ns = deadline_ns;
        self.deadlines.leases.set(lease);
        for key in &lease.keys {
            self.deadlines.set(key, Some(Timestamp(lease.deadline_ns)));
        }
    }

    /// No cache holds its keys, because they have a deadline.
    fn release(&mut self, lease: Lease) -> Result<(), M::Failure> {
        for key in &lease.keys {
            self.map.remove(key)?;
            self.deadlines.set(key, None);
        }
        end(&mut self.deadlines.leases, lease, self.context.time);
        Ok(())
    }

    fn put(&mut self, mut lease: Lease, key: &[u8], value: &[u8]) -> Result<Outcome, M::Failure> {
        lease.keys.retain(|other| other != key);
        lease.keys.push(key.to_vec());
        Ok(if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            Err(KeyValueError::KeyLength)
        } else if value.len() >= self.context.reply_bytes_max {
            Err(KeyValueError::ValueLength)
        } else if lease.cached.is_some()
            || lease.keys.len() > KEYS_MAX
            || lease.keys.concat().len() > ALL_KEYS_BYTES_MAX
        {
            Err(KeyValueError::LeaseLimit)
        } else if !admit_write(&mut self.deadlines.leases, &[key], self.context.time) {
            Err(KeyValueError::Cached)
        } else {
            self.map.put(key, value)?;
            self.deadlines.leases.touch(key);
            self.deadlines.set(key, Some(Timestamp(lease.deadline_ns)));
            self.deadlines.leases.set(&lease);
            Ok(show(&self.deadlines.leases, lease.id))
        })
    }
}

fn revoke(leases: &mut LeaseTable, lease: Lease) {
    if lease.phase == Phase::Held {
        add_lease(&mut leases.changed, lease.id);
        leases.set(&Lease {
            phase: Phase::Revoked,
            ..lease
        });
    }
}

fn end(leases: &mut LeaseTable, lease: Lease, now: Timestamp) {
    add_lease(&mut leases.changed, lease.id);
    if lease.phase == Phase::Revoked && lease.cached.is_some() {
        leases.set(&Lease {
            phase: Phase::WritersTurn,
            deadline_ns: (now + WRITERS_TURN).0,
            ..lease
        });
    } else {
        leases.remove(lease.id);
    }
}

fn show(leases: &LeaseTable, lease: LeaseId) -> LeaseReply {
    match leases
        .get(lease)
        .map(|found| (found.phase, found.deadline_ns))
    {
        Some((Phase::Held, deadline_ns)) => LeaseReply::Lasts { lease, deadline_ns },
        Some((Phase::Revoked, _)) => LeaseReply::Revoked,
        Some((Phase::WritersTurn, _)) | None => LeaseReply::Ended,
    }
}

fn list<M: Map>(
    living: &Living<'_, M>,
    range: &KeyRange,
    after: &[u8],
) -> Result<LeaseReply, M::Failure> {
    let (mut keys, mut bytes, mut value_bytes, mut skipped) = (Vec::new(), 0, 0, 0);
    let mut next = if after < range.first() {
        Next::Key(range.first().to_vec())
    } else {
        living.next(after, |key| range.contains(key), &mut skipped)?
    };
    let has_more = loop {
        let key = match next {
            Next::Key(key) => key,
            Next::GaveUp(_) => break true,
            Next::End => break false,
        };
        if bytes > PAGE_BYTES || value_bytes > PAGE_VALUE_BYTES {
            break true;
        }
        next = living.next(&key, |key| range.contains(key), &mut skipped)?;
        if let Some(value) = living.get(&key)? {
            bytes += key.len() + size_of::<u128>();
            value_bytes += value.as_ref().len();
            keys.push((key, checksum(value.as_ref())));
        }
    };
    Ok(LeaseReply::Keys { keys, has_more })
}

fn encode(outcome: Outcome, reply: &mut Vec<u8>) {
    match outcome {
        Ok(outcome) => {
            postcard::to_extend(&(TAG, outcome), reply).expect("memory takes any reply");
        }
        Err(error) => KeyValueReply::Error(error).encode(reply),
    }
}
