//! Lets the calls of one bundle share one turn of the client's loop.
//!
//! While the pacer holds calls back, a few more would not leave any sooner. So they do not wake the
//! loop, which finds them in the turn that sends the others.

use std::sync::atomic::{AtomicUsize, Ordering};

/// So many more bytes wake the loop. They are a small part of a bundle that would leave at once.
const GATHERED_BYTES: usize = 16 << 10;

/// The bytes that may still be queued without a wake-up. Each access also writes. So a caller that
/// finds some left has queued its call before the [`end`](Self::end) that begins the next turn.
#[derive(Debug, Default)]
pub(super) struct Gathering(AtomicUsize);

impl Gathering {
    /// The loop has set a timer for calls that wait.
    pub fn begin(&self) {
        self.0.swap(GATHERED_BYTES, Ordering::AcqRel);
    }

    /// The loop is about to empty its queue.
    pub fn end(&self) {
        self.0.swap(0, Ordering::AcqRel);
    }

    /// Counts a call that is in the queue. Returns false if its caller must wake the loop.
    pub fn takes(&self, bytes: usize) -> bool {
        let before = self.0.update(Ordering::AcqRel, Ordering::Acquire, |left| {
            left.saturating_sub(bytes)
        });
        before > bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_wakes_the_loop_unless_it_fits_a_batch_that_waits() {
        let gathering = Gathering::default();
        assert!(!gathering.takes(0));
        gathering.begin();
        assert_eq!(
            [GATHERED_BYTES - 2, 1, 1, 0].map(|bytes| gathering.takes(bytes)),
            [true, true, false, false]
        );
        gathering.begin();
        gathering.end();
        assert!(!gathering.takes(1));
    }
}
