//! The memory that all clients of this process may hold together: requests, queued commands, unread replies.
//!
//! Each client may always hold a little, so small requests are served while others have used up the rest.
//! Streams of the order bound themselves, and never take more than half of the budget from the others.
//! A client that finds no room takes that of stalled readers (`peer.rs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::peer::{Peer, evict_for_memory};

/// The budget, unless [`set_bytes_max`] changes it.
pub const DEFAULT_BYTES: usize = 128 << 20;
pub(crate) const USED_UP: &str = "the gateway's memory for clients is used up; send less at a time, try again, or raise --memory";
/// What each account may hold outside of the budget. Bytes.
pub(crate) const FREE_BYTES: usize = 16 << 10;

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
    /// The peer whose eviction would free this memory.
    peer: Option<Arc<Peer>>,
}

/// The bytes that the budget lacks.
struct Shortage(usize);

impl Account {
    /// For memory that stays held until this peer reads.
    pub fn of(peer: &Arc<Peer>) -> Account {
        Account {
            charged: 0,
            peer: Some(Arc::clone(peer)),
        }
    }

    /// Sets what it holds in all. Returns false, and changes nothing, if the budget has no room.
    #[must_use]
    pub fn hold(&mut self, bytes: usize) -> bool {
        self.charge_or_evict(bytes.saturating_sub(FREE_BYTES), 1)
    }

    /// The same for what can also wait: it leaves half of the budget to others.
    #[must_use]
    pub fn hold_within_half(&mut self, bytes: usize) -> bool {
        self.charge_or_evict(bytes.saturating_sub(FREE_BYTES), 2)
    }

    /// The same for a client that has yet to send the password. It evicts nobody.
    #[cfg(feature = "redis")]
    #[must_use]
    pub fn hold_as_stranger(&mut self, bytes: usize) -> bool {
        self.charge(bytes.saturating_sub(FREE_BYTES / 16), 64)
            .is_ok()
    }

    /// Returns all but this many bytes to the budget.
    pub fn shrink_to(&mut self, bytes: usize) {
        // This fails only after an eviction, which has returned everything.
        let _ = self.charge(bytes.saturating_sub(FREE_BYTES).min(self.charged), 1);
    }

    fn charge_or_evict(&mut self, bytes: usize, part: usize) -> bool {
        let Err(Shortage(shortage)) = self.charge(bytes, part) else {
            return true;
        };
        USED.fetch_sub(evict_for_memory(shortage, self.peer.as_deref()), Relaxed);
        self.charge(bytes, part).is_ok()
    }

    /// It may grow while all accounts together hold at most this `part` of what streams leave.
    fn charge(&mut self, bytes: usize, part: usize) -> Result<(), Shortage> {
        if bytes == self.charged {
            return Ok(());
        }
        let mut of_peer = self.peer.as_deref().map(Peer::charged);
        if of_peer.as_deref() == Some(&None) {
            // The peer is evicted, and no further eviction would help it.
            return Err(Shortage(usize::MAX));
        }
        let budget = bytes_max();
        let allowed = (budget - USED_BY_STREAMS.load(Relaxed).min(budget / 2)) / part;
        let moved = |used: usize| (used - self.charged).saturating_add(bytes);
        let if_fits = |used| Some(moved(used)).filter(|it| bytes < self.charged || *it <= allowed);
        USED.try_update(Relaxed, Relaxed, if_fits)
            .map_err(|used| Shortage(moved(used) - allowed))?;
        if let Some(Some(of_peer)) = of_peer.as_deref_mut() {
            *of_peer = moved(*of_peer);
        }
        self.charged = bytes;
        Ok(())
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
