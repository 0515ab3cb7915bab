//! The operations of a decree with their batches, producers, attributes and offsets. Only those of
//! compressed batches are copied.

use std::ops::Range;

use super::append_batch::{BatchHead, is_member};
use super::notes::{Delivered, ExecutedDecree};
use super::numbering::Numbering;
use super::producers::wire::ProducerRequest;
use super::records::attributes::{AttributeList, Attributes};
use super::records::members::take_member;
use super::stream::OrderedOperation;
use crate::message::batch::{Request, RequestKind};
use crate::types::{ClientId, Decree, Timestamp};

/// An executed operation, with all that a stream can tell about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub decree: Decree,
    pub index: u32,
    /// None before protocol version 5.
    pub offset: Option<u64>,
    pub client: ClientId,
    pub time: Timestamp,
    pub operation: &'a [u8],
    pub attributes: Attributes<'a>,
    /// Also true for an operation that is in no batch.
    pub ends_batch: bool,
    pub ends_decree: bool,
    /// The name, and the sequence of this operation.
    pub producer: Option<(&'a str, u64)>,
}

/// Consecutive calls of a decree, with their batches decompressed.
#[derive(Debug)]
pub struct Unpacked {
    pub decree: ExecutedDecree,
    /// That of the decree's first operation.
    pub first_offset: Option<u64>,
    /// How many operations the whole decree has.
    pub operations: u64,
    /// It ends with `u32::MAX`, or at the head of the next compressed batch.
    pub indexes: Range<u32>,
    contents: Vec<Content>,
}

/// What the annex of one call holds.
#[derive(Debug)]
struct Content {
    head: u32,
    /// The members of a compressed batch, and then the attributes.
    bytes: Vec<u8>,
    attributes_at: usize,
}

/// The call whose requests are being read.
#[derive(Clone, Copy, Default)]
struct Call<'a> {
    /// None unless it is a batch.
    head: Option<Request<'a>>,
    index: u32,
    producer: Option<(&'a str, u64)>,
    members: &'a [u8],
    attributes: AttributeList<'a>,
}

impl<'a> Entry<'a> {
    /// For a page of protocol version 1, which knows no batches.
    pub(crate) fn plain(one: &'a OrderedOperation) -> Entry<'a> {
        Entry {
            decree: one.decree,
            index: one.index,
            offset: None,
            client: one.client,
            time: one.time,
            operation: &one.operation,
            attributes: Attributes::default(),
            ends_batch: true,
            ends_decree: false,
            producer: None,
        }
    }
}

impl Unpacked {
    /// All of a decree. None if this release cannot read a batch that the note counts as appended.
    pub fn whole(decree: ExecutedDecree) -> Option<Unpacked> {
        Unpacked::part(decree, 0, usize::MAX).ok()
    }

    /// Begins with the call that has the index `from`, and ends before a compressed batch once it has
    /// decompressed `bytes_max`. An error returns the decree.
    pub fn part(
        decree: ExecutedDecree,
        from: u32,
        bytes_max: usize,
    ) -> Result<Unpacked, Box<ExecutedDecree>> {
        let (mut contents, mut end, mut bytes) = (Vec::new(), u32::MAX, 0);
        let (mut operations, mut is_readable) = (0, true);
        decree.note.walk(&decree.batch, |index, _, delivered| {
            operations += u64::from(delivered.count());
            let Delivered::Annex { head, annex } = delivered else {
                return;
            };
            if index + delivered.count().max(1) <= from || end != u32::MAX {
                return;
            }
            let mut content = Content {
                head,
                bytes: Vec::new(),
                attributes_at: 0,
            };
            match annex.compressed {
                None if annex.stored.is_empty() => return,
                None => content.bytes = annex.stored.to_vec(),
                Some(_) if bytes >= bytes_max.max(1) => return end = head,
                Some(compressed) => {
                    let read = compressed.decompress(&mut content.bytes);
                    is_readable &= read.is_some();
                    content.attributes_at = read.map_or(0, |it| it.members.len());
                    bytes += compressed.content_bytes;
                }
            }
            contents.push(content);
        });
        if !is_readable {
            return Err(decree.into());
        }
        Ok(Unpacked {
            decree,
            first_offset: None,
            operations,
            indexes: from..end,
            contents,
        })
    }

