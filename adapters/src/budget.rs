//! The memory that all clients of this process may hold together: requests, queued commands, unread replies.
//!
//! Each client may always hold a little, so small requests are served while others have used up the rest.
//! Streams of the order bound themselves, and never take more than half of the budget from the others.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The budget, unless [`set_bytes_max`] changes it.
pub const DEFAULT_BYTES: usize = 128 << 20;
pub(crate) const USED_UP: &str = "the gateway's memory for clients is used up; send less at a time, try again, or raise --memory";
/// What each account may hold outside of the budget. Bytes.
const FREE_BYTES: usize = 16 << 10;

static BYTES_MAX: AtomicUsize = AtomicUsize::new(DEFAULT_BYTES);
static USED: AtomicUsize = AtomicUsize::new(0);
static USED_BY_STREAMS: AtomicUsize = AtomicUsize::new(0);

/// Sets the budget of this process.
pub fn set_bytes_max(bytes: usize) {
    BYTES_MAX.store(bytes, Relaxed);
}

pub(crate) fn bytes_max() -> usize {
    BYTES_MAX.load(Relaxed)
}

/// What streams of the order hold in one place. The budget never refuses it.
#[cfg(feature = "order")]
#[derive(Debug, Default)]
pub(crate) struct StreamAccount {
    charged: usize,
}

#[cfg(feature = "order")]
impl StreamAccount {
    /// Sets what it holds in all.
    pub fn hold(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.charged, bytes);
        USED_BY_STREAMS.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }
}

#[cfg(feature = "order")]
impl Drop for StreamAccount {
    fn drop(&mut self) {
        self.hold(0);
    }
}

/// What one client or one piece of work holds.
#[derive(Debug, Default)]
pub(crate) struct Account {
    charged: usize,
}

impl Account {
    /// Sets what it holds in all. Returns false, and changes nothing, if the budget has no room.
    #[must_use]
    pub fn hold(&mut self, bytes: usize) -> bool {
        self.charge(bytes.saturating_sub(FREE_BYTES), 1)
    }

    /// The same for what can also wait: it leaves half of the budget to others.
    #[cfg(feature = "redis")]
    #[must_use]
    pub fn hold_if_ample(&mut self, bytes: usize) -> bool {
        self.charge(bytes.saturating_sub(FREE_BYTES), 2)
    }

    /// The same for a client that has yet to send the password.
    #[cfg(feature = "redis")]
    #[must_use]
    pub fn hold_as_stranger(&mut self, bytes: usize) -> bool {
        self.charge(bytes.saturating_sub(FREE_BYTES / 16), 64)
    }

    /// It may grow while all accounts together hold at most this `part` of what streams leave.
    fn charge(&mut self, bytes: usize, part: usize) -> bool {
        if bytes == self.charged {
            return true;
        }
        let budget = bytes_max();
        let left = budget - USED_BY_STREAMS.load(Relaxed).min(budget / 2);
        let moved = |used: usize| {
            let used = (used - self.charged).checked_add(bytes)?;
            (bytes < self.charged || used <= left / part).then_some(used)
        };
        let fits = USED.fetch_update(Relaxed, Relaxed, moved).is_ok();
        if fits {
            self.charged = bytes;
        }
        fits
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.charge(0, 1);
    }
}
