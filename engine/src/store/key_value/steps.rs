//! Executes [transactions](super::transaction). Each step first computes its reply and its change.
//! The change follows only if the reply has room.
//!
//! *Cost.* A step of a few bytes may copy or hash one whole value, as a get does.

use std::borrow::Cow;

use twostep_crypto::{Context as DigestContext, digest_unscoped};

use super::codec::{KEY_BYTES_MAX, KeyValueError, KeyValueReply, Operation, split_ttl};
use super::deadlines::{self, Deadlines, EXPIRED_MAX, REMOVED_PER_ADDED};
use super::living::{Living, Next};
use super::map::{self, Map};
use super::transaction::{
    Action, Condition, Expiry, Options, SHORT_BYTES_MAX, SHORT_REPLY_BYTES, Step, StepReply, TAG,
    TYPED_MARK, decode_all, steps_max,
};
use super::undo::{self, Logged, UndoLog};
use super::{lease, leasing, look_ahead};
use crate::execution::state_machine::Context;
use crate::types::{Digest, Timestamp};

const NS_PER_MS: u64 = 1_000_000;

/// Executes a transaction, or any other operation.
#[inline]
pub(super) fn execute<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    context: &Context,
    operation: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let now = context.time;
    let has_backlog = deadlines.is_due(now) && deadlines.is_strict;
    if has_backlog {
        remove_if_run_out(map, (deadlines, log), operation, now)?;
    }
    let before = deadlines.len();
    dispatch(map, (deadlines, log), context, operation, reply)?;
    if has_backlog {
        let added = deadlines.len().saturating_sub(before);
        deadlines::expire(map, (deadlines, log), now, added * REMOVED_PER_ADDED)?;
    }
    Ok(())
}

/// A plain operation works on the map itself. So its key leaves the map first, if it has run out.
#[inline(never)]
fn remove_if_run_out<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    operation: &[u8],
    now: Timestamp,
) -> Result<(), M::Failure> {
    use Operation::{CompareAndSwap, Delete, Get, Increment, Put};
    let now = Some(now);
    if let Ok(
        Get { key }
        | Put { key, .. }
        | Delete { key }
        | Increment { key, .. }
        | CompareAndSwap { key, .. },
    ) = split_ttl(operation).and_then(|(_, plain)| Operation::decode(plain))
        && (Living {
            map,
            deadlines,
            now,
        })
        .has_run_out(key)
    {
        undo::remove(map, log, key)?;
        deadlines.set(key, None);
    }
    Ok(())
}

#[inline]
fn dispatch<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    context: &Context,
    operation: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    if !deadlines.leases.is_empty() && !admit(deadlines, operation, context.time) {
        KeyValueReply::Error(KeyValueError::Cached).encode(reply);
        return Ok(());
    }
    match (operation, log) {
        ([lease::TAG, rest @ ..], None) => leasing::execute(map, deadlines, context, rest, reply),
        ([lease::TAG, rest @ ..], Some(log)) => {
            leasing::execute(&mut Logged { map, log }, deadlines, context, rest, reply)
        }
        ([TAG, rest @ ..], None) => transact(map, deadlines, context, rest, reply),
        ([TAG, rest @ ..], Some(log)) => {
            transact(&mut Logged { map, log }, deadlines, context, rest, reply)
        }
        (_, log) => deadlines::execute(map, (deadlines, log), context, operation, reply),
    }
}

/// Ends the leases and keys that have run out.
pub(super) fn begin<M: Map>(
    map: &mut M,
    (deadlines, log): (&mut Deadlines, &mut Option<UndoLog>),
    now: Timestamp,
) -> Result<(), M::Failure> {
    deadlines.now = Some(now);
    if !deadlines.leases.is_empty() {
        leasing::expire(&mut deadlines.leases, now, EXPIRED_MAX);
        if deadlines.is_strict {
            leasing::expire_caches(&mut deadlines.leases, now);
            deadlines.leases.forget_old_watches(now);
        }
    }
    deadlines::expire(map, (deadlines, log), now, EXPIRED_MAX)?;
    if deadlines.next().is_some_and(|next| next <= now) {
        // What later decrees will remove is gone for readers already.
        deadlines.leases.changed.add_all();
    }
    Ok(())
}

