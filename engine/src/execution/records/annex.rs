//! The *annex* of an append: one more request behind its members, of the kind `Admin`, with the session
//! and seq of its head. Followers and proofs of earlier releases ignore it.
//!
//! ```text
//! annex   TAG | flags u8 | length of the mark u8 | mark | attributes, or the compressed batch
//! ```

use super::compression::Compressed;
use crate::message::batch::{Request, RequestKind};
use crate::types::{Seq, SessionId};

/// No other request of the kind `Admin` begins with this byte.
const TAG: u8 = b'x';
const COMPRESSED: u8 = 1;
const WANTS_REPLY: u8 = 2;
const WANTS_TIME: u8 = 4;
/// The longest mark of a producer.
pub const MARK_BYTES_MAX: usize = 128;

/// What a client wants in the answer, beside the place and the offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wishes {
    /// A batch of one operation stands for a single append, which gets the state machine's reply.
    pub reply: bool,
    /// The agreed time of the decree.
    pub time: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Annex<'a> {
    pub wishes: Wishes,
    /// Empty without one.
    pub mark: &'a [u8],
    /// If this is there, the append has no members.
    pub compressed: Option<Compressed<'a>>,
    /// The attributes of the members, or all bytes of the compressed batch.
    pub stored: &'a [u8],
}

impl<'a> Annex<'a> {
    /// The bytes of an annex beside its mark and what it stores.
    pub const HEADER_BYTES: usize = 3;

    /// Whether a request is meant as the annex of this call, even if it is malformed.
    #[inline]
    pub fn is_meant_by(request: &Request<'_>, call: (SessionId, Seq)) -> bool {
        request.kind == RequestKind::Admin
            && (request.session, request.seq) == call
            && request.operation.first() == Some(&TAG)
    }

    /// Reads neither the attributes nor the block.
    pub fn parse(bytes: &'a [u8]) -> Option<Annex<'a>> {
        let (&[TAG, flags, mark_bytes], rest) = bytes.split_first_chunk()? else {
            return None;
        };
        let (mark, stored) = rest.split_at_checked(mark_bytes.into())?;
        if flags > COMPRESSED | WANTS_REPLY | WANTS_TIME || mark.len() > MARK_BYTES_MAX {
            return None;
        }
        Some(Annex {
            wishes: Wishes {
                reply: flags & WANTS_REPLY != 0,
                time: flags & WANTS_TIME != 0,
            },
            mark,
            compressed: match flags & COMPRESSED {
                0 => None,
                _ => Some(Compressed::parse(stored)?),
            },
            stored,
        })
    }

    /// All that precedes the stored bytes. Panics if the mark is too long.
    pub(crate) fn beginning(mark: &[u8], is_compressed: bool, wishes: Wishes) -> Vec<u8> {
        assert!(mark.len() <= MARK_BYTES_MAX, "the caller checks the mark");
        let flags = u8::from(is_compressed) * COMPRESSED
            + u8::from(wishes.reply) * WANTS_REPLY
            + u8::from(wishes.time) * WANTS_TIME;
        [&[TAG, flags, mark.len().to_le_bytes()[0]], mark].concat()
    }
}
