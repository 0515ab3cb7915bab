//! What the requests and answers of one connection take from the gateway's budget.
//!
//! Frames and records for consumers stay within half of it. The other half is for unpacking frames
//! that have arrived, so requests that wait for memory cannot block those that would free it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::budget::Account;
use crate::peer::Peer;

/// The budget has no queue.
pub(super) const RETRY_EVERY: Duration = Duration::from_millis(10);

#[derive(Clone)]
pub(super) struct Memory(Arc<Mutex<Held>>);

struct Held {
    account: Account,
    bytes: usize,
}

/// Returns its bytes when it drops.
pub(super) struct Charge {
    memory: Memory,
    bytes: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Within {
    Half,
    Whole,
}

impl Memory {
    pub fn of(peer: &Arc<Peer>) -> Memory {
        Memory(Arc::new(Mutex::new(Held {
            account: Account::of(peer),
            bytes: 0,
        })))
    }

    pub fn bytes(&self) -> usize {
        self.held().bytes
    }

    /// It has no bytes yet.
    pub fn charge(&self) -> Charge {
        Charge {
            memory: self.clone(),
            bytes: 0,
        }
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Charge {
    /// Makes it at least this large. Returns false, and changes nothing, if the budget has no room.
    #[must_use]
    pub fn try_cover(&mut self, bytes: usize, within: Within) -> bool {
        if bytes <= self.bytes {
            return true;
        }
        let mut held = self.memory.held();
        let all = held.bytes - self.bytes + bytes;
        let fits = match within {
            Within::Half => held.account.hold_within_half(all),
            Within::Whole => held.account.hold(all),
        };
        if fits {
            held.bytes = all;
            self.bytes = bytes;
        }
        fits
    }

    /// The same, but it waits for room until the deadline.
    #[must_use]
    pub async fn cover(&mut self, bytes: usize, within: Within, deadline: Instant) -> bool {
        while !self.try_cover(bytes, within) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(RETRY_EVERY).await;
        }
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let Held { account, bytes } = &mut *self.memory.held();
        *bytes -= self.bytes;
        account.shrink_to(*bytes);
    }
}
