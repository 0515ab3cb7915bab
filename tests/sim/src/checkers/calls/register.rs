//! What one key of the key-value store does, by the checker's own rules. The engine only parses
//! operations and replies.
//!
//! | operation | stored before | reply | stored after |
//! |---|---|---|---|
//! | put `v` | anything | done | `v` |
//! | get | `v`, nothing | value `v`, absent | the same |
//! | delete | something, nothing | done, absent | nothing |
//! | add `n` | number `m`, nothing (as 0) | number `m + n` | `m + n` |
//! | add `n` | no number; or the sum has more than 64 bits | an error | the same |
//! | swap `e` for `v` | `e`, something else | done, mismatch | `v`, the same |
//!
//! A decimal number in its usual form is stored as a number. Every other text gets an index, so
//! that the search compares words instead of texts.

use std::collections::BTreeMap;

use twostep_engine::store::key_value::{KeyValueError, KeyValueReply, Operation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stored {
    Absent,
    /// In the form that increments write.
    Number(i64),
    /// Another text, by its index.
    Text(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    Put(Stored),
    Get,
    Delete,
    Add(i64),
    /// Replaces the first value by the second.
    Swap(Stored, Stored),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Done,
    Absent,
    Value(Stored),
    Number(i64),
    /// The stored value, which was not the expected one.
    Mismatch(Stored),
    NotANumber,
    /// The sum has more than 64 bits.
    Overflow,
    /// No operation has this reply.
    Invalid,
}

/// The index of each stored text.
#[derive(Debug, Default)]
pub struct Interner {
    indices: BTreeMap<Vec<u8>, u32>,
    texts: Vec<Vec<u8>>,
}

impl Interner {
    pub fn intern(&mut self, bytes: &[u8]) -> Stored {
        if let Some(number) = number(bytes)
            && number.to_string().as_bytes() == bytes
        {
            return Stored::Number(number);
        }
        if let Some(number) = self.indices.get(bytes) {
            return Stored::Text(*number);
        }
        let number = u32::try_from(self.texts.len()).expect("fewer texts than 2^32 calls");
        self.indices.insert(bytes.to_vec(), number);
        self.texts.push(bytes.to_vec());
        Stored::Text(number)
    }

    /// The operation and its key; none if the bytes are no operation.
    pub fn parse_operation<'a>(&mut self, operation: &'a [u8]) -> Option<(&'a [u8], Op)> {
        Some(match Operation::decode(operation).ok()? {
            Operation::Put { key, value } => (key, Op::Put(self.intern(value))),
            Operation::Get { key } => (key, Op::Get),
            Operation::Delete { key } => (key, Op::Delete),
            Operation::Increment { key, by, .. } => (key, Op::Add(by)),
            Operation::CompareAndSwap {
                key,
                expected,
                value,
            } => {
                let expected = expected.map_or(Stored::Absent, |expected| self.intern(expected));
                (key, Op::Swap(expected, self.intern(value)))
            }
        })
    }

    pub fn parse_reply(&mut self, reply: &[u8]) -> Reply {
        match KeyValueReply::decode(reply) {
            Ok(KeyValueReply::Done) => Reply::Done,
            Ok(KeyValueReply::Absent) => Reply::Absent,
            Ok(KeyValueReply::Value(value)) => Reply::Value(self.intern(value)),
            Ok(KeyValueReply::Number(number)) => Reply::Number(number),
            Ok(KeyValueReply::Mismatch(None)) => Reply::Mismatch(Stored::Absent),
            Ok(KeyValueReply::Mismatch(Some(value))) => Reply::Mismatch(self.intern(value)),
            Ok(KeyValueReply::Error(KeyValueError::NotANumber)) => Reply::NotANumber,
            Ok(KeyValueReply::Error(KeyValueError::Overflow)) => Reply::Overflow,
            Ok(KeyValueReply::Error(_)) | Err(_) => Reply::Invalid,
        }
    }

    /// Executes an operation: what is stored after it, and the reply.
    pub fn step(&self, held: Stored, op: Op) -> (Stored, Reply) {
        match (op, held) {
            (Op::Put(value), _) => (value, Reply::Done),
            (Op::Get | Op::Delete, Stored::Absent) => (held, Reply::Absent),
            (Op::Get, _) => (held, Reply::Value(held)),
            (Op::Delete, _) => (Stored::Absent, Reply::Done),
            (Op::Add(by), _) => match self.as_number(held) {
                None => (held, Reply::NotANumber),
                Some(number) => match number.checked_add(by) {
                    None => (held, Reply::Overflow),
                    Some(sum) => (Stored::Number(sum), Reply::Number(sum)),
                },
            },
            (Op::Swap(expected, value), _) if held == expected => (value, Reply::Done),
            (Op::Swap(..), _) => (held, Reply::Mismatch(held)),
        }
    }

    /// The number that an increment starts from: 0 if the key is absent.
    pub fn as_number(&self, held: Stored) -> Option<i64> {
        match held {
            Stored::Absent => Some(0),
            Stored::Number(number) => Some(number),
            Stored::Text(text) => number(&self.texts[text as usize]),
        }
    }

    pub fn words(&self, held: Stored) -> String {
        match held {
            Stored::Absent => "nothing".to_owned(),
            Stored::Number(number) => number.to_string(),
            Stored::Text(text) => {
                format!(
                    "\"{:.40}\"",
                    String::from_utf8_lossy(&self.texts[text as usize])
                )
            }
        }
    }

    pub fn operation_words(&self, op: Op) -> String {
        match op {
            Op::Put(value) => format!("put {}", self.words(value)),
            Op::Get => "get".to_owned(),
            Op::Delete => "delete".to_owned(),
            Op::Add(by) => format!("add {by}"),
            Op::Swap(expected, value) => {
                format!("swap {} for {}", self.words(expected), self.words(value))
            }
        }
    }

    pub fn reply_words(&self, reply: Option<Reply>) -> String {
        match reply {
            None => "executed".to_owned(),
            Some(Reply::Done) => "done".to_owned(),
            Some(Reply::Absent) => "absent".to_owned(),
            Some(Reply::Value(value)) => self.words(value),
            Some(Reply::Number(number)) => format!("the new number {number}"),
            Some(Reply::Mismatch(value)) => format!("mismatch, {} is stored", self.words(value)),
            Some(Reply::NotANumber) => "no number".to_owned(),
            Some(Reply::Overflow) => "too large a sum".to_owned(),
            Some(Reply::Invalid) => "an invalid reply".to_owned(),
        }
    }
}

/// Parses a decimal number with or without a sign.
fn number(bytes: &[u8]) -> Option<i64> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_bytes_are_equal() {
        let mut interner = Interner::default();
        let seven = interner.intern(b"7");
        assert_eq!(seven, Stored::Number(7));
        let padded = interner.intern(b"07");
        assert_ne!(padded, seven, "get shows the difference");
        assert_eq!(interner.intern(b"07"), padded);
        assert_eq!(interner.as_number(padded), Some(7));
        assert_ne!(interner.intern(b"a"), interner.intern(b"b"));
    }

    /// Compares the rules with the store for each operation on each kind of value.
    #[test]
    fn each_operation_does_what_the_store_does() {
        use twostep_engine::execution::state_machine::{Context, StateMachine};
        use twostep_engine::store::key_value::KeyValue;
        use twostep_engine::types::{ClientId, Decree, Seq, SessionId, Timestamp};
        let context = Context {
            decree: Decree(1),
            time: Timestamp::NONE,
            client: ClientId([1; 16]),
            session: SessionId::NONE,
            seq: Seq(1),
            reply_bytes_max: usize::MAX,
            release: 0,
        };
        let key = b"k".as_slice();
        let texts = "word 5 05 0 -0 +7 007 -12 - 1e3 \
            9223372036854775807 -9223372036854775808 9223372036854775808";
        let values = texts.split(' ').map(str::as_bytes);
        let values = values.chain([&b""[..], b"1 ", &[0xff]]).map(Some);
        let operations = [
            Operation::Put { key, value: b"new" },
            Operation::Get { key },
            Operation::Delete { key },
            Operation::Increment {
                key,
                by: 3,
                padding: b"",
            },
            Operation::Increment {
                key,
                by: -3,
                padding: b"..",
            },
            Operation::CompareAndSwap {
                key,
                expected: None,
                value: b"5",
            },
            Operation::CompareAndSwap {
                key,
                expected: Some(b"05"),
                value: b"swapped",
            },
        ];
        for value in values.chain([None]) {
            for operation in &operations {
                let mut interner = Interner::default();
                let (mut bytes, mut reply) = (Vec::new(), Vec::new());
                operation.encode(&mut bytes);
                let (_, op) = interner.parse_operation(&bytes).unwrap();
                let before = value.map_or(Stored::Absent, |value| interner.intern(value));
                let mut store = KeyValue::new();
                if let Some(value) = value {
                    let mut put = Vec::new();
                    Operation::Put { key, value }.encode(&mut put);
                    store.execute(&context, &put, &mut reply);
                    reply.clear();
                }
                store.execute(&context, &bytes, &mut reply);
                let (after, expected) = interner.step(before, op);
                let reply = interner.parse_reply(&reply);
                assert_eq!(reply, expected, "{operation:?} on {value:?}");
                let found = store
                    .get(key)
                    .map_or(Stored::Absent, |value| interner.intern(value));
                assert_eq!(after, found, "{operation:?} on {value:?}");
            }
        }
    }
}
