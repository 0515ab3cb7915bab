//! What the requests and answers of one connection take from the gateway's budget.
//!
//! A frame is read only within half of it. The other half is for unpacking frames that have arrived, so
//! requests that wait for memory cannot block those that would free it. Records for consumers take at
//! most a quarter, so slow consumers leave room for frames, and heavy producers leave room for records.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::budget::{Account, FREE_BYTES, bytes_max};
use crate::peer::Peer;

/// The budget has no queue.
pub(super) const RETRY_EVERY: Duration = Duration::from_millis(10);

/// What the answers of all consumers hold, beyond the free bytes of each.
static RECORD_BYTES: AtomicUsize = AtomicUsize::new(0);
/// How many charges wait for room.
static WAITERS: AtomicUsize = AtomicUsize::new(0);
/// An answer exists before the budget covers it. Those that wait for room share this many bytes.
static WAITING_ANSWERS: Semaphore = Semaphore::const_new(16 << 20);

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

/// The charge of an answer with records.
pub(super) struct RecordCharge(pub Charge);

#[derive(Clone, Copy)]
pub(super) enum Within {
    Half,
    Whole,
}

/// It counts in [`WAITERS`] until it drops.
struct Waiter;

/// Whether any request or answer waits for room.
pub(super) fn is_short() -> bool {
    WAITERS.load(Relaxed) > 0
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
            let _waiter = Waiter::new();
            sleep(RETRY_EVERY).await;
        }
        true
    }

    /// The same for an answer that exists already. It fails at once if too many others wait.
    #[must_use]
    pub async fn cover_answer(&mut self, bytes: usize, deadline: Instant) -> bool {
        if self.try_cover(bytes, Within::Whole) {
            return true;
        }
        let waiting = WAITING_ANSWERS.try_acquire_many(bytes.try_into().unwrap_or(u32::MAX));
        waiting.is_ok() && self.cover(bytes, Within::Whole, deadline).await
    }
}

impl RecordCharge {
    /// As for [`Charge::try_cover`].
    #[must_use]
    pub fn try_cover(&mut self, bytes: usize) -> bool {
        let more = bytes
            .saturating_sub(FREE_BYTES)
            .saturating_sub(self.counted());
        let fits = more == 0 || RECORD_BYTES.load(Relaxed) + more <= bytes_max() / 4;
        let is_covered = fits && self.0.try_cover(bytes, Within::Whole);
        if is_covered && more > 0 {
            RECORD_BYTES.fetch_add(more, Relaxed);
        }
        is_covered
    }

    fn counted(&self) -> usize {
        self.0.bytes.saturating_sub(FREE_BYTES)
    }
}

impl Waiter {
    fn new() -> Waiter {
        WAITERS.fetch_add(1, Relaxed);
        Waiter
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        WAITERS.fetch_sub(1, Relaxed);
    }
}

impl Drop for RecordCharge {
    fn drop(&mut self) {
        RECORD_BYTES.fetch_sub(self.counted(), Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let Held { account, bytes } = &mut *self.memory.held();
        *bytes -= self.bytes;
        account.shrink_to(*bytes);
    }
}