    pub fn ends_decree(&self) -> bool {
        self.indexes.end == u32::MAX
    }

    /// What it holds beside the decree.
    pub fn unpacked_bytes(&self) -> usize {
        let each = self.contents.iter();
        each.map(|it| size_of_val(it) + it.bytes.len()).sum()
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> + Send {
        let wanted = self.indexes.clone();
        let all = self.entries_with_calls();
        let mut all = (all.skip_while(move |(one, _)| one.index < wanted.start))
            .take_while(move |(one, _)| one.index < wanted.end)
            .peekable();
        std::iter::from_fn(move || {
            let (entry, call) = all.next()?;
            let next_call = all.peek().map(|(_, call)| *call);
            Some(Entry {
                ends_batch: next_call != Some(call),
                ends_decree: next_call.is_none() && self.ends_decree(),
                ..entry
            })
        })
    }

    /// Each with the index at which its call begins. It leaves out batches that are still compressed.
    fn entries_with_calls(&self) -> impl Iterator<Item = (Entry<'_>, u32)> + Send {
        let note = &self.decree.note;
        let mut requests = self.decree.batch.bundles().flat_map(|bundle| {
            let places = bundle.marked_requests().enumerate();
            places.map(move |(place, (request, _))| (bundle.client, place == 0, request))
        });
        let mut numbering = Numbering::new(&note.skipped);
        let mut contents = self.contents.iter().peekable();
        let mut call = Call::default();
        // The client and the next index, while the members of a compressed batch are due.
        let mut within = None;
        let mut count = 0;
        std::iter::from_fn(move || {
            let (client, index, operation) = loop {
                if let Some((client, index)) = within.take()
                    && let Some(operation) = take_member(&mut call.members)
                {
                    within = Some((client, index + 1));
                    break (client, index, operation);
                }
                let (client, begins_bundle, request) = requests.next()?;
                if begins_bundle {
                    numbering.begin_bundle();
                    call.head = None;
                }
                let numbered = numbering.number(&request);
                if let Some(compressed) = numbered.annex.and_then(|annex| annex.compressed) {
                    within = Some((client, numbered.index));
                    count += u64::from(compressed.count) * u64::from(call.members.is_empty());
                    continue;
                }
                if !call.head.is_some_and(|head| is_member(&head, &request)) {
                    let content = contents.next_if(|it| it.head == numbered.index);
                    call = Call::begin(request, numbered.index, content);
                }
                if let Some(operation) = note.operation_of(numbered.index, &request) {
                    break (client, numbered.index, operation);
                } else if numbered.index > call.index {
                    call.advance();
                }
            };
            let (producer, attributes) = call.advance();
            count += 1;
            let entry = Entry {
                decree: Decree(note.decree),
                index,
                offset: self.first_offset.map(|it| it.saturating_add(count - 1)),
                client,
                time: Timestamp(note.time),
                operation,
                attributes,
                ends_batch: false,
                ends_decree: false,
                producer,
            };
            Some((entry, call.index))
        })
    }
}

impl<'a> Call<'a> {
    fn begin(request: Request<'a>, index: u32, content: Option<&'a Content>) -> Call<'a> {
        let producer = match request.kind {
            RequestKind::Admin => match ProducerRequest::parse(request.operation) {
                Some(ProducerRequest::Append { head, .. }) => Some((head.name, head.sequence)),
                _ => None,
            },
            _ => None,
        };
        let is_head = producer.is_some() || BatchHead::of(&request).is_some();
        let parts = content.map(|it| it.bytes.split_at(it.attributes_at));
        let (members, attributes) = parts.unwrap_or_default();
        Call {
            head: is_head.then_some(request),
            index,
            producer,
            members,
            attributes: AttributeList::new(attributes),
        }
    }

    /// Returns the producer and the attributes of the next operation.
    #[inline]
    fn advance(&mut self) -> (Option<(&'a str, u64)>, Attributes<'a>) {
        let producer = self.producer;
        // A refused append may name any sequence.
        self.producer = producer.map(|(name, sequence)| (name, sequence.saturating_add(1)));
        (producer, self.attributes.take().unwrap_or_default())
    }
}
