//! Many steps as one operation of the store. No other operation comes between them.
//!
//! A step that fails changes nothing, and the others go on, as in Redis. A transaction whose steps
//! only read is also a valid question.
//!
//! ```text
//! transaction   7 u8 | options u8 | step …             steps and replies in postcard's format
//! reply         7 u8 | reply of a step …
//! ```
//!
//! The reply covers the steps that were executed. These are all of them, with three exceptions:
//!
//! | if | the store stops |
//! |---|---|
//! | a [`Guard`](Action::Guard) or [`Require`](Action::Require) fails | after it |
//! | the transaction is divisible, and the reply has no room for a step | before that step |
//! | it is a question, and a step writes or concerns a key with a deadline | before that step |

#![deny(missing_docs)]

use serde::{Deserialize, Serialize};

use super::codec::{BadReply, KeyValueError};

pub(super) const TAG: u8 = 7;
/// The longest reply of a step without values or keys. Bytes.
pub(super) const SHORT_REPLY_BYTES: usize = 11;

/// The most steps of one transaction, in a cluster with this `reply_bytes_max`.
pub fn steps_max(reply_bytes_max: usize) -> usize {
    (reply_bytes_max / 16).min(4096)
}

/// A value that begins with this is no plain string: see [`Options::is_typed`].
pub const TYPED_MARK: &[u8] = b"\xfftwostep";
/// The longest reply of a question, and of a transaction that [is short](Options::is_short). Bytes.
pub const SHORT_BYTES_MAX: usize = 64 << 10;

/// How the store executes a transaction. All but the first need protocol version 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The store may stop when the reply is full.
    pub is_divisible: bool,
    /// The reply has at most [`SHORT_BYTES_MAX`], whatever the cluster allows.
    pub is_short: bool,
    /// A step that would return, measure or extend a value with [`TYPED_MARK`] changes nothing, and
    /// replies with the mark. Numbers have no plus sign and no leading zeros.
    pub is_typed: bool,
    /// A guard with a fingerprint from this transaction also fails if the key has changed back. It may
    /// fail without a change after an hour, or after 32,768 other keys were watched.
    pub watches: bool,
}

impl Options {
    /// A transaction without steps.
    pub fn begin(self) -> Vec<u8> {
        let bits = [
            self.watches,
            self.is_typed,
            self.is_short,
            self.is_divisible,
        ];
        let byte = bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit));
        vec![TAG, byte]
    }

    pub(super) fn decode(byte: u8, is_second_version: bool) -> Options {
        let has = |bit: u8| is_second_version && byte & bit != 0;
        Options {
            is_divisible: byte == 1 || has(1),
            is_short: has(2),
            is_typed: has(4),
            watches: has(8),
        }
    }
}

/// One action on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step<'a> {
    /// As in all operations. It may be empty for `Count` and `Keys`.
    pub key: &'a [u8],
    /// If it does not hold, the reply is [`StepReply::Skipped`].
    pub condition: Condition<'a>,
    /// What to do if it holds.
    pub action: Action<'a>,
    /// Whether the reply is the value before the step, unless the step fails.
    pub returns_value: bool,
}

/// What a step expects of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition<'a> {
    /// Nothing.
    Always,
    /// It has no value.
    Absent,
    /// It has a value.
    Present,
    /// It has this value.
    Equals(&'a [u8]),
}

