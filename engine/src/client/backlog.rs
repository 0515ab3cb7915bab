//! The operations of a producer that wait for a batch. They stand in one ring, as a call has them.

use std::collections::VecDeque;

use crate::execution::append_batch::{BatchHead, member_header};

/// A ring that is mostly empty keeps this much memory while its producer is busy.
const KEPT_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    members: VecDeque<u8>,
    /// The bytes of each member, with its header.
    lengths: VecDeque<usize>,
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub fn len(&self) -> usize {
        self.lengths.len()
    }

    pub fn bytes(&self) -> usize {
        self.members.len()
    }

    pub fn push(&mut self, operation: &[u8]) {
        self.members.extend(&member_header(operation));
        self.members.extend(operation);
        self.lengths
            .push_back(BatchHead::MEMBER_BYTES + operation.len());
    }

    /// Moves the oldest members to `call`: up to `bytes_max`, but at least one. Returns their number.
    pub fn take(&mut self, bytes_max: usize, call: &mut Vec<u8>) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        while count < BatchHead::MEMBERS_MAX
            && let Some(length) = self
                .lengths
                .pop_front_if(|length| count == 0 || bytes + *length <= bytes_max)
        {
            count += 1;
            bytes += length;
        }
        let (front, back) = self.members.as_slices();
        let in_front = bytes.min(front.len());
        call.reserve_exact(bytes);
        call.extend_from_slice(&front[..in_front]);
        call.extend_from_slice(&back[..bytes - in_front]);
        self.members.drain(..bytes);
        let needed = KEPT_BYTES_MAX.max(2 * self.bytes());
        if self.members.capacity() > 2 * needed {
            self.members.shrink_to(needed);
            self.lengths.shrink_to(2 * self.len());
        }
        count
    }
}
