//! The operations of a decree with their batches and producers, one at a time and without copies.

use super::append_batch::{BatchHead, is_member};
use super::notes::ExecutedDecree;
use super::producers::wire::ProducerRequest;
use crate::message::batch::{BundleView, Request, RequestKind};
use crate::types::{ClientId, Decree, Timestamp};

/// An executed operation, with all that a stream can tell about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub decree: Decree,
    pub index: u32,
    pub client: ClientId,
    pub time: Timestamp,
    pub operation: &'a [u8],
    /// Also true for an operation that is in no batch.
    pub ends_batch: bool,
    pub ends_decree: bool,
    /// The name, and the sequence of this operation.
    pub producer: Option<(&'a str, u64)>,
}

/// Where a request stands in its call.
#[derive(Clone, Copy, Default)]
struct Membership<'a> {
    /// 0 for a head, and outside of batches.
    behind_head: u32,
    producer: Option<(&'a str, u64)>,
}

impl ExecutedDecree {
    /// The same operations as [`operations`](Self::operations).
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let requests = (0_u32..).zip(self.batch.bundles().flat_map(memberships));
        let executed = requests.filter_map(|(index, (client, request, member))| {
            let operation = self.note.operation_of(index, &request)?;
            Some((index, member, client, operation))
        });
        let mut executed = executed.peekable();
        std::iter::from_fn(move || {
            let (index, member, client, operation) = executed.next()?;
            let next_call = executed
                .peek()
                .map(|(index, member, ..)| index - member.behind_head);
            Some(Entry {
                decree: Decree(self.note.decree),
                index,
                client,
                time: Timestamp(self.note.time),
                operation,
                ends_batch: next_call != Some(index - member.behind_head),
                ends_decree: next_call.is_none(),
                producer: member.producer,
            })
        })
    }
}

fn memberships(
    bundle: BundleView<'_>,
) -> impl Iterator<Item = (ClientId, Request<'_>, Membership<'_>)> {
    let mut batch = None;
    bundle.marked_requests().map(move |(request, _)| {
        let Some((head, member)) = batch.filter(|(head, _)| is_member(head, &request)) else {
            batch = Membership::first_behind(&request).map(|first| (request, first));
            return (bundle.client, request, Membership::default());
        };
        batch = Some((head, Membership::next(member)));
        (bundle.client, request, member)
    })
}

impl<'a> Membership<'a> {
    /// None unless the request is the head of a batch.
    fn first_behind(head: &Request<'a>) -> Option<Membership<'a>> {
        let producer = match head.kind {
            RequestKind::Admin => match ProducerRequest::parse(head.operation)? {
                ProducerRequest::Append { head, .. } => Some((head.name, head.sequence)),
                _ => return None,
            },
            _ => BatchHead::of(head).map(|_| None)?,
        };
        Some(Membership {
            behind_head: 1,
            producer,
        })
    }

    fn next(self) -> Membership<'a> {
        // A refused append may name any sequence.
        let next = |(name, sequence)| (name, u64::saturating_add(sequence, 1));
        Membership {
            behind_head: self.behind_head + 1,
            producer: self.producer.map(next),
        }
    }
}
