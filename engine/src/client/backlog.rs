//! The operations of a producer that wait for a batch. They stand in one ring, as a call has them.

use std::collections::VecDeque;

use super::records::draft::Filling;
use crate::execution::append_batch::BatchHead;
use crate::execution::records::attributes::{GAP_BYTES_MAX, ListWriter, entry_of};
use crate::execution::records::members::member_header;
use crate::execution::records::record::Record;

/// A ring that is mostly empty keeps this much memory while its producer is busy.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// An operation for a producer, with all that it may have.
#[derive(Debug, Default)]
pub struct Queued<'a> {
    operation: &'a [u8],
    attributes: Vec<u8>,
    mark: &'a [u8],
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    members: VecDeque<u8>,
    /// The attributes and the mark of each operation.
    extras: VecDeque<u8>,
    lengths: VecDeque<Lengths>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Lengths {
    /// With its header.
    member: usize,
    attributes: usize,
    mark: usize,
}

impl<'a> Queued<'a> {
    /// A plain operation.
    pub fn of_operation(operation: &'a [u8]) -> Queued<'a> {
        Queued {
            operation,
            ..Queued::default()
        }
    }

    /// The mark is empty, or has at most 128 bytes.
    pub fn of_record(record: &'a Record, mark: &'a [u8]) -> Queued<'a> {
        Queued {
            operation: record.operation(),
            attributes: entry_of(record),
            mark,
        }
    }

    /// The most that it takes in a batch, beside the header of a member.
    pub fn bytes(&self) -> usize {
        self.lengths().total() - BatchHead::MEMBER_BYTES
    }

    /// What counts towards `operation_bytes_max`.
    pub(super) fn record_bytes(&self) -> usize {
        let prefix = self.attributes.iter().position(|byte| byte & 0x80 == 0);
        self.operation.len() + self.attributes.len() - prefix.map_or(0, |last| last + 1)
    }

    pub(super) fn is_plain(&self) -> bool {
        self.attributes.is_empty() && self.mark.is_empty()
    }

    fn lengths(&self) -> Lengths {
        Lengths {
            member: BatchHead::MEMBER_BYTES + self.operation.len(),
            attributes: self.attributes.len(),
            mark: self.mark.len(),
        }
    }
}

impl Lengths {
    fn total(self) -> usize {
        self.member + self.attributes + GAP_BYTES_MAX * usize::from(self.attributes > 0) + self.mark
    }
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub fn len(&self) -> usize {
        self.lengths.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, queued: &Queued<'_>) {
        self.members.extend(&member_header(queued.operation));
        self.members.extend(queued.operation);
        if !queued.is_plain() {
            self.extras.extend(&queued.attributes);
            self.extras.extend(queued.mark);
        }
        self.bytes += queued.lengths().total();
        self.lengths.push_back(queued.lengths());
    }

    /// Moves the oldest members to `call`, and then their attributes: up to `bytes_max`, but at least
    /// one. The batch has the mark of its last operation.
    pub fn take(&mut self, bytes_max: usize, call: &mut Vec<u8>) -> Filling {
        let (mut count, mut bytes, mut members) = (0, 0, 0);
        for one in self.lengths.iter().take(BatchHead::MEMBERS_MAX) {
            if count > 0 && bytes + one.total() > bytes_max {
                break;
            }
            count += 1;
            bytes += one.total();
            members += one.member;
        }
        let (front, back) = self.members.as_slices();
        let in_front = members.min(front.len());
        call.reserve_exact(bytes);
        call.extend_from_slice(&front[..in_front]);
        call.extend_from_slice(&back[..members - in_front]);
        self.members.drain(..members);
        self.bytes -= bytes;
        let (attributes_at, mut list, mut mark) = (call.len(), ListWriter::default(), Vec::new());
        for one in self.lengths.drain(..count).take_while(|_| bytes > members) {
            list.add(self.extras.drain(..one.attributes), call);
            mark.clear();
            mark.extend(self.extras.drain(..one.mark));
        }
        let needed = KEPT_BYTES_MAX.max(2 * self.bytes);
        if self.members.capacity() + self.extras.capacity() > 2 * needed {
            self.members.shrink_to(needed);
            self.extras.shrink_to(2 * self.extras.len());
            self.lengths.shrink_to(2 * self.len());
        }
        Filling {
            count,
            attribute_bytes: call.len() - attributes_at,
            mark,
        }
    }
}
