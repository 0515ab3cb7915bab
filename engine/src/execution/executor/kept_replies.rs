//! The replies of the state machine to a decree that it has executed tentatively.
//!
//! After the decision, the decree takes the usual way through the tables. These replies then stand in
//! for the state machine, so the results cannot differ from those of a learner that has waited.

use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(super) struct KeptReplies {
    bytes: Vec<u8>,
    /// One for each operation or append, in the order of the batch.
    lengths: VecDeque<usize>,
    taken_bytes: usize,
}

impl KeptReplies {
    pub fn push(&mut self, reply: &[u8]) {
        self.bytes.extend_from_slice(reply);
        self.lengths.push_back(reply.len());
    }

    /// Overwrites `reply` with the oldest one.
    pub fn take(&mut self, reply: &mut Vec<u8>) {
        let length = self.lengths.pop_front();
        let end = self.taken_bytes + length.expect("the state machine has executed this call");
        self.bytes[self.taken_bytes..end].clone_into(reply);
        self.taken_bytes = end;
    }

    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }
}
