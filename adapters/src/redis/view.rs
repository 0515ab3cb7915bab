//! The keys on which the gateway computes: what it has read of the store, and what it wants to write.
//!
//! A key that was not fetched counts as absent, and is noted as missing. The result of such a run is
//! void: the caller fetches the keys, and runs again.
//!
//! A run decodes a collection once, and keeps it *open*. Once that has changed, the entry of its key
//! has only its header, until the view closes the collection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use twostep_engine::store::key_value::transaction::{
    self, Action, Condition, Expiry, Step, StepReply, TYPED_MARK,
};

use super::collection::{Changes, Collection};
use super::commands::Rules;
use super::numbers::{add_integers, integer};
use super::plan::{Plan, check_key, too_long};
use super::reply::Reply;

/// The most that one script or transaction reads, writes and replies together. Bytes.
pub const BYTES_MAX: usize = 48 << 20;
/// What a key takes besides its name and value. Bytes.
const KEY_OVERHEAD_BYTES: usize = 200;
/// With more memory in open collections, the view closes them before it opens or changes one. Bytes.
const OPEN_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: Arc<[u8]>,
    /// Never [`Expiry::Later`].
    pub expiry: Expiry,
}

pub struct Fetched {
    pub entry: Option<Entry>,
    pub fingerprint: Vec<u8>,
    /// Whether the present run depends on it.
    pub is_read: bool,
}

#[derive(Default)]
pub struct View {
    pub rules: Rules,
    fetched: BTreeMap<Vec<u8>, Fetched>,
    fetched_bytes: usize,
    changed: BTreeMap<Vec<u8>, Option<Entry>>,
    /// Of the changes and replies of this run.
    made_bytes: usize,
    open: BTreeMap<Vec<u8>, Collection>,
    open_bytes: usize,
    pub missing: BTreeSet<Vec<u8>>,
    /// The agreed time of the first fetch that was ordered. It stays, because a script may name keys by it.
    pub now_us: Option<u64>,
    pub misses_time: bool,
    /// Whether a reply lacks the number of keys before the run.
    pub counts: bool,
}

impl View {
    pub fn new(rules: Rules) -> View {
        View {
            rules,
            ..View::default()
        }
    }

    pub fn insert(&mut self, key: Vec<u8>, fetched: Fetched) {
        self.fetched_bytes += bytes_of(&key, fetched.entry.as_ref());
        self.fetched.insert(key, fetched);
    }

    /// Forgets the last run.
    pub fn rewind(&mut self) {
        self.fetched
            .values_mut()
            .for_each(|one| one.is_read = false);
        assert!(self.open.is_empty(), "each run closes its collections");
        self.changed.clear();
        (self.made_bytes, self.counts) = (0, false);
    }

    pub fn is_complete(&self) -> bool {
        self.missing.is_empty() && !self.misses_time
    }

    pub fn bytes(&self) -> usize {
        self.fetched_bytes + self.made_bytes
    }

    pub fn add_reply(&mut self, reply: &Reply) {
        self.made_bytes += reply.bytes();
    }

    /// Whether no transaction could hold this run.
    pub fn is_too_large(&self) -> bool {
        let keys = (self.fetched.len() + self.missing.len()).max(self.changed.len());
        self.bytes() > BYTES_MAX || keys > self.rules.steps_max
    }

    pub fn now_us(&mut self) -> u64 {
        self.misses_time |= self.now_us.is_none();
        self.now_us.unwrap_or(0)
    }

    /// Milliseconds after 1970.
    pub fn deadline(&mut self, expiry: Expiry) -> Option<u64> {
        match expiry {
            Expiry::At(ms) => Some(ms),
            Expiry::After(ms) => Some(ms.saturating_add(self.now_us() / 1000)),
            Expiry::Never | Expiry::Later(_) => None,
        }
    }

    pub fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Reply> {
        check_key(key)?;
        Ok(self
            .changed
            .get(key)
            .cloned()
            .unwrap_or_else(|| self.before(key)))
    }

    /// The key before this run.
    fn before(&mut self, key: &[u8]) -> Option<Entry> {
        let Some(fetched) = self.fetched.get_mut(key) else {
            self.missing.insert(key.to_vec());
            return None;
        };
        fetched.is_read = true;
        fetched.entry.clone()
    }

    pub fn set(&mut self, key: &[u8], mut entry: Option<Entry>) -> Result<(), Reply> {
        check_key(key)?;
        if entry
            .as_ref()
            .is_some_and(|entry| entry.value.len() > self.rules.value_bytes_max)
        {
            return Err(too_long(self.rules.value_bytes_max));
        }
        entry.take_if(|entry| matches!(entry.expiry, Expiry::At(ms) if ms <= self.now_us() / 1000));
        self.take_open(key);
        self.made_bytes += bytes_of(key, entry.as_ref());
        if let Some(old) = self.changed.insert(key.to_vec(), entry) {
            self.made_bytes -= bytes_of(key, old.as_ref());
        }
        Ok(())
    }

