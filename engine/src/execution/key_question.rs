//! Asks the learners whether an idempotency key is known, without an order.
//!
//! ```text
//! question   QUESTION | key [16] | checksum u128
//! answer     ANSWER | the reply that an ordered repeat would get, or nothing for an unknown key
//! ```
//!
//! Learners of release 0.4.0 pass the question to their state machine. So the answer has a mark, too.

use super::append_batch::{BatchHead, single_in};
use super::append_keys::Key;
use crate::message::part::Append;

const QUESTION: &[u8] = b"\0twostep/key?\0";
const ANSWER: &[u8] = b"\0twostep/key!\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyQuestion {
    pub key: Key,
    pub checksum: u128,
}

impl KeyQuestion {
    /// The question about the call of a single append or a batch. None if it has no key.
    pub fn about(call: &[u8]) -> Option<KeyQuestion> {
        let (key, checksum) = match Append::parse(single_in(call).unwrap_or(call)) {
            Some(append) => (append.key?, xxhash_rust::xxh3::xxh3_128(append.operation)),
            None => {
                let head = BatchHead::take(&mut { call })?;
                (head.key?, head.checksum)
            }
        };
        Some(KeyQuestion { key, checksum })
    }

    pub fn to_bytes(self) -> Vec<u8> {
        [QUESTION, &self.key, &self.checksum.to_le_bytes()].concat()
    }

    pub fn parse(question: &[u8]) -> Option<KeyQuestion> {
        let (key, checksum) = question.strip_prefix(QUESTION)?.split_first_chunk()?;
        Some(KeyQuestion {
            key: *key,
            checksum: u128::from_le_bytes(checksum.try_into().ok()?),
        })
    }

    /// Replaces the content of `out`.
    pub fn write_answer(reply: Option<&[u8]>, out: &mut Vec<u8>) {
        out.clear();
        out.extend_from_slice(ANSWER);
        out.extend_from_slice(reply.unwrap_or_default());
    }

    /// None unless the key is known.
    pub fn reply_in(answer: &[u8]) -> Option<&[u8]> {
        answer
            .strip_prefix(ANSWER)
            .filter(|reply| !reply.is_empty())
    }
}
