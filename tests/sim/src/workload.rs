//! The operations that simulated clients call, in the bytes of the key-value store.

pub mod store;

use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::store::key_value::{KeyValueReply, Operation};

/// A counter that operations add to.
pub type Counter = u32;

/// The counter that all sessions increment.
pub const SHARED_COUNTER: Counter = 0;

/// The longest value that clients put.
pub const VALUE_BYTES_MAX: usize = 2047;

/// Adds one to a counter.
pub fn increment(counter: Counter) -> Vec<u8> {
    encoded(&Operation::Increment {
        key: &key(counter),
        by: 1,
        padding: &[],
    })
}

/// Reads a counter.
pub fn get(counter: Counter) -> Vec<u8> {
    encoded(&Operation::Get { key: &key(counter) })
}

/// Puts a value of this length next to a counter.
pub fn put(counter: Counter, length: usize) -> Vec<u8> {
    let key = format!("value {counter}");
    encoded(&Operation::Put {
        key: key.as_bytes(),
        value: &vec![0x5a; length],
    })
}

/// The number in a reply, if there is one.
pub fn number(reply: &[u8]) -> Option<i64> {
    match KeyValueReply::decode(reply) {
        Ok(KeyValueReply::Number(value)) => Some(value),
        _ => None,
    }
}

/// The value of a counter in a store, if it is there.
pub fn counter_in(store: &impl StateMachine, counter: Counter) -> Option<i64> {
    let mut reply = Vec::new();
    store.query(&get(counter), &mut reply).ok()?;
    value(&reply)
}

/// The value of a counter in the reply to a read.
pub(crate) fn value(reply: &[u8]) -> Option<i64> {
    let Ok(KeyValueReply::Value(value)) = KeyValueReply::decode(reply) else {
        return None;
    };
    std::str::from_utf8(value).ok()?.parse().ok()
}

fn key(counter: Counter) -> Vec<u8> {
    format!("counter {counter}").into_bytes()
}

pub(crate) fn encoded(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}
