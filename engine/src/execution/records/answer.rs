//! What the answers to appends say from protocol version 5 on. Clients of earlier releases ignore it.
//!
//! ```text
//! unnamed   fate u8 | decree u64 | index u32 | 2 + has_reply | Details | reply …
//! refusal   REFUSED | Flaw                       only for an append with an annex
//! named     ProducerAnswer | Details, or Opening
//! ```
//!
//! The structures are in postcard's format, and a later version may add fields at the end of `Opening`.

use serde::{Deserialize, Serialize};

use crate::message::part::AppendReply;
use crate::serialization::prefixed;

const REFUSED: u8 = 0xfe;
/// Where an unnamed answer says whether a reply follows.
const FLAGS_AT: usize = 1 + 8 + 4;
const HAS_DETAILS: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoding", into = "Encoding")]
pub struct Details {
    /// Of the first operation. None if that was ordered before version 5, or for an ABCI application,
    /// which decides later what followers get.
    pub offset: Option<u64>,
    /// Whether the cluster takes compressed batches.
    pub may_compress: bool,
    /// The agreed time in nanoseconds, if the annex has asked for it. Of all repeats, only those of an
    /// id have it.
    pub time: Option<u64>,
}

/// Details without a time take no byte for it.
#[derive(Serialize, Deserialize)]
struct Encoding(Option<u64>, Rest);

#[derive(Serialize, Deserialize)]
enum Rest {
    MayNotCompress,
    MayCompress,
    Timed { may_compress: bool, time: u64 },
}

impl From<Details> for Encoding {
    fn from(details: Details) -> Encoding {
        let rest = match (details.time, details.may_compress) {
            (Some(time), may_compress) => Rest::Timed { may_compress, time },
            (None, true) => Rest::MayCompress,
            (None, false) => Rest::MayNotCompress,
        };
        Encoding(details.offset, rest)
    }
}

impl From<Encoding> for Details {
    fn from(Encoding(offset, rest): Encoding) -> Details {
        let (may_compress, time) = match rest {
            Rest::MayNotCompress => (false, None),
            Rest::MayCompress => (true, None),
            Rest::Timed { may_compress, time } => (may_compress, Some(time)),
        };
        Details {
            offset,
            may_compress,
            time,
        }
    }
}

/// What the new holder of a name learns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub may_compress: bool,
    pub operation_bytes_max: Option<u64>,
    /// That of the name's last append. Empty without one.
    pub mark: Vec<u8>,
}

/// Why learners refuse the content of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Flaw {
    Malformed,
    /// Compression is off.
    Compressed,
    /// A record exceeds `operation_bytes_max`.
    TooLarge {
        bytes_max: u64,
    },
}

impl Details {
    /// The answer to an append without a name. It leaves out what does not fit: first the reply.
    pub fn answer(self, reply: AppendReply<'_>, bytes_max: usize) -> Vec<u8> {
        let details = prefixed(&[], &self);
        let Some(room) = bytes_max.checked_sub(details.len()) else {
            return reply.to_bytes(bytes_max);
        };
        let mut answer = reply.to_bytes(room);
        if answer.len() <= room {
            answer[FLAGS_AT] |= HAS_DETAILS;
            answer.splice(FLAGS_AT + 1..FLAGS_AT + 1, details);
        }
        answer
    }

    /// Reads the answer to an append without a name, of any protocol version.
    pub fn parse_answer(answer: &[u8]) -> Option<(AppendReply<'_>, Option<Details>)> {
        let known = AppendReply::parse(answer)?;
        let (flags, rest) = answer[FLAGS_AT..].split_first()?;
        if flags & HAS_DETAILS == 0 {
            return Some((known, None));
        }
        let (details, reply) = postcard::take_from_bytes(rest).ok()?;
        let reply = (flags & 1 == 1).then_some(reply);
        Some((AppendReply { reply, ..known }, Some(details)))
    }
}

impl Flaw {
    pub(crate) fn to_answer(self) -> Vec<u8> {
        prefixed(&[REFUSED], &self)
    }

    /// None unless this answer to an append without a name is a refusal.
    pub fn in_answer(answer: &[u8]) -> Option<Flaw> {
        postcard::from_bytes(answer.strip_prefix(&[REFUSED])?).ok()
    }
}