/// Whether the operation writes no key that a client caches. Otherwise this revokes those caches.
#[inline(never)]
fn admit(deadlines: &mut Deadlines, operation: &[u8], now: Timestamp) -> bool {
    use Operation::{CompareAndSwap, Delete, Get, Increment, Put};
    let leases = &mut deadlines.leases;
    if leases.caches().next().is_none() {
        return true;
    }
    if let [TAG, _, steps @ ..] = operation {
        let writes = decode_all(steps).into_iter().flatten().filter(Step::writes);
        return leasing::admit_write(leases, &Vec::from_iter(writes.map(|step| step.key)), now);
    }
    match split_ttl(operation).and_then(|(_, plain)| Operation::decode(plain)) {
        Ok(
            Put { key, .. } | Delete { key } | Increment { key, .. } | CompareAndSwap { key, .. },
        ) => leasing::admit_write(leases, &[key], now),
        Ok(Get { .. }) | Err(_) => true,
    }
}

/// Answers a transaction as far as it only reads, or any other question.
pub(super) fn query<M: Map>(
    living: &Living<'_, M>,
    question: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let transaction = match question {
        [TAG, transaction @ ..] => transaction,
        [lease::TAG, rest @ ..] => return leasing::query(living, rest, reply),
        _ => return map::query(|key| living.get(key), question, reply),
    };
    // A question does not know the limit of its cluster.
    let (steps, mut run) = Run::begin(
        transaction,
        living.deadlines,
        (Timestamp::NONE, SHORT_BYTES_MAX),
        reply,
    );
    // It stops when the answer is full: an ordered retry may have a higher limit.
    run.options.is_divisible = true;
    for (index, step) in steps.iter().enumerate() {
        look_ahead::before_step(living.map, &steps, index);
        // Only a decree knows whether a deadline has passed.
        let is_cursor = step.scans() && !step.returns_value && living.now.is_some();
        let is_timed = !is_cursor && living.deadlines.of(step.key).is_some()
            || living.deadlines.is_strict && *step == Step::time();
        let needs_order = step.writes() || is_timed || run.options.watches;
        if needs_order || matches!(run.step(living, step)?, Effect::Stop) {
            break;
        }
    }
    Ok(())
}

#[inline(never)]
fn transact<M: Map>(
    map: &mut M,
    deadlines: &mut Deadlines,
    context: &Context,
    transaction: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let (steps, mut run) = Run::begin(
        transaction,
        deadlines,
        (context.time, context.reply_bytes_max),
        reply,
    );
    for (index, step) in steps.iter().enumerate() {
        look_ahead::before_step(map, &steps, index);
        if run.options.watches && step.action == Action::Fingerprint && has_key(step) {
            deadlines.leases.watch(step.key, context.time);
        }
        let now = deadlines.is_strict.then_some(context.time);
        match run.step(
            &Living {
                map,
                deadlines,
                now,
            },
            step,
        )? {
            Effect::Nothing => {}
            Effect::Stop => break,
            Effect::Change(value, Some(deadline)) if deadline <= context.time => {
                if map.remove(step.key)? || value.is_some() {
                    deadlines.leases.touch(step.key);
                }
                deadlines.set(step.key, None);
            }
            Effect::Change(value, deadline) => {
                if let Some(value) = value {
                    map.put(step.key, &value)?;
                }
                deadlines.set(step.key, deadline);
                deadlines.leases.touch(step.key);
            }
        }
    }
    Ok(())
}

enum Effect<'a> {
    Nothing,
    /// No further step is executed.
    Stop,
    /// The new value, if there is one, and the deadline. One that has passed removes the key.
    Change(Option<Cow<'a, [u8]>>, Option<Timestamp>),
}

type Page = Result<Vec<Vec<u8>>, Vec<u8>>;

/// A key before a step.
#[derive(Clone, Copy)]
struct Entry<'a> {
    value: Option<&'a [u8]>,
    deadline: Option<Timestamp>,
    /// The number of its watch, if the step needs it.
    watch: Option<u64>,
}

/// A transaction under way.
struct Run<'a> {
    now: Timestamp,
    options: Options,
    steps_left: usize,
    reply: &'a mut Vec<u8>,
    reply_bytes_max: usize,
}