    /// Sets the value, and keeps the deadline.
    pub fn replace(&mut self, key: &[u8], value: &[u8]) -> Result<(), Reply> {
        let expiry = self.get(key)?.map_or(Expiry::Never, |entry| entry.expiry);
        self.set(
            key,
            Some(Entry {
                value: value.into(),
                expiry,
            }),
        )
    }

    /// Sets the deadline, and keeps the value.
    pub fn set_expiry(&mut self, key: &[u8], expiry: Expiry) -> Result<(), Reply> {
        let (entry, open) = (self.get(key)?, self.take_open(key));
        self.set(key, entry.map(|entry| Entry { expiry, ..entry }))?;
        if let Some(open) = open.filter(|_| self.changed[key].is_some()) {
            self.keep_open(key, open);
        }
        Ok(())
    }

    pub fn collection(&mut self, kind: u8, key: &[u8]) -> Result<&Collection, Reply> {
        if self.open.get(key).is_none_or(|open| open.kind != kind) {
            self.close(key);
            if self.open_bytes > OPEN_BYTES_MAX {
                self.close_all();
            }
            let value = self.get(key)?.map(|entry| entry.value);
            let decoded = Collection::decode(kind, value.as_deref());
            self.keep_open(key, decoded.ok_or_else(Reply::wrong_type)?);
        }
        Ok(&self.open[key])
    }

    /// Makes all changes or none. A collection without pairs is removed.
    pub fn change(&mut self, kind: u8, key: &[u8], changes: Changes<'_>) -> Result<(), Reply> {
        if changes.is_empty() {
            return Ok(());
        }
        // Closed collections count towards the bytes of the run.
        if self.open_bytes > OPEN_BYTES_MAX && self.open.len() > 1 {
            self.close_all();
        }
        if !self.rules.is_second_version {
            return Err(Reply::error(
                "hashes and sorted sets need protocol version 2; an admin can run `twostep cluster set version=2`",
            ));
        } else if self.collection(kind, key)?.encoded_bytes(&changes) > self.rules.value_bytes_max {
            return Err(too_long(self.rules.value_bytes_max));
        }
        let mut collection = self.take_open(key).expect("it was opened above");
        collection.apply(changes);
        if collection.is_empty() {
            return self.set(key, None);
        }
        self.replace(key, &collection.header())?;
        if self.changed[key].is_some() {
            self.keep_open(key, collection);
        }
        Ok(())
    }

    /// Afterwards the entry of this key has its whole value.
    pub fn close(&mut self, key: &[u8]) {
        if let Some(collection) = self.take_open(key).filter(|open| open.is_changed) {
            let entry = self.changed.get_mut(key).and_then(Option::as_mut);
            let entry = entry.expect("a changed collection has an entry");
            let header = std::mem::replace(&mut entry.value, collection.encode().into());
            self.made_bytes += entry.value.len() - header.len();
        }
    }

    pub fn close_all(&mut self) {
        while let Some(key) = self.open.keys().next().cloned() {
            self.close(&key);
        }
    }

    fn keep_open(&mut self, key: &[u8], collection: Collection) {
        self.open_bytes += collection.memory_bytes();
        self.open.insert(key.to_vec(), collection);
    }

    fn take_open(&mut self, key: &[u8]) -> Option<Collection> {
        let collection = self.open.remove(key)?;
        self.open_bytes -= collection.memory_bytes();
        Some(collection)
    }

    pub fn string(&mut self, key: &[u8]) -> Result<Option<Arc<[u8]>>, Reply> {
        match self.get(key)? {
            Some(entry) if entry.value.starts_with(TYPED_MARK) => Err(Reply::wrong_type()),
            entry => Ok(entry.map(|entry| entry.value)),
        }
    }

