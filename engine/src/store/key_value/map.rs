//! The operations of the key-value store, over any sorted map, so that all stores reply alike.

use super::codec::{KeyValueError, KeyValueReply, Operation};
use crate::execution::state_machine::Context;

/// A sorted map that holds the state.
pub(super) trait Map {
    type Value<'a>: AsRef<[u8]>
    where
        Self: 'a;
    /// Why the map cannot be read or written.
    type Failure;

    fn get(&self, key: &[u8]) -> Result<Option<Self::Value<'_>>, Self::Failure>;

    /// Begins to load the entries of these keys into the processor's caches, if that pays.
    fn load(&self, _keys: &[&[u8]]) {}

    fn count(&self) -> Result<u64, Self::Failure>;

    /// The smallest key above this one.
    fn key_after(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Self::Failure>;

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Self::Failure>;

    /// Removes `key`; false if it was absent.
    fn remove(&mut self, key: &[u8]) -> Result<bool, Self::Failure>;
}

/// Applies an encoded [`Operation`] and writes an encoded [`KeyValueReply`], which is invalid after
/// a failure.
pub(super) fn execute<M: Map>(
    map: &mut M,
    context: &Context,
    operation: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), M::Failure> {
    let operation = match Operation::decode(operation) {
        Ok(operation) => operation,
        Err(error) => return refuse(error, reply),
    };
    if let Operation::Put { value, .. } | Operation::CompareAndSwap { value, .. } = operation
        && value.len() >= context.reply_bytes_max
    {
        return refuse(KeyValueError::ValueLength, reply);
    }
    match operation {
        Operation::Get { key } => show(map.get(key)?, reply),
        Operation::Put { key, value } => {
            map.put(key, value)?;
            KeyValueReply::Done.encode(reply);
        }
        Operation::Delete { key } => {
            let removed = map.remove(key)?;
            if removed {
                KeyValueReply::Done
            } else {
                KeyValueReply::Absent
            }
            .encode(reply);
        }
        Operation::Increment {
            key,
            by,
            padding: _,
        } => {
            let number = match sum(map.get(key)?.as_ref().map(AsRef::as_ref), by) {
                Ok(number) => number,
                Err(error) => return refuse(error, reply),
            };
            map.put(key, itoa::Buffer::new().format(number).as_bytes())?;
            KeyValueReply::Number(number).encode(reply);
        }
        Operation::CompareAndSwap {
            key,
            expected,
            value,
        } => {
            {
                let current = map.get(key)?;
                let current = current.as_ref().map(AsRef::as_ref);
                if current != expected {
                    KeyValueReply::Mismatch(current).encode(reply);
                    return Ok(());
                }
            }
            map.put(key, value)?;
            KeyValueReply::Done.encode(reply);
        }
    }
    Ok(())
}

/// Answers an encoded [`Operation::Get`] with what `get` finds, and refuses all others.
pub(super) fn query<V: AsRef<[u8]>, F>(
    get: impl FnOnce(&[u8]) -> Result<Option<V>, F>,
    question: &[u8],
    reply: &mut Vec<u8>,
) -> Result<(), F> {
    match Operation::decode(question) {
        Ok(Operation::Get { key }) => get(key).map(|value| show(value, reply)),
        Ok(_) => refuse(KeyValueError::NotAQuestion, reply),
        Err(error) => refuse(error, reply),
    }
}

fn show(value: Option<impl AsRef<[u8]>>, reply: &mut Vec<u8>) {
    match value {
        Some(value) => KeyValueReply::Value(value.as_ref()).encode(reply),
        None => KeyValueReply::Absent.encode(reply),
    }
}

fn refuse<F>(error: KeyValueError, reply: &mut Vec<u8>) -> Result<(), F> {
    KeyValueReply::Error(error).encode(reply);
    Ok(())
}

/// The number in a value, plus `by`. An absent value counts as 0.
#[inline]
pub(super) fn sum(value: Option<&[u8]>, by: i64) -> Result<i64, KeyValueError> {
    let number = |text| std::str::from_utf8(text).ok()?.parse::<i64>().ok();
    let before = value
        .map_or(Some(0), number)
        .ok_or(KeyValueError::NotANumber)?;
    before.checked_add(by).ok_or(KeyValueError::Overflow)
}
