//! The requests of a bundle, and their runs.
//!
//! ```text
//! request   kind u8 | session decree u64 | session index u32 | seq u64 | len u32 | operation
//! next      7 u8 | len u32 | operation           the same session as the request before, the next seq
//! ```
//!
//! Kinds 6 and 7 are *first* operations: their client has sent no other operation under this seq. So
//! learners need no fingerprint of them. They stand only in bundles with a date, which nodes of
//! protocol version 1 refuse.

use super::malformed::{Malformed, Reader};
use crate::types::{Seq, SessionId};

pub(super) const REQUEST_HEADER: usize = 1 + 8 + 4 + 8 + 4;
const NEXT_HEADER: usize = 1 + 4;
/// A shorter operation has a full header. So runs do not raise the number of requests in a body.
pub(super) const NEXT_BYTES_MIN: usize = REQUEST_HEADER - NEXT_HEADER;
pub(super) const FIRST: u8 = 6;
pub(super) const NEXT: u8 = 7;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RequestKind {
    /// Apply the operation to the state machine.
    #[default]
    Operation,
    /// Open a session. `seq` is a nonce that the client never reuses. Always signed.
    Open,
    /// Close the session. Its client uses the number for nothing else.
    Close,
    /// Apply the operation to the cluster itself: an admin's request ([`crate::message::admin`]), or
    /// one about a named producer.
    Admin,
    /// Ask the state machine. The operation is the question ([`crate::protocol::reads`]).
    Query,
    /// Add to an operation that is larger than a request ([`crate::message::part`]).
    Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request<'a> {
    pub kind: RequestKind,
    /// [`SessionId::opening`] in an Open.
    pub session: SessionId,
    pub seq: Seq,
    pub operation: &'a [u8],
}

/// Reads one request after the other.
pub(super) struct RequestReader<'a> {
    pub reader: Reader<'a>,
    /// The request before, if it was a first operation.
    run: Option<(SessionId, Seq)>,
}

impl<'a> RequestReader<'a> {
    pub fn new(requests: &'a [u8]) -> RequestReader<'a> {
        RequestReader {
            reader: Reader::new(requests),
            run: None,
        }
    }

    /// The next request, and whether it is a first operation.
    #[inline]
    pub fn read(&mut self) -> Result<(Request<'a>, bool), Malformed> {
        let reader = &mut self.reader;
        let (what, found) = ("request", reader.u8("request")?);
        let unknown = Malformed::Kind { what, found };
        let kind = match found {
            0 | FIRST | NEXT => RequestKind::Operation,
            1 => RequestKind::Open,
            2 => RequestKind::Close,
            3 => RequestKind::Admin,
            4 => RequestKind::Query,
            5 => RequestKind::Part,
            _ => return Err(unknown),
        };
        let (session, seq) = if found == NEXT {
            let (session, seq) = self.run.ok_or(unknown)?;
            (session, Seq(seq.0.checked_add(1).ok_or(unknown)?))
        } else {
            let session = SessionId::new(reader.u64(what)?, reader.u32(what)?);
            (session, Seq(reader.u64(what)?))
        };
        let len = reader.u32(what)? as usize;
        if found == NEXT && len < NEXT_BYTES_MIN {
            return Err(unknown);
        }
        let is_first = matches!(found, FIRST | NEXT);
        self.run = is_first.then_some((session, seq));
        let operation = reader.bytes(len, what)?;
        Ok((
            Request {
                kind,
                session,
                seq,
                operation,
            },
            is_first,
        ))
    }
}
