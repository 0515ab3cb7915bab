//! One view of all appends in a body: single ones and batches, with a key, a name or neither.

use std::ops::Range;

use twostep_protocol::__private::Rule;
use xxhash_rust::xxh3::xxh3_128;

use super::senders::signed;
use crate::execution::append_batch::{BatchHead, is_member};
use crate::execution::append_keys::Key;
use crate::execution::meter::weight;
use crate::execution::producers::wire::{
    Form, NamedAppend, Place, ProducerAnswer, ProducerRequest,
};
use crate::execution::records::annex::Annex;
use crate::execution::records::answer::Details;
use crate::execution::records::compression::Compressed;
use crate::execution::retention::groups::wire::GroupRequest;
use crate::execution::retention::weight::annex_bytes;
use crate::execution::retention::wire::RetentionRequest;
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
    /// The indexes that the append's operations get if it runs.
    pub indexes: Range<u32>,
    content: Content<'a>,
    /// The request of its annex.
    pub annex_request: Option<&'a [u8]>,
    /// None also if the append is malformed.
    pub annex: Option<Annex<'a>>,
    /// Whether its annex is unreadable, or does not fit its members.
    pub is_malformed: bool,
}

enum Content<'a> {
    Inline(&'a [u8]),
    /// A compressed batch has none.
    Members {
        operations: Vec<&'a [u8]>,
        checksum: u128,
    },
}

impl<'a> OrderedAppend<'a> {
    /// None unless the request at `index` begins an append in this protocol version. Takes the other
    /// requests of the append from `next` and `rest`, and leaves the one after them in `next`.
    pub fn read(
        request: &Request<'a>,
        (index, version): (u32, u32),
        next: &mut Option<Marked<'a>>,
        rest: &mut impl Iterator<Item = Marked<'a>>,
    ) -> Option<OrderedAppend<'a>> {
        let mut members = |checksum| Content::Members {
            operations: take_members(request, next, rest),
            checksum,
        };
        let (guard, content) = match request.kind {
            RequestKind::Part if let Some(append) = Append::parse(request.operation) => {
                let guard = append.key.map_or(Guard::None, Guard::Key);
                let content = Content::Inline(append.operation);
                Rule::Appends
                    .holds_in(version)
                    .then_some((guard, content))?
            }
            RequestKind::Part if Rule::BatchedAppends.holds_in(version) => {
                let head = BatchHead::of(request)?;
                let guard = head.key.map_or(Guard::None, Guard::Key);
                (guard, members(head.checksum))
            }
            RequestKind::Admin if Rule::NamedProducers.holds_in(version) => {
                let ProducerRequest::Append { head, checksum } =
                    ProducerRequest::parse(request.operation)?
                else {
                    return None;
                };
                (Guard::Name(head), members(u128::from_le_bytes(checksum)))
            }
            _ => return None,
        };
        let annex = next.take_if(|next| {
            Rule::Records.holds_in(version)
                && Annex::is_meant_by(&next.request, (request.session, request.seq))
        });
        if annex.is_some() {
            *next = rest.next();
        }
        let annex = annex.map(|annex| annex.request.operation);
        OrderedAppend::new(guard, index, content, annex)
    }

    fn new(
        guard: Guard<'a>,
        index: u32,
        content: Content<'a>,
        annex_request: Option<&'a [u8]>,
    ) -> Option<OrderedAppend<'a>> {
        let (first, members) = match &content {
            Content::Inline(_) => (index, 1),
            Content::Members { operations, .. } => (index + 1, operations.len()),
        };
        let annex = annex_request.and_then(Annex::parse);
        let annex = annex.filter(|annex| annex.compressed.is_some() == (members == 0));
        let members = u32::try_from(members).expect("a bundle has few requests");
        let count = (annex.and_then(|it| it.compressed)).map_or(members, |it| it.count);
        (members > 0 || annex_request.is_some()).then(|| OrderedAppend {
            guard,
            indexes: first..first.saturating_add(count),
            content,
            annex_request,
            annex,
            is_malformed: annex_request.is_some() && annex.is_none(),
        })
    }

    /// The operations that the body has uncompressed.
    pub fn members(&self) -> &[&'a [u8]] {
        match &self.content {
            Content::Inline(operation) => std::slice::from_ref(operation),
            Content::Members { operations, .. } => operations,
        }
    }

    pub fn compressed(&self) -> Option<Compressed<'a>> {
        self.annex?.compressed
    }

    pub fn count(&self) -> u32 {
        self.indexes.end - self.indexes.start
    }

    /// Whether its head is a request of its own, and holds no operation.
    pub fn has_head(&self) -> bool {
        matches!(self.content, Content::Members { .. })
    }

    /// The number of requests in the append, including its head and its annex.
    pub fn requests(&self) -> usize {
        usize::from(self.has_head())
            + self.members().len()
            + usize::from(self.annex_request.is_some())
    }

    /// The indexes that the note lists if the append does not run. A compressed batch then has only one.
    pub fn skipped(&self) -> impl Iterator<Item = u32> + use<> {
        (self.indexes.start..).take(self.requests() - usize::from(self.has_head()))
    }

    /// How many indexes it takes beyond one for each request, if it runs.
    pub fn extra_indexes(&self) -> u32 {
        self.compressed().map_or(0, |it| it.count - 1)
    }

    /// What it counts for the retention and the quota.
    pub fn counted_bytes(&self) -> u64 {
        let members: u64 = self.members().iter().map(|bytes| weight(bytes)).sum();
        members + self.annex.as_ref().map_or(0, annex_bytes)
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
            _ => {
                !self.has_head()
                    || self.count() == 1 && self.annex.is_some_and(|it| it.wishes.reply)
            }
        }
    }

    /// Whether its client reads details before a reply. Without an annex, it may be of an earlier release.
    pub fn takes_details(&self) -> bool {
        self.annex_request.is_some()
    }

    /// Adds the agreed time, if the client has asked for it.
    pub fn timed(&self, details: Option<Details>, time: Option<u64>) -> Option<Details> {
        let time = time.filter(|_| self.annex.is_some_and(|it| it.wishes.time));
        details.map(|details| Details { time, ..details })
    }

    /// Overwrites `answer` with the confirmation that this append was executed with `reply`.
    pub fn write_answer(
        &self,
        context: &Context,
        details: Option<Details>,
        reply: &[u8],
        answer: &mut Vec<u8>,
    ) {
        let reply = self.has_reply().then_some(reply);
        let details = self.timed(details, Some(context.time.0));
        if let Guard::Name(head) = self.guard {
            let next = head.sequence + u64::from(self.count());
            ProducerAnswer::Appended {
                first: self.first(context),
                next,
                is_repeat: false,
                reply,
            }
            .write_with(details, context.reply_bytes_max, answer);
        } else {
            let reply = AppendReply {
                fate: AppendFate::Appended,
                decree: context.decree,
                index: self.indexes.start,
                reply,
            };
            *answer = match details.filter(|_| self.takes_details()) {
                Some(details) => details.answer(reply, context.reply_bytes_max),
                None => reply.to_bytes(context.reply_bytes_max),
            };
        }
    }

    /// Extracts the state machine's reply from an answer. None if the answer omits it.
    pub fn reply_in<'b>(&self, answer: &'b [u8]) -> Option<&'b [u8]> {
        if !matches!(self.guard, Guard::Name(_)) {
            return Details::parse_answer(answer)?.0.reply;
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
    pub append: Option<OrderedAppend<'a>>,
}

