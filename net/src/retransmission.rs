//! Retransmission of large messages over datagrams: the receiver requests missing bytes, and the
//! sender repeats only those.
//!
//! ```text
//! RequestMissing packet    header | message id u64, from u32, to u32 | …      at most 64 ranges
//! ```
//!
//! If one datagram in twenty is lost, a message of a hundred fragments arrives complete once in 170
//! attempts, so repeating whole messages would not help. `fragments` decides when to request.
//!
//! Bounds: a sender keeps copies of its newest large messages, at most [`SENT_BYTES_MAX`] bytes and
//! [`SENT_MESSAGES_MAX`] messages per link. It repeats each byte of a message at most
//! [`RETRANSMIT_TIMES_MAX`] times on average. Requests and retransmissions leave before waiting
//! data. Otherwise a receiver would need room for all messages before them.

use std::collections::VecDeque;
use std::ops::Range;

use crate::packet::{read_u32, read_u64, wire_u32};

/// Most ranges of one request. It fits into every datagram.
pub(crate) const MISSING_RANGES_MAX: usize = 64;
const SENT_BYTES_MAX: usize = 8 << 20;
/// Includes messages that wait in the send buffer.
const SENT_MESSAGES_MAX: usize = 128;
/// Most bytes of retransmissions that may wait, since they need no credit.
pub(crate) const RETRANSMIT_BYTES_MAX: usize = 128 << 10;
const RETRANSMIT_TIMES_MAX: usize = 4;
const MISSING_RANGE_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissingRange {
    pub id: u64,
    pub from: u32,
    pub to: u32,
}

pub(crate) fn write(ranges: &[MissingRange]) -> Vec<u8> {
    let mut body = Vec::with_capacity(ranges.len() * MISSING_RANGE_BYTES);
    for missing in ranges {
        body.extend_from_slice(&missing.id.to_le_bytes());
        body.extend_from_slice(&missing.from.to_le_bytes());
        body.extend_from_slice(&missing.to.to_le_bytes());
    }
    body
}

/// Parses the body of a RequestMissing packet; none if it is malformed.
pub(crate) fn read(body: &[u8]) -> Option<impl Iterator<Item = MissingRange> + '_> {
    let whole = body.len().is_multiple_of(MISSING_RANGE_BYTES)
        && body.len() <= MISSING_RANGES_MAX * MISSING_RANGE_BYTES;
    whole.then(|| {
        body.as_chunks::<MISSING_RANGE_BYTES>()
            .0
            .iter()
            .map(|entry| MissingRange {
                id: read_u64(entry, 0),
                from: read_u32(entry, 8),
                to: read_u32(entry, 12),
            })
    })
}

#[derive(Debug, Default)]
pub(crate) struct SentMessages {
    messages: VecDeque<SentMessage>,
    bytes: usize,
    spare: Vec<u8>,
}

#[derive(Debug)]
struct SentMessage {
    id: u64,
    bytes: Vec<u8>,
    may_retransmit: usize,
}

impl SentMessages {
    /// Adds message `id`, given in parts, and drops older ones to make room.
    pub fn insert(&mut self, id: u64, parts: &[&[u8]]) {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        if total > SENT_BYTES_MAX {
            return;
        }
        while self.messages.len() == SENT_MESSAGES_MAX || self.bytes + total > SENT_BYTES_MAX {
            let oldest = self.messages.pop_front().expect("one alone fits");
            self.bytes -= oldest.bytes.len();
            if oldest.bytes.capacity() > self.spare.capacity() {
                self.spare = oldest.bytes;
            }
        }
        let mut bytes = std::mem::take(&mut self.spare);
        bytes.clear();
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        self.bytes += total;
        self.messages.push_back(SentMessage {
            id,
            bytes,
            may_retransmit: total * RETRANSMIT_TIMES_MAX,
        });
    }

    /// The message and the range to retransmit, if the request is valid and within the bounds.
    pub fn answer(&mut self, missing: MissingRange) -> Option<(&[u8], Range<usize>)> {
        let range = missing.from as usize..missing.to as usize;
        let message = self.messages.iter_mut().find(|one| one.id == missing.id)?;
        if range.is_empty()
            || range.end > message.bytes.len()
            || range.len() > message.may_retransmit
        {
            return None;
        }
        message.may_retransmit -= range.len();
        Some((&message.bytes, range))
    }
}

impl MissingRange {
    pub fn new(id: u64, range: &Range<usize>) -> Self {
        Self {
            id,
            from: wire_u32(range.start),
            to: wire_u32(range.end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(id: u64, from: u32, to: u32) -> MissingRange {
        MissingRange { id, from, to }
    }

    #[test]
    fn the_bytes_of_a_request_are_pinned_and_others_are_refused() {
        let body = write(&[missing(1, 2, 3), missing(4, 5, 6)]);
        let first = [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0];
        assert_eq!(body[..16], first);
        let back: Vec<MissingRange> = read(&body).unwrap().collect();
        assert_eq!(back, [missing(1, 2, 3), missing(4, 5, 6)]);
        assert!(read(&body[..31]).is_none());
        assert!(read(&[0; MISSING_RANGE_BYTES * (MISSING_RANGES_MAX + 1)]).is_none());
    }

    #[test]
    fn the_stored_messages_are_bounded() {
        let mut sent = SentMessages::default();
        for id in 1..=200 {
            sent.insert(id, &[&[1; 1000], &[2; 1000]]);
            assert!(sent.messages.len() <= SENT_MESSAGES_MAX);
        }
        assert_eq!(sent.answer(missing(72, 0, 10)), None, "it has given way");
        let (message, range) = sent.answer(missing(73, 990, 1010)).unwrap();
        assert_eq!(message[range], [[1; 10], [2; 10]].concat());
        for id in 201..=210 {
            sent.insert(id, &[&vec![3; SENT_BYTES_MAX / 3]]);
            assert!(sent.bytes <= SENT_BYTES_MAX);
        }
        sent.insert(211, &[&vec![4; SENT_BYTES_MAX + 1]]);
        assert_eq!(sent.answer(missing(211, 0, 1)), None);
        assert!(sent.answer(missing(210, 0, 1)).is_some());
    }

    #[test]
    fn invalid_and_endless_requests_get_no_answer() {
        let mut sent = SentMessages::default();
        sent.insert(1, &[&[7; 1000]]);
        for nonsense in [
            missing(2, 0, 1),
            missing(1, 5, 5),
            missing(1, 6, 5),
            missing(1, 0, 1001),
            missing(1, u32::MAX, u32::MAX),
        ] {
            assert_eq!(sent.answer(nonsense), None);
        }
        let answers = (0..100).filter(|_| sent.answer(missing(1, 0, 1000)).is_some());
        assert_eq!(answers.count(), RETRANSMIT_TIMES_MAX);
    }
}