impl<'r> Run<'r> {
    /// Begins the reply. A malformed transaction has no steps.
    fn begin<'a>(
        transaction: &'a [u8],
        deadlines: &Deadlines,
        (now, reply_bytes_max): (Timestamp, usize),
        reply: &'r mut Vec<u8>,
    ) -> (Vec<Step<'a>>, Run<'r>) {
        let is_bounded = |steps: &Vec<Step<'_>>| {
            steps.len() <= steps_max(reply_bytes_max)
                && steps.iter().filter(|step| step.scans()).count() <= 1
        };
        let steps = transaction.get(1..).and_then(decode_all).filter(is_bounded);
        match steps {
            Some(_) => reply.push(TAG),
            None => KeyValueReply::Error(KeyValueError::Malformed).encode(reply),
        }
        let steps = steps.unwrap_or_default();
        let run = Run {
            now,
            options: Options::decode(
                transaction.first().copied().unwrap_or(0),
                deadlines.is_strict,
            ),
            steps_left: steps.len(),
            reply,
            reply_bytes_max,
        };
        (steps, run)
    }

    /// Appends the reply of a step, and returns what else it does.
    fn step<'a, M: Map>(
        &mut self,
        living: &Living<'_, M>,
        step: &Step<'a>,
    ) -> Result<Effect<'a>, M::Failure> {
        self.steps_left -= 1;
        let stored = living.at(self.now).get(step.key)?;
        let is_watched = match step.action {
            Action::Fingerprint => self.options.watches,
            Action::Guard(expected) => expected.len() > size_of::<Digest>(),
            _ => false,
        };
        let entry = Entry {
            value: stored.as_ref().map(AsRef::as_ref),
            deadline: stored.as_ref().and_then(|_| living.deadlines.of(step.key)),
            watch: is_watched
                .then(|| living.deadlines.leases.watch_of(step.key))
                .flatten(),
        };
        let is_mistyped = self.options.is_typed && entry.is_mistyped_for(step);
        let (fingerprint, passed);
        let (mut reply, effect) = match step.action {
            Action::Count => (number(living.count()?), Effect::Nothing),
            Action::Keys(count) => match self.keys(living, step.key, count)? {
                Ok(keys) => (StepReply::Keys(keys), Effect::Nothing),
                Err(key) if step.condition == Condition::Present => {
                    passed = key;
                    (StepReply::Value(Some(&passed)), Effect::Nothing)
                }
                Err(_) => (StepReply::NoRoom, Effect::Nothing),
            },
            Action::TimeToLive if step.key.is_empty() && living.deadlines.is_strict => {
                (number(self.now.0 / 1000), Effect::Nothing)
            }
            _ if !has_key(step) => failed(KeyValueError::KeyLength),
            _ if is_mistyped => (StepReply::Value(Some(TYPED_MARK)), Effect::Nothing),
            _ if !entry.meets(step.condition) => (StepReply::Skipped, Effect::Nothing),
            Action::Fingerprint => {
                fingerprint = entry.fingerprint();
                (StepReply::Value(Some(&fingerprint)), Effect::Nothing)
            }
            action => self.act(action, entry),
        };
        if step.returns_value && !is_mistyped && !matches!(reply, StepReply::Error(_)) {
            reply = StepReply::Value(entry.value);
        }
        Ok(if self.push(&reply) {
            effect
        } else if self.options.is_divisible || matches!(effect, Effect::Stop) {
            Effect::Stop
        } else {
            self.push(&StepReply::NoRoom);
            Effect::Nothing
        })
    }

    fn act<'a>(&self, action: Action<'a>, entry: Entry<'_>) -> (StepReply<'static>, Effect<'a>) {
        let old = entry.value.unwrap_or_default();
        let put = |reply, value: Cow<'a, [u8]>, deadline| {
            if value.len() >= self.reply_bytes_max {
                return failed(KeyValueError::ValueLength);
            }
            (reply, Effect::Change(Some(value), deadline))
        };
        let deadline = |expiry| entry.new_deadline(expiry, self.now);
        match action {
            Action::Put(value, expiry) => put(StepReply::Done, value.into(), deadline(expiry)),
            Action::Delete => (StepReply::Done, Effect::Change(None, Some(self.now))),
            Action::Increment(_)
                if self.options.is_typed
                    && matches!(old, [b'+', ..] | [b'0', _, ..] | [b'-', b'0', ..]) =>
            {
                failed(KeyValueError::NotANumber)
            }
            Action::Increment(by) => match map::sum(entry.value, by) {
                Ok(sum) => put(
                    StepReply::Number(sum),
                    sum.to_string().into_bytes().into(),
                    entry.deadline,
                ),
                Err(error) => failed(error),
            },
            Action::Append(more) => put(
                number(old.len() + more.len()),
                [old, more].concat().into(),
                entry.deadline,
            ),
            Action::Expire(_) if entry.value.is_none() => (StepReply::Skipped, Effect::Nothing),
            Action::ChangeDeadline(_) if entry.deadline.is_none() => {
                (StepReply::Skipped, Effect::Nothing)
            }
            Action::Expire(expiry) | Action::ChangeDeadline(expiry) => {
                (StepReply::Done, Effect::Change(None, deadline(expiry)))
            }
            Action::Length => (number(old.len()), Effect::Nothing),
            Action::TimeToLive => (entry.time_to_live(self.now), Effect::Nothing),
            Action::Require if entry.value.is_none() => (StepReply::Skipped, Effect::Stop),
            Action::Guard(expected) if entry.fingerprint() != expected => {
                (StepReply::Skipped, Effect::Stop)
            }
            _ => (StepReply::Done, Effect::Nothing),
        }
    }

    /// The next keys, or how far it looked without finding one.
    fn keys<M: Map>(
        &self,
        living: &Living<'_, M>,
        after: &[u8],
        count: u16,
    ) -> Result<Page, M::Failure> {
        let (mut keys, mut bytes, mut skipped) = (Vec::new(), 0, 0);
        while keys.len() < count.into() && bytes < self.room() / 2 {
            match living.next(
                keys.last().map_or(after, Vec::as_slice),
                |_| true,
                &mut skipped,
            )? {
                Next::Key(key) => {
                    bytes += key.len() + size_of::<u16>();
                    keys.push(key);
                }
                Next::GaveUp(passed) if keys.is_empty() => return Ok(Err(passed)),
                Next::GaveUp(_) | Next::End => break,
            }
        }
        Ok(Ok(keys))
    }

    /// The longest reply. Bytes.
    fn room(&self) -> usize {
        match self.options.is_short {
            true => self.reply_bytes_max.min(SHORT_BYTES_MAX),
            false => self.reply_bytes_max,
        }
    }

    /// Appends a reply if that leaves room for short replies of all further steps.
    fn push(&mut self, reply: &StepReply<'_>) -> bool {
        let (before, end) = (
            self.reply.len(),
            self.room() - self.steps_left * SHORT_REPLY_BYTES,
        );
        if matches!(reply, StepReply::Value(Some(value)) if before + value.len() > end) {
            return false;
        }
        postcard::to_extend(reply, self.reply).expect("memory takes any reply");
        let fits = self.reply.len() <= end;
        if !fits {
            self.reply.truncate(before);
        }
        fits
    }
}

