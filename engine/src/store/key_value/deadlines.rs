//! Keys with a time to live.
//!
//! | event | the key |
//! |---|---|
//! | a put or swap with a time to live sets it | runs out that long after the agreed time of its decree |
//! | another put or swap sets it | lives until it is deleted |
//! | an increment changes it | keeps its deadline |
//! | a decree begins after its deadline | does not exist any more ([`super::living`]), and is removed soon |
//!
//! A decree begins by removing up to [`EXPIRED_MAX`] keys, the earliest first. The store asks for a
//! decree when the next key runs out, so the rest follows. From protocol version 2 on, an operation
//! also removes [`REMOVED_PER_ADDED`] such keys for each deadline that it adds. So the store never holds
//! more keys with a deadline than once existed at the same time, however fast they come.
//!
//! *Cost.* Nothing for stores without such keys. The deadlines are in memory, also those of the store on
//! disk: about 150 bytes for each, and up to three times a long key.

use std::io;
use twostep_protocol::__private::Rule;

use super::codec::{KeyValueReply, Operation, split_ttl};
use super::image::{Entries, TimedEntry};
use super::lease_table::LeaseTable;
use super::map::Map;
use super::pages::{PageEntries, Pages};
use super::undo::{self, UndoLog};
use crate::execution::state_machine::Context;
use crate::types::Timestamp;

pub(super) const EXPIRED_MAX: usize = 1000;
pub(super) const REMOVED_PER_ADDED: usize = 2;

/// The length of a deadline in front of a key. Bytes.
const DEADLINE_BYTES: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// The keys are `deadline u64, big endian | key`, the values are empty.
    by_time: Pages,
    /// By key: its entry in `by_time`.
    by_key: Pages,
    pub leases: LeaseTable,
    /// The time of the newest decree. None if none has begun since the last snapshot was restored.
    pub now: Option<Timestamp>,
    /// These four at the savepoint.
    saved: Option<(Pages, Pages, LeaseTable, Option<Timestamp>)>,
    /// Whether the rules of protocol version 2 hold.
    pub is_strict: bool,
}

impl Deadlines {
    pub(super) fn enter_version(&mut self, version: u32) {
        self.is_strict = Rule::StrictExpiry.holds_in(version);
    }

    /// No deadlines, and the same rules.
    pub(super) fn emptied(&self) -> Deadlines {
        Deadlines {
            is_strict: self.is_strict,
            ..Deadlines::default()
        }
    }

    /// The time at which ordered questions are judged.
    pub(super) fn ordered_now(&self) -> Option<Timestamp> {
        self.now.filter(|_| self.is_strict)
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The number of keys whose deadlines have passed.
    pub(super) fn count(&self, has_passed: impl Fn(Timestamp) -> bool) -> u64 {
        self.by_time.count_low(|entry| has_passed(deadline(entry))) as u64
    }

    /// Whether a stored key has run out.
    #[inline]
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        let first = self.by_time.first_key();
        first.is_some_and(|entry| deadline(entry) <= now)
    }

    pub(super) fn next(&self) -> Option<Timestamp> {
        let of_key = self.by_time.first_key().map(deadline);
        if self.leases.is_empty() {
            return of_key;
        }
        of_key
            .into_iter()
            .chain(self.leases.next().map(|(at, _)| at))
            .min()
    }

    pub(super) fn of(&self, key: &[u8]) -> Option<Timestamp> {
        self.by_key.get(key).map(deadline)
    }

    /// Sets the deadline of a key, or removes it.
    pub(super) fn set(&mut self, key: &[u8], at: Option<Timestamp>) {
        if let Some(before) = self.by_key.get(key) {
            self.by_time.remove(before);
            self.by_key.remove(key);
        }
        if let Some(at) = at {
            self.insert(&[&at.0.to_be_bytes(), key].concat());
        }
    }

    /// Takes an entry of an image.
    pub(super) fn restore(&mut self, entry: TimedEntry<'_>) {
        match entry {
            TimedEntry::Deadline(entry) => self.insert(entry),
            TimedEntry::Lease(key, value) => self.leases.entries.put(key, value),
        }
    }

    fn insert(&mut self, entry: &[u8]) {
        self.by_time.put(entry, &[]);
        self.by_key.put(&entry[DEADLINE_BYTES..], entry);
    }

    /// Removes the first deadline that has passed, and returns its key.
    fn take_due(&mut self, now: Timestamp) -> Option<Vec<u8>> {
        let entry = self.by_time.first_key()?;
        let key = (deadline(entry) <= now).then(|| entry[DEADLINE_BYTES..].to_vec())?;
        self.set(&key, None);
        Some(key)
    }

    /// Adds all deadlines and leases, as they are now, behind the entries of a store. Also returns their numbers.
    pub(super) fn behind<E>(&self, (keys, entries): (u64, E)) -> ([u64; 3], WithDeadlines<E>) {
        let (count, deadlines) = self.by_time.entries();
        let (of_leases, leases) = self.leases.entries.entries();
        (
            [keys, count, of_leases],
            WithDeadlines {
                entries,
                deadlines,
                leases,
            },
        )
    }

    pub(super) fn savepoint(&mut self) {
        self.saved = Some((
            self.by_time.clone(),
            self.by_key.clone(),
            self.leases.clone(),
            self.now,
        ));
    }

