//! An append with many operations: a *head*, and its *members* directly behind it in the same bundle. All have
//! the session and seq of the head, so they are one call. Each member is an ordinary operation in the body, so
//! followers and proofs need not know batches.
//!
//! ```text
//! head    4 | checksum u128    or    5 | checksum u128 | key [16]          a request of kind `Part`
//! call    head | for each member: length u32 | zeros | operation           what a client keeps
//! annex   length u32 | 1 | zeros | annex                                   may end a call
//! single  6 | a single append as a member | annex                          its call, if it has an annex
//! ```
//!
//! The zeros give a call the most bytes that it has in a bundle.

use xxhash_rust::xxh3::xxh3_128;

use super::append_keys::Key;
use super::records::PLAIN_RECORDS_MAX;
use super::records::annex::{Annex, Wishes};
use super::records::members::{
    IS_ANNEX_AT, MEMBER_BYTES, annex_header, header_of, member_header, take_member,
};
use crate::message::batch::{Request, RequestKind};
use crate::message::part::Append;
use crate::types::SessionId;

/// The answer of a cluster that takes no appends. It names no fate that clients before release 0.5.0 know, so they say
/// that the outcome is unknown.
pub(crate) const TAKES_NO_APPENDS: [u8; 1] = [u8::MAX];

const WITHOUT_KEY: u8 = 4;
const WITH_KEY: u8 = 5;
const SINGLE: u8 = 6;
/// A call with an annex may exceed `request_bytes_max` by this much. Each body has that room.
pub(crate) const ANNEX_ROOM_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHead {
    /// Of the members. Only a repeat under the same key is compared by it, so a lie harms only its client.
    pub checksum: u128,
    pub key: Option<Key>,
}

impl BatchHead {
    pub const BYTES_MAX: usize = 1 + size_of::<u128>() + size_of::<Key>();
    /// What a member takes beside its operation.
    pub const MEMBER_BYTES: usize = MEMBER_BYTES;
    /// The most members of a batch that a program cuts by itself.
    pub const MEMBERS_MAX: usize = 10_000;

    /// None unless the request is one.
    pub fn of(request: &Request<'_>) -> Option<BatchHead> {
        let rest = &mut { request.operation };
        let head = (request.kind == RequestKind::Part).then(|| BatchHead::take(rest))?;
        head.filter(|_| rest.is_empty())
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let kind = [self.key.map_or(WITHOUT_KEY, |_| WITH_KEY)];
        let key = self.key.as_ref().map_or(&[][..], |key| key);
        [&kind, &self.checksum.to_le_bytes()[..], key].concat()
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<BatchHead> {
        let kind = *bytes
            .split_off_first()
            .filter(|kind| matches!(**kind, WITHOUT_KEY | WITH_KEY))?;
        let mut sixteen = || bytes.split_off(..16)?.try_into().ok();
        let checksum = u128::from_le_bytes(sixteen()?);
        let key = if kind == WITH_KEY {
            Some(sixteen()?)
        } else {
            None
        };
        Some(BatchHead { checksum, key })
    }
}

/// Whether a request belongs to this head, if only members stand between them. Those of a named
/// append need no session, so that they can form a run.
#[inline]
pub fn is_member(head: &Request<'_>, request: &Request<'_>) -> bool {
    request.kind == RequestKind::Operation
        && (head.kind == RequestKind::Admin && request.session == SessionId::NONE
            || (request.session, request.seq) == (head.session, head.seq))
}

pub(crate) fn members_bytes(operations: &[impl AsRef<[u8]>]) -> usize {
    let each = operations.iter().map(|one| one.as_ref().len());
    each.map(|bytes| BatchHead::MEMBER_BYTES + bytes).sum()
}

/// Panics if an operation has 4 GiB.
pub fn encode_call(key: Option<Key>, operations: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut call = BatchHead { checksum: 0, key }.to_bytes();
    let first = call.len();
    write_members(operations, &mut call);
    let checksum = xxh3_128(&call[first..]);
    call[1..17].copy_from_slice(&checksum.to_le_bytes());
    call
}

/// The call of a single append with an empty annex, which asks for the details of its answer.
pub fn encode_single(append: Append<'_>) -> Vec<u8> {
    let head = Append {
        operation: &[],
        ..append
    };
    let (head, annex) = (
        head.to_bytes(),
        Annex::beginning(&[], false, Wishes::default()),
    );
    let parts: [&[u8]; 6] = [
        &[SINGLE],
        &header_of(head.len() + append.operation.len()),
        &head,
        append.operation,
        &annex_header(annex.len()),
        &annex,
    ];
    parts.concat()
}

/// The single append of such a call.
pub(crate) fn single_in(call: &[u8]) -> Option<&[u8]> {
    take_member(&mut call.strip_prefix(&[SINGLE])?)
}

pub(crate) fn write_members(operations: &[impl AsRef<[u8]>], call: &mut Vec<u8>) {
    call.reserve_exact(members_bytes(operations));
    for operation in operations.iter().map(AsRef::as_ref) {
        call.extend_from_slice(&member_header(operation));
        call.extend_from_slice(operation);
    }
}

/// The head, the members and the annex of a call. None if it is only one request.
pub fn requests_of<'a>(call: &Request<'a>) -> Option<Vec<Request<'a>>> {
    let mut rest = (call.kind == RequestKind::Part).then_some(call.operation)?;
    if let Some(single) = single_in(rest) {
        let annex = &rest[1 + BatchHead::MEMBER_BYTES + single.len()..];
        let mut requests = split_call(call, annex)?;
        requests[0].operation = single;
        return Some(requests);
    }
    BatchHead::take(&mut rest)?;
    split_call(call, rest)
}

/// The requests of a call whose members are in `rest`.
pub(super) fn split_call<'a>(call: &Request<'a>, mut rest: &'a [u8]) -> Option<Vec<Request<'a>>> {
    let operation = &call.operation[..call.operation.len() - rest.len()];
    let mut requests = vec![Request { operation, ..*call }];
    while !rest.is_empty() {
        requests.push(Request {
            kind: match rest.get(IS_ANNEX_AT)? {
                0 => RequestKind::Operation,
                _ => RequestKind::Admin,
            },
            operation: take_member(&mut rest)?,
            ..*call
        });
    }
    (requests.len() <= 2 + PLAIN_RECORDS_MAX).then_some(requests)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::batch::request_bytes;
    use crate::types::Seq;

    #[test]
    fn a_call_is_as_long_as_its_requests() {
        let operations: [&[u8]; 3] = [b"one", b"", b"three"];
        for key in [None, Some([7; 16])] {
            let bytes = encode_call(key, &operations);
            let call = Request {
                kind: RequestKind::Part,
                session: SessionId::new(1, 0),
                seq: Seq(9),
                operation: &bytes,
            };
            let requests = requests_of(&call).unwrap();
            let (head, members) = requests.split_first().unwrap();
            assert_eq!(
                (BatchHead::of(head).unwrap().key, BatchHead::of(&call)),
                (key, None)
            );
            assert!(
                members
                    .iter()
                    .filter(|one| is_member(head, one))
                    .map(|one| one.operation)
                    .eq(operations)
            );
            let lengths = requests
                .iter()
                .map(|one| request_bytes(one.operation.len()));
            assert_eq!(lengths.sum::<usize>(), request_bytes(bytes.len()));
        }
    }
}