impl Entry<'_> {
    fn meets(&self, condition: Condition<'_>) -> bool {
        match condition {
            Condition::Always => true,
            Condition::Absent => self.value.is_none(),
            Condition::Present => self.value.is_some(),
            Condition::Equals(expected) => self.value == Some(expected),
        }
    }

    fn is_mistyped_for(&self, step: &Step<'_>) -> bool {
        let needs_string = matches!(
            step.action,
            Action::Increment(_) | Action::Append(_) | Action::Length
        );
        (needs_string || step.returns_value)
            && self
                .value
                .is_some_and(|value| value.starts_with(TYPED_MARK))
    }

    fn fingerprint(&self) -> Vec<u8> {
        let deadline = self.deadline.unwrap_or(Timestamp::NONE).0.to_le_bytes();
        let digest =
            |value| digest_unscoped(DigestContext::State, &[&deadline[..], value].concat());
        let mut fingerprint = self.value.map_or(Digest::ZERO, digest).0.to_vec();
        fingerprint.extend(self.watch.iter().flat_map(|watch| watch.to_le_bytes()));
        fingerprint
    }

    fn new_deadline(&self, expiry: Expiry, now: Timestamp) -> Option<Timestamp> {
        let (since, ms) = match expiry {
            Expiry::Never => return None,
            Expiry::After(ms) => (now, ms),
            Expiry::At(ms) => (Timestamp(0), ms),
            Expiry::Later(ms) => (self.deadline?, ms),
        };
        Some(Timestamp(
            since.0.saturating_add(ms.saturating_mul(NS_PER_MS)),
        ))
    }

    fn time_to_live(&self, now: Timestamp) -> StepReply<'static> {
        match (self.value, self.deadline) {
            (None, _) => StepReply::Number(-2),
            (_, None) => StepReply::Number(-1),
            (_, Some(deadline)) => number((deadline.0 - now.0).div_ceil(NS_PER_MS)),
        }
    }
}

fn has_key(step: &Step<'_>) -> bool {
    (1..=KEY_BYTES_MAX).contains(&step.key.len())
}

fn number(number: impl TryInto<i64>) -> StepReply<'static> {
    StepReply::Number(number.try_into().unwrap_or(i64::MAX))
}

fn failed<'a>(error: KeyValueError) -> (StepReply<'static>, Effect<'a>) {
    (StepReply::Error(error), Effect::Nothing)
}
