//! The encoding of operations and replies. Little endian; `…` runs to the end.
//!
//! ```text
//! operation   tag u8 | key_len u16 | key | rest
//!   1 put                value …
//!   2 get
//!   3 delete
//!   4 increment          by i64 | padding …
//!   5 compare and swap   0 u8 | value …                                    expects no value
//!                        1 u8 | expected_len u32 | expected | value …
//! for a time  6 u8 | ttl_ms u64 | put, or compare and swap
//! transaction 7 u8 | see transaction.rs
//! lease       8 u8 | see lease.rs
//! reply       tag u8 | rest
//!   0 done    1 absent    2 value …    3 number i64    4 mismatch, absent    5 mismatch, value …    6 error u8
//! ```

use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

pub const KEY_BYTES_MAX: usize = 1024;

/// The tag of a time to live, in front of an operation.
const TTL: u8 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    /// Reads a value in the order of all operations.
    Get {
        key: &'a [u8],
    },
    Delete {
        key: &'a [u8],
    },
    Increment {
        key: &'a [u8],
        by: i64,
        /// Ignored. It gives the load of benchmarks its size.
        padding: &'a [u8],
    },
    /// Sets a value if the present one is as expected.
    CompareAndSwap {
        key: &'a [u8],
        /// `None` expects that the key is absent.
        expected: Option<&'a [u8]>,
        value: &'a [u8],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyValueReply<'a> {
    Done,
    Absent,
    Value(&'a [u8]),
    /// The number after an increment.
    Number(i64),
    /// The present value, which is not the expected one.
    Mismatch(Option<&'a [u8]>),
    /// The operation is invalid and changed nothing.
    Error(KeyValueError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum KeyValueError {
    #[error("the bytes are not an operation of the key-value store")]
    Malformed,
    #[error("a key must have 1 to {KEY_BYTES_MAX} bytes")]
    KeyLength,
    #[error("the value is not a decimal number of 64 bits")]
    NotANumber,
    #[error("the sum does not fit 64 bits")]
    Overflow,
    #[error("a query can only be a get: other operations must be ordered")]
    NotAQuestion,
    /// Nobody could read the value again.
    #[error("the value is longer than any reply of this cluster can be")]
    ValueLength,
    #[error("a client caches this key, and was asked to let go; nothing changed, so try again")]
    Cached,
    #[error("a writer waits for these keys; cache them a moment later")]
    WriterWaits,
    #[error("this lease belongs to another client; revoke it instead")]
    NotHolder,
    #[error(
        "a lease takes at most 64 keys of 4 KiB in all; the store takes 256 caches, each with a prefix of up to 128 bytes and a time to live of up to a minute"
    )]
    LeaseLimit,
}

/// The bytes are not a reply of the key-value store: the replicas run another state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the bytes are not a reply of the key-value store")]
pub struct BadReply;

impl<'a> Operation<'a> {
    /// Appends the encoded operation. Replicas refuse one with too long a key.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (tag, key) = match *self {
            Operation::Put { key, .. } => (1, key),
            Operation::Get { key } => (2, key),
            Operation::Delete { key } => (3, key),
            Operation::Increment { key, .. } => (4, key),
            Operation::CompareAndSwap { key, .. } => (5, key),
        };
        out.push(tag);
        out.extend_from_slice(&u16::try_from(key.len()).unwrap_or(u16::MAX).to_le_bytes());
        out.extend_from_slice(key);
        match *self {
            Operation::Get { .. } | Operation::Delete { .. } => {}
            Operation::Put { value, .. } => out.extend_from_slice(value),
            Operation::Increment { by, padding, .. } => {
                out.extend_from_slice(&by.to_le_bytes());
                out.extend_from_slice(padding);
            }
            Operation::CompareAndSwap {
                expected, value, ..
            } => {
                out.push(u8::from(expected.is_some()));
                if let Some(expected) = expected {
                    // Requests are far shorter than 4 GiB, so replicas refuse this one.
                    let len = u32::try_from(expected.len()).unwrap_or(u32::MAX);
                    out.extend_from_slice(&len.to_le_bytes());
                    out.extend_from_slice(expected);
                }
                out.extend_from_slice(value);
            }
        }
    }

    /// Appends a [`Put`](Operation::Put) or [`CompareAndSwap`](Operation::CompareAndSwap) whose value lives
    /// for this time only.
    pub fn encode_for(&self, ttl: Duration, out: &mut Vec<u8>) {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        out.push(TTL);
        out.extend_from_slice(&ttl_ms.to_le_bytes());
        self.encode(out);
    }

    /// Decodes an operation.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Operation<'a>, KeyValueError> {
        let ([tag], rest) = take::<1>(bytes)?;
        let (len, rest) = take::<2>(rest)?;
        let len = usize::from(u16::from_le_bytes(len));
        if len == 0 || len > KEY_BYTES_MAX {
            return Err(KeyValueError::KeyLength);
        }
        let (key, rest) = rest.split_at_checked(len).ok_or(KeyValueError::Malformed)?;
        match tag {
            1 => Ok(Operation::Put { key, value: rest }),
            2 if rest.is_empty() => Ok(Operation::Get { key }),
            3 if rest.is_empty() => Ok(Operation::Delete { key }),
            4 => {
                let (by, padding) = take::<8>(rest)?;
                Ok(Operation::Increment {
                    key,
                    by: i64::from_le_bytes(by),
                    padding,
                })
            }
            5 => {
                let ([some], rest) = take::<1>(rest)?;
                let (expected, value) = match some {
                    0 => (None, rest),
                    1 => {
                        let (len, rest) = take::<4>(rest)?;
                        let len = u32::from_le_bytes(len) as usize;
                        let (expected, value) =
                            rest.split_at_checked(len).ok_or(KeyValueError::Malformed)?;
                        (Some(expected), value)
                    }
                    _ => return Err(KeyValueError::Malformed),
                };
                Ok(Operation::CompareAndSwap {
                    key,
                    expected,
                    value,
                })
            }
            _ => Err(KeyValueError::Malformed),
        }
    }
}