/// What a step does. The reply is [`StepReply::Done`], unless another one is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action<'a> {
    /// Nothing.
    Look,
    /// Sets the value and the deadline.
    Put(&'a [u8], Expiry),
    /// Removes the key.
    Delete,
    /// Adds to the number, and replies with the sum.
    Increment(i64),
    /// Extends the value, and replies with its new length.
    Append(&'a [u8]),
    /// Sets the deadline. Skipped if the key is absent.
    Expire(Expiry),
    /// The same, but also skipped if the key has no deadline.
    ChangeDeadline(Expiry),
    /// Replies with the length of the value, or 0.
    Length,
    /// Replies with the milliseconds until the deadline: -1 without a deadline, -2 without a value.
    TimeToLive,
    /// Replies with a digest of the value and the deadline.
    Fingerprint,
    /// Skipped, and ends the transaction, unless the key has this fingerprint.
    Guard(&'a [u8]),
    /// Replies with the number of keys. A transaction may have one `Count` or `Keys`.
    Count,
    /// Replies with at most this many of the next keys above the step's key. No keys mean the end.
    ///
    /// It passes at most 32,768 keys that have run out and are not removed yet. If it finds nothing
    /// else, the reply is [`StepReply::NoRoom`]. A [`Step::scan`] can continue from there.
    Keys(u16),
    /// Skipped, and ends the transaction, unless the key has a value.
    Require,
}

/// When a key runs out, by the agreed time. A deadline in the past removes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// It lives until it is deleted.
    Never,
    /// This many milliseconds after the decree.
    After(u64),
    /// This many milliseconds after 1970.
    At(u64),
    /// This many milliseconds after its present deadline, if it has one. 0 keeps the deadline.
    Later(u64),
}

/// What became of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepReply<'a> {
    /// Its condition held.
    Done,
    /// Its condition did not hold.
    Skipped,
    /// A value or a fingerprint. None if the key is absent.
    Value(Option<&'a [u8]>),
    /// See its [`Action`].
    Number(i64),
    /// Ascending.
    Keys(Vec<Vec<u8>>),
    /// The reply had no room for it, so it changed nothing.
    NoRoom,
    /// It changed nothing.
    Error(KeyValueError),
}

impl<'a> Step<'a> {
    /// A step without a condition.
    pub fn new(key: &'a [u8], action: Action<'a>) -> Step<'a> {
        Step {
            key,
            condition: Condition::Always,
            action,
            returns_value: false,
        }
    }

    /// A step with [`Action::Keys`] that never gets stuck among keys that have run out. If it passes too
    /// many, it replies with the last one as a [`StepReply::Value`]. Continue after that key.
    pub fn scan(after: &'a [u8], count: u16) -> Step<'a> {
        Step::new(after, Action::Keys(count)).only_if(Condition::Present)
    }

    /// A step that replies with the agreed time, in microseconds after 1970. It must be ordered, and
    /// needs protocol version 2.
    pub fn time() -> Step<'a> {
        Step::new(b"", Action::TimeToLive)
    }

    /// The same step with a condition.
    #[must_use]
    pub fn only_if(self, condition: Condition<'a>) -> Step<'a> {
        Step { condition, ..self }
    }

    /// The same step, which replies with the value before it.
    #[must_use]
    pub fn returning_value(self) -> Step<'a> {
        Step {
            returns_value: true,
            ..self
        }
    }

    /// Whether it may change the store.
    pub fn writes(&self) -> bool {
        use Action::{Append, ChangeDeadline, Delete, Expire, Increment, Put};
        matches!(
            self.action,
            Put(..) | Delete | Increment(_) | Append(_) | Expire(_) | ChangeDeadline(_)
        )
    }

    /// Whether it concerns all keys.
    pub fn scans(&self) -> bool {
        matches!(self.action, Action::Count | Action::Keys(_))
    }

    /// Appends it to a transaction.
    pub fn encode(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out).expect("memory takes any step");
    }
}

/// A transaction without steps. `is_divisible`: whether the store may stop when the reply is full.
pub fn begin(is_divisible: bool) -> Vec<u8> {
    vec![TAG, is_divisible.into()]
}

/// Decodes steps that were [encoded](Step::encode) one after the other. None if the bytes are others.
pub fn steps(encoded: &[u8]) -> Option<Vec<Step<'_>>> {
    decode_all(encoded)
}

/// Decodes the reply to a transaction.
///
/// # Errors
/// If the transaction was malformed, or the cluster runs another state machine.
pub fn replies(reply: &[u8]) -> Result<Vec<StepReply<'_>>, BadReply> {
    let replies = reply.strip_prefix(&[TAG]).ok_or(BadReply)?;
    decode_all(replies).ok_or(BadReply)
}

pub(super) fn decode_all<'a, T: Deserialize<'a>>(mut bytes: &'a [u8]) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        if all.len() == steps_max(usize::MAX) {
            return None;
        }
        let (one, rest) = postcard::take_from_bytes(bytes).ok()?;
        all.push(one);
        bytes = rest;
    }
    Some(all)
}