    /// Does here what the store does with the steps of a plan.
    pub fn execute(&mut self, plan: &Plan) -> Result<Reply, Reply> {
        let steps = transaction::steps(&plan.encoded).ok_or_else(too_large)?;
        let (mut replies, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
        for step in &steps {
            let before = if step.returns_value {
                self.get(step.key)?
            } else {
                None
            };
            let is_mistyped = before
                .as_ref()
                .is_some_and(|entry| entry.value.starts_with(TYPED_MARK));
            replies.push(if is_mistyped {
                StepReply::Skipped
            } else {
                self.step(step)?
            });
            bytes += before.as_ref().map_or(0, |entry| entry.value.len());
            values.push(before.map(|entry| {
                if is_mistyped {
                    TYPED_MARK.into()
                } else {
                    entry.value
                }
            }));
        }
        if bytes > BYTES_MAX {
            return Err(too_large());
        }
        for ((step, reply), value) in steps.iter().zip(&mut replies).zip(&values) {
            if step.returns_value {
                *reply = StepReply::Value(value.as_deref());
            }
        }
        Ok(plan
            .reply(&mut &replies[..])
            .expect("each step has a reply"))
    }

    fn step(&mut self, step: &Step<'_>) -> Result<StepReply<'static>, Reply> {
        let key = step.key;
        if step.condition != Condition::Always
            && self.get(key)?.is_some() != (step.condition == Condition::Present)
        {
            return Ok(StepReply::Skipped);
        }
        let length = |value: &[u8]| StepReply::Number(value.len().try_into().unwrap_or(i64::MAX));
        match step.action {
            Action::Put(value, Expiry::Later(_)) => self.replace(key, value)?,
            Action::Put(value, expiry) => self.set(
                key,
                Some(Entry {
                    value: value.into(),
                    expiry,
                }),
            )?,
            Action::Delete if self.get(key)?.is_some() => self.set(key, None)?,
            Action::Increment(by) => {
                let before = self.string(key)?.map_or(Ok(0), |text| integer(&text))?;
                let sum = add_integers(before, by)?;
                self.replace(key, sum.to_string().as_bytes())?;
                return Ok(StepReply::Number(sum));
            }
            Action::Append(more) => {
                let value = [&self.string(key)?.unwrap_or_default(), more].concat();
                self.replace(key, &value)?;
                return Ok(length(&value));
            }
            Action::Length => return Ok(length(&self.string(key)?.unwrap_or_default())),
            Action::Expire(expiry) | Action::ChangeDeadline(expiry) => {
                let is_meant = |entry: &Entry| {
                    entry.expiry != Expiry::Never || matches!(step.action, Action::Expire(_))
                };
                if self.get(key)?.filter(is_meant).is_none() {
                    return Ok(StepReply::Skipped);
                }
                self.set_expiry(key, expiry)?;
            }
            Action::TimeToLive => {
                let ms = match self.get(key)?.map(|entry| self.deadline(entry.expiry)) {
                    None => -2,
                    Some(None) => -1,
                    Some(Some(deadline)) => deadline
                        .saturating_sub(self.now_us() / 1000)
                        .try_into()
                        .unwrap_or(i64::MAX),
                };
                return Ok(StepReply::Number(ms));
            }
            Action::Count => return Ok(StepReply::Number(self.added_keys())),
            _ => {}
        }
        Ok(StepReply::Done)
    }

    fn added_keys(&mut self) -> i64 {
        self.counts = true;
        let changed = std::mem::take(&mut self.changed);
        let added = |(key, entry): (&Vec<u8>, &Option<Entry>)| {
            i64::from(entry.is_some()) - i64::from(self.before(key).is_some())
        };
        let added = changed.iter().map(added).sum();
        self.changed = changed;
        added
    }

    /// The steps that fail if a key that was read has changed.
    pub fn guards(&self) -> impl Iterator<Item = Step<'_>> {
        let read = self.fetched.iter().filter(|(_, one)| one.is_read);
        read.map(|(key, one)| Step::new(key, Action::Guard(&one.fingerprint)))
    }

    /// The steps that make the changes. They send no value or deadline that stays.
    pub fn writes(&self) -> impl Iterator<Item = Step<'_>> {
        self.changed.iter().map(|(key, entry)| {
            let Some(Entry { value, expiry }) = entry else {
                // Unlike a deletion, this also ends a watch if the run itself has made the key.
                return Step::new(key, Action::Put(b"", Expiry::At(0)));
            };
            let before = self
                .fetched
                .get(key)
                .filter(|one| one.is_read)
                .and_then(|one| one.entry.as_ref());
            let expiry = match before {
                Some(before) if before.expiry == *expiry => Expiry::Later(0),
                _ => *expiry,
            };
            match before {
                Some(before) if before.value == *value => Step::new(key, Action::Expire(expiry)),
                _ => Step::new(key, Action::Put(value, expiry)),
            }
        })
    }
}

pub fn too_large() -> Reply {
    Reply::error(
        "this does not fit into one transaction of the cluster: it has more than 4096 keys or commands, or too many bytes",
    )
}

fn bytes_of(key: &[u8], entry: Option<&Entry>) -> usize {
    KEY_OVERHEAD_BYTES + key.len() + entry.map_or(0, |entry| entry.value.len())
}
