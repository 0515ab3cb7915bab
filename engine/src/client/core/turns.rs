//! The order in which sessions send their new calls (protocol.md section 3, *In flight*).
//!
//! Sessions take turns, but short calls pass a long one until they have as many bytes as it has. So a
//! commit does not wait for a burst of its own client, and short calls starve no long one.

use std::collections::VecDeque;

use crate::client::receipts::LARGE_BYTES;

/// Sessions, by their index.
#[derive(Debug, Default)]
pub(super) struct Turns {
    short: VecDeque<u32>,
    /// Each with the length of its next call.
    long: VecDeque<(u32, usize)>,
    /// The bytes that have passed the first of `long`.
    passed: usize,
}

impl Turns {
    pub fn is_empty(&self) -> bool {
        self.short.is_empty() && self.long.is_empty()
    }

    /// `bytes`: the length of the session's next call.
    pub fn push(&mut self, session: u32, bytes: usize) {
        if bytes < LARGE_BYTES {
            self.short.push_back(session);
        } else {
            self.long.push_back((session, bytes));
        }
    }

    pub fn first(&self) -> Option<u32> {
        self.due_long().or(self.short.front().copied())
    }

    /// The [first](Self::first) session has sent this many bytes, and its turn is over.
    pub fn pop(&mut self, sent: usize) {
        if self.due_long().is_some() {
            self.long.pop_front();
            self.passed = 0;
        } else {
            self.short.pop_front();
            self.passed += if self.long.is_empty() { 0 } else { sent };
        }
    }

    /// The first session did not fit into a bundle. Later calls must not pass it.
    pub fn keep_first(&mut self) {
        if self.due_long().is_some() {
            self.passed = usize::MAX;
        }
    }

    fn due_long(&self) -> Option<u32> {
        let (session, bytes) = *self.long.front()?;
        (self.short.is_empty() || self.passed >= bytes).then_some(session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_call_that_did_not_fit_begins_the_next_bundle() {
        let mut turns = Turns::default();
        turns.push(0, 1 << 20);
        turns.keep_first();
        turns.push(1, 100);
        assert_eq!(turns.first(), Some(0));
        turns.pop(1 << 20);
        turns.push(2, 1 << 20);
        assert_eq!(turns.first(), Some(1));
    }

    #[test]
    fn short_calls_pass_a_long_one_by_its_length() {
        let mut turns = Turns::default();
        let lengths = [20_000, 30_000, 9000, 9000, 9000, 9000, 9000];
        for (session, bytes) in (0..).zip(lengths) {
            turns.push(session, bytes);
        }
        let order = Vec::from_iter(std::iter::from_fn(|| {
            let session = turns.first()?;
            turns.pop(lengths[session as usize]);
            Some(session)
        }));
        assert_eq!(order, [2, 3, 4, 0, 5, 6, 1]);
    }
}