impl OrderedCall<'_> {
    /// Whether it moves a named consumer, or concerns a group or its lease. No append depends on that.
    pub fn is_commit(&self, version: u32) -> bool {
        let bytes = self.request.operation;
        let moves = |request| matches!(request, RetentionRequest::Commit { .. });
        self.request.kind == RequestKind::Admin
            && (Rule::AgreedRetention.holds_in(version)
                && RetentionRequest::parse(bytes).is_some_and(moves)
                || Rule::Groups.holds_in(version) && GroupRequest::parse(bytes).is_some())
    }
}

/// The calls of a decree, with the indexes that they get if all of them run.
pub(super) fn calls_of(batch: &Batch, version: u32) -> impl Iterator<Item = OrderedCall<'_>> {
    let mut bundles = batch.bundles();
    let mut present = None;
    let mut index = 0_u32;
    std::iter::from_fn(move || {
        loop {
            if let Some((client, next, requests)) = &mut present
                && let Some(Marked { request, .. }) =
                    std::mem::replace(next, Iterator::next(requests))
            {
                let append = OrderedAppend::read(&request, (index, version), next, requests);
                index = append.as_ref().map_or(index + 1, |append| {
                    let is_annex_last = append.annex.is_some() && append.compressed().is_none();
                    append.indexes.end + u32::from(is_annex_last)
                });
                return Some(OrderedCall {
                    client: *client,
                    request,
                    append,
                });
            }
            let bundle = bundles.next()?;
            let calls = signed(bundle, version);
            index += u32::from(calls.count < bundle.count);
            let mut requests = marked_requests(&calls);
            present = Some((bundle.client, requests.next(), requests));
        }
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
fn take_members<'a>(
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
