//! The memory that all clients of this process may hold together: requests, queued commands, unread replies.
//!
//! Each client may always hold a little, so small requests are served while others have used up the rest.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The budget, unless [`set_bytes_max`] changes it.
pub const DEFAULT_BYTES: usize = 128 << 20;
pub(crate) const USED_UP: &str = "the gateway's memory for clients is used up; send less at a time, try again, or raise --memory";
/// What each account may hold outside of the budget. Bytes.
const FREE_BYTES: usize = 16 << 10;

static BYTES_MAX: AtomicUsize = AtomicUsize::new(DEFAULT_BYTES);
static USED: AtomicUsize = AtomicUsize::new(0);

/// Sets the budget of this process.
pub fn set_bytes_max(bytes: usize) {
    BYTES_MAX.store(bytes, Relaxed);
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

    /// It may grow while all accounts together hold at most this `part` of the budget.
    fn charge(&mut self, bytes: usize, part: usize) -> bool {
        if bytes == self.charged {
            return true;
        }
        let moved = |used: usize| {
            let used = (used - self.charged).checked_add(bytes)?;
            (bytes < self.charged || used <= BYTES_MAX.load(Relaxed) / part).then_some(used)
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