impl<'a> KeyValueReply<'a> {
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            KeyValueReply::Done => out.push(0),
            KeyValueReply::Absent => out.push(1),
            KeyValueReply::Value(value) => {
                out.push(2);
                out.extend_from_slice(value);
            }
            KeyValueReply::Number(number) => {
                out.push(3);
                out.extend_from_slice(&number.to_le_bytes());
            }
            KeyValueReply::Mismatch(None) => out.push(4),
            KeyValueReply::Mismatch(Some(value)) => {
                out.push(5);
                out.extend_from_slice(value);
            }
            KeyValueReply::Error(error) => out.extend_from_slice(&[6, error.code()]),
        }
    }

    /// Decodes a reply.
    pub fn decode(bytes: &'a [u8]) -> Result<KeyValueReply<'a>, BadReply> {
        let (tag, rest) = bytes.split_first().ok_or(BadReply)?;
        match (tag, rest) {
            (0, []) => Ok(KeyValueReply::Done),
            (1, []) => Ok(KeyValueReply::Absent),
            (2, value) => Ok(KeyValueReply::Value(value)),
            (3, number) => {
                let number = number.try_into().map_err(|_| BadReply)?;
                Ok(KeyValueReply::Number(i64::from_le_bytes(number)))
            }
            (4, []) => Ok(KeyValueReply::Mismatch(None)),
            (5, value) => Ok(KeyValueReply::Mismatch(Some(value))),
            (6, [code]) => KeyValueError::of(*code)
                .map(KeyValueReply::Error)
                .ok_or(BadReply),
            _ => Err(BadReply),
        }
    }
}

impl KeyValueError {
    const ALL: [KeyValueError; 10] = [
        KeyValueError::Malformed,
        KeyValueError::KeyLength,
        KeyValueError::NotANumber,
        KeyValueError::Overflow,
        KeyValueError::NotAQuestion,
        KeyValueError::ValueLength,
        KeyValueError::Cached,
        KeyValueError::WriterWaits,
        KeyValueError::NotHolder,
        KeyValueError::LeaseLimit,
    ];

    fn code(self) -> u8 {
        self as u8
    }

    fn of(code: u8) -> Option<KeyValueError> {
        KeyValueError::ALL
            .into_iter()
            .find(|error| error.code() == code)
    }
}

/// The time to live in front of an operation, if there is one, and the operation.
#[inline]
pub(super) fn split_ttl(bytes: &[u8]) -> Result<(Option<Duration>, &[u8]), KeyValueError> {
    let Some((&TTL, rest)) = bytes.split_first() else {
        return Ok((None, bytes));
    };
    let (ttl_ms, operation) = take(rest)?;
    match Operation::decode(operation)? {
        Operation::Put { .. } | Operation::CompareAndSwap { .. } => {
            let ttl = Duration::from_millis(u64::from_le_bytes(ttl_ms));
            Ok((Some(ttl), operation))
        }
        _ => Err(KeyValueError::Malformed),
    }
}

fn take<const N: usize>(bytes: &[u8]) -> Result<([u8; N], &[u8]), KeyValueError> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(KeyValueError::Malformed)?;
    Ok((*taken, rest))
}