    pub(super) fn roll_back(&mut self) {
        if let Some(saved) = self.saved.take() {
            (self.by_time, self.by_key, self.leases, self.now) = saved;
        }
    }

    pub(super) fn release(&mut self) {
        self.saved = None;
    }
}

fn deadline(entry: &[u8]) -> Timestamp {
    let at = entry
        .first_chunk()
        .expect("a deadline stands before each key");
    Timestamp(u64::from_be_bytes(*at))
}

/// The entries of a store, and behind them its deadlines.
pub(super) struct WithDeadlines<E> {
    entries: E,
    deadlines: PageEntries,
    leases: PageEntries,
}

impl<E: Entries> Entries for WithDeadlines<E> {
    fn next(&mut self, mut sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool> {
        Ok(self.entries.next(&mut sink)?
            || self.deadlines.next(&mut sink)?
            || self.leases.next(sink)?)
    }
}

/// Executes an operation, with or without a time to live.
#[inline]
pub(super) fn execute<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    context: &Context,
    operation: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let (ttl, operation) = match split_ttl(operation) {
        Ok(decoded) => decoded,
        Err(error) => {
            KeyValueReply::Error(error).encode(reply);
            return Ok(());
        }
    };
    undo::execute(map, log, context, operation, reply)?;
    let concerned = ttl.is_some() || deadlines.by_key.len() > 0;
    if concerned
        && KeyValueReply::decode(reply) == Ok(KeyValueReply::Done)
        && let Ok(
            Operation::Put { key, .. }
            | Operation::CompareAndSwap { key, .. }
            | Operation::Delete { key },
        ) = Operation::decode(operation)
    {
        deadlines.set(key, ttl.map(|ttl| context.time + ttl));
    }
    if deadlines.leases.has_watches()
        && let Ok(KeyValueReply::Done | KeyValueReply::Number(_)) = KeyValueReply::decode(reply)
        && let Ok(
            Operation::Put { key, .. }
            | Operation::CompareAndSwap { key, .. }
            | Operation::Increment { key, .. }
            | Operation::Delete { key },
        ) = Operation::decode(operation)
    {
        deadlines.leases.touch(key);
    }
    Ok(())
}

/// Removes up to `count_max` keys that have run out.
pub(super) fn expire<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    now: Timestamp,
    count_max: usize,
) -> Result<(), M::Failure> {
    for _ in 0..count_max {
        let Some(key) = deadlines.take_due(now) else {
            return Ok(());
        };
        undo::remove(map, log, &key)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::execution::state_machine::StateMachine;
    use crate::store::key_value::KeyValue;
    use crate::store::key_value::tests::{CONTEXT, run};

    fn at(ms: u64) -> Timestamp {
        Timestamp::NONE + Duration::from_millis(ms)
    }

    fn put_for(store: &mut KeyValue, key: &[u8], ms: u64) -> Vec<u8> {
        let (mut operation, mut reply) = (Vec::new(), Vec::new());
        let put = Operation::Put { key, value: b"1" };
        put.encode_for(Duration::from_millis(ms), &mut operation);
        store.execute(&CONTEXT, &operation, &mut reply);
        reply
    }

    #[test]
    fn a_key_runs_out_unless_it_is_set_again() {
        let mut store = KeyValue::new();
        for key in [b"set", b"add", b"del", b"two"] {
            put_for(&mut store, key, 10);
        }
        run(
            &mut store,
            &Operation::Put {
                key: b"set",
                value: b"2",
            },
        );
        let (key, by, padding) = (b"add", 1, &b""[..]);
        run(&mut store, &Operation::Increment { key, by, padding });
        run(&mut store, &Operation::Delete { key: b"del" });
        put_for(&mut store, b"two", 20);
        assert_eq!(store.wake_at(), Some(at(10)));
        store.begin(at(9));
        assert_eq!(store.len(), 3);
        store.begin(at(10));
        assert_eq!((store.get(b"add"), store.len()), (None, 2));
        assert_eq!(store.wake_at(), Some(at(20)));
        store.begin(at(21));
        assert_eq!((store.get(b"set"), store.len()), (Some(&b"2"[..]), 1));
        assert_eq!(store.wake_at(), None);
    }

    #[test]
    fn one_decree_removes_a_bounded_number_of_keys() {
        let mut store = KeyValue::new();
        for key in 0..=EXPIRED_MAX as u64 {
            put_for(&mut store, &key.to_be_bytes(), 10);
        }
        store.begin(at(50));
        assert_eq!((store.len(), store.wake_at()), (1, Some(at(10))));
        store.begin(at(51));
        assert!(store.is_empty());
    }

    #[test]
    fn only_puts_and_swaps_have_a_time_to_live() {
        let (mut operation, mut reply) = (Vec::new(), Vec::new());
        let get = Operation::Get { key: b"a" };
        get.encode_for(Duration::from_secs(1), &mut operation);
        KeyValue::new().execute(&CONTEXT, &operation, &mut reply);
        let refused = KeyValueReply::Error(super::super::KeyValueError::Malformed);
        assert_eq!(KeyValueReply::decode(&reply), Ok(refused));
    }
}
