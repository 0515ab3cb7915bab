//! One view of all appends in a body: single ones and batches, with a key, a name or neither.

use std::ops::Range;

use twostep_protocol::__private::Rule;
use xxhash_rust::xxh3::xxh3_128;

use super::senders::signed;
use crate::execution::append_batch::{BatchHead, is_member};
use crate::execution::append_keys::Key;
use crate::execution::producers::wire::{
    Form, NamedAppend, Place, ProducerAnswer, ProducerRequest,
};
use crate::execution::state_machine::Context;
use crate::message::batch::{Batch, BundleView, Request, RequestKind};
use crate::message::part::{Append, AppendFate, AppendReply};
use crate::types::ClientId;

/// What deduplicates an append, in addition to its session.
#[derive(Clone, Copy)]
pub(super) enum Guard<'a> {
    None,
    Key(Key),
    Name(NamedAppend<'a>),
}

pub(super) struct OrderedAppend<'a> {
    pub guard: Guard<'a>,
    /// The indexes of the append's operations among the decree's requests.
    pub indexes: Range<u32>,
    content: Content<'a>,
}

enum Content<'a> {
    Inline(&'a [u8]),
    Members {
        operations: Vec<&'a [u8]>,
        checksum: u128,
    },
}

impl<'a> OrderedAppend<'a> {
    /// None unless the request at `index` begins an append in this protocol version.
    pub fn read(
        request: &Request<'a>,
        index: u32,
        version: u32,
        take_members: impl FnOnce() -> Vec<&'a [u8]>,
    ) -> Option<OrderedAppend<'a>> {
        let (guard, checksum) = match request.kind {
            RequestKind::Part if let Some(append) = Append::parse(request.operation) => {
                return Rule::Appends.holds_in(version).then(|| OrderedAppend {
                    guard: append.key.map_or(Guard::None, Guard::Key),
                    indexes: index..index + 1,
                    content: Content::Inline(append.operation),
                });
            }
            RequestKind::Part if Rule::BatchedAppends.holds_in(version) => {
                let head = BatchHead::of(request)?;
                (head.key.map_or(Guard::None, Guard::Key), head.checksum)
            }
            RequestKind::Admin if Rule::NamedProducers.holds_in(version) => {
                let ProducerRequest::Append { head, checksum } =
                    ProducerRequest::parse(request.operation)?
                else {
                    return None;
                };
                (Guard::Name(head), u128::from_le_bytes(checksum))
            }
            _ => return None,
        };
        let operations = take_members();
        let count = u32::try_from(operations.len()).expect("a bundle has few requests");
        (count > 0).then_some(OrderedAppend {
            guard,
            indexes: index + 1..index + 1 + count,
            content: Content::Members {
                operations,
                checksum,
            },
        })
    }

    pub fn operations(&self) -> &[&'a [u8]] {
        match &self.content {
            Content::Inline(operation) => std::slice::from_ref(operation),
            Content::Members { operations, .. } => operations,
        }
    }

    pub fn count(&self) -> u32 {
        self.indexes.end - self.indexes.start
    }

    /// The number of requests in the append, including its head.
    pub fn requests(&self) -> usize {
        match &self.content {
            Content::Inline(_) => 1,
            Content::Members { operations, .. } => 1 + operations.len(),
        }
    }

    pub fn checksum(&self) -> u128 {
        match self.content {
            Content::Inline(operation) => xxh3_128(operation),
            Content::Members { checksum, .. } => checksum,
        }
    }

    pub fn first(&self, context: &Context) -> Place {
        Place {
            decree: context.decree.0,
            index: self.indexes.start,
        }
    }

    /// Whether the answer includes the state machine's reply. The replies to a batch are dropped.
    pub fn has_reply(&self) -> bool {
        match self.guard {
            Guard::Name(head) => head.form == Form::Single && self.count() == 1,
            _ => matches!(self.content, Content::Inline(_)),
        }
    }

    /// Overwrites `answer` with the confirmation that this append was executed with `reply`.
    pub fn write_answer(&self, context: &Context, reply: &[u8], answer: &mut Vec<u8>) {
        let reply = self.has_reply().then_some(reply);
        if let Guard::Name(head) = self.guard {
            let next = head.sequence + u64::from(self.count());
            ProducerAnswer::Appended {
                first: self.first(context),
                next,
                is_repeat: false,
                reply,
            }
            .write(context.reply_bytes_max, answer);
        } else {
            *answer = AppendReply {
                fate: AppendFate::Appended,
                decree: context.decree,
                index: self.indexes.start,
                reply,
            }
            .to_bytes(context.reply_bytes_max);
        }
    }

    /// Extracts the state machine's reply from an answer. None if the answer omits it.
    pub fn reply_in<'b>(&self, answer: &'b [u8]) -> Option<&'b [u8]> {
        if !matches!(self.guard, Guard::Name(_)) {
            return AppendReply::parse(answer)?.reply;
        }
        match ProducerAnswer::parse(answer)? {
            ProducerAnswer::Appended { reply, .. } => reply,
            _ => None,
        }
    }
}

/// A request that has an answer of its own.
pub(super) struct OrderedCall<'a> {
    pub client: ClientId,
    pub request: Request<'a>,
    /// Whether the request is the first operation under its seq.
    pub is_first: bool,
    pub append: Option<OrderedAppend<'a>>,
}

pub(super) fn calls_of(batch: &Batch, version: u32) -> impl Iterator<Item = OrderedCall<'_>> {
    let mut start = 0;
    batch.bundles().flat_map(move |bundle| {
        let calls = signed(bundle, version);
        let mut requests = marked_requests(&calls);
        let mut next = requests.next();
        let mut index = start + u32::from(calls.count < bundle.count);
        start += u32::try_from(bundle.count).expect("a bundle has few requests");
        std::iter::from_fn(move || {
            let Marked { request, is_first } = std::mem::replace(&mut next, requests.next())?;
            let append = OrderedAppend::read(&request, index, version, || {
                take_members(&request, &mut next, &mut requests)
            });
            index = append
                .as_ref()
                .map_or(index + 1, |append| append.indexes.end);
            Some(OrderedCall {
                client: bundle.client,
                request,
                is_first,
                append,
            })
        })
    })
}

#[derive(Clone, Copy)]
pub(super) struct Marked<'a> {
    pub request: Request<'a>,
    /// Whether the request is the first operation under its seq.
    pub is_first: bool,
}

#[inline]
pub(super) fn marked_requests<'a>(
    bundle: &BundleView<'a>,
) -> impl Iterator<Item = Marked<'a>> + use<'a> {
    bundle
        .marked_requests()
        .map(|(request, is_first)| Marked { request, is_first })
}

/// Takes the members of `head` from `next` and `rest`. Leaves the first other request in `next`.
pub(super) fn take_members<'a>(
    head: &Request<'_>,
    next: &mut Option<Marked<'a>>,
    rest: &mut impl Iterator<Item = Marked<'a>>,
) -> Vec<&'a [u8]> {
    let Some(first) = next.take_if(|next| is_member(head, &next.request)) else {
        return Vec::new();
    };
    let mut members = vec![first.request.operation];
    for marked in rest {
        if !is_member(head, &marked.request) {
            *next = Some(marked);
            break;
        }
        members.push(marked.request.operation);
    }
    members
}
