//! The memory of the streams that lag.
//!
//! | rule | why |
//! |---|---|
//! | a stream waits only while it has no lease | no deadlock |
//! | leases are granted in the order of their requests | no starvation |
//! | the whole pool covers any need | a decree that exceeds it flows, in one stream at a time |

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::budget::StreamAccount;

const UNIT_BYTES: usize = 16 << 10;
/// A window of 256 KiB, and a piece of that size.
const SHARE_BYTES_MIN: usize = 544 << 10;
/// A window of 16 MiB, and a piece.
const SHARE_BYTES_MAX: usize = 18 << 20;

pub(super) struct LeasePool {
    free: Semaphore,
    units: u32,
    holders: AtomicUsize,
    waiters: AtomicUsize,
}

pub(super) struct Lease<'a> {
    pool: &'a LeasePool,
    units: SemaphorePermit<'a>,
    account: StreamAccount,
    _holder: Counted<'a>,
}

impl LeasePool {
    pub fn new(bytes: usize) -> LeasePool {
        let units = u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX);
        LeasePool {
            free: Semaphore::new(units as usize),
            units,
            holders: AtomicUsize::new(0),
            waiters: AtomicUsize::new(0),
        }
    }

    /// Waits for at least this many bytes.
    pub async fn lease(&self, bytes: usize) -> Lease<'_> {
        let _waiter = Counted::new(&self.waiters);
        let units = self.units_for(bytes.max(SHARE_BYTES_MIN));
        let units = self.free.acquire_many(units).await;
        Lease {
            pool: self,
            units: units.expect("the pool never closes"),
            account: StreamAccount::default(),
            _holder: Counted::new(&self.holders),
        }
    }

    /// It leaves one share for the next stream.
    fn fair_bytes(&self) -> usize {
        let shares = self.holders.load(Relaxed) + self.waiters.load(Relaxed) + 1;
        (self.units as usize * UNIT_BYTES / shares).clamp(SHARE_BYTES_MIN, SHARE_BYTES_MAX)
    }

    fn units_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT_BYTES)).map_or(self.units, |it| it.min(self.units))
    }
}

impl Lease<'_> {
    /// Moves towards the fair share, or towards `bytes` if that is more. It takes only what is free.
    pub fn resize(&mut self, bytes: usize) {
        let pool = self.pool;
        let wanted = pool.units_for(bytes.max(pool.fair_bytes())) as usize;
        let held = self.units.num_permits();
        drop(self.units.split(held.saturating_sub(wanted)));
        let more = wanted
            .saturating_sub(held)
            .min(pool.free.available_permits());
        if let Ok(more) = pool
            .free
            .try_acquire_many(pool.units_for(more * UNIT_BYTES))
        {
            self.units.merge(more);
        }
        self.account.hold(self.bytes());
    }

    pub fn covers(&self, bytes: usize) -> bool {
        self.pool.units_for(bytes) as usize <= self.units.num_permits()
    }

    /// The part of it that its holder should plan to use.
    pub fn fair_bytes(&self) -> usize {
        self.bytes().min(self.pool.fair_bytes())
    }

    /// Whether another stream waits for memory.
    pub fn is_wanted(&self) -> bool {
        self.pool.waiters.load(Relaxed) > 0
    }

    fn bytes(&self) -> usize {
        self.units.num_permits() * UNIT_BYTES
    }
}

/// Adds 1 to a count while it lives.
struct Counted<'a>(&'a AtomicUsize);

impl Counted<'_> {
    fn new(count: &AtomicUsize) -> Counted<'_> {
        count.fetch_add(1, Relaxed);
        Counted(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_need_beyond_the_pool_is_met_alone_and_nobody_overtakes_it() {
        let pool = LeasePool::new(4 << 20);
        let mut first = pool.lease(0).now_or_never().unwrap();
        first.resize(0);
        assert!(first.bytes() == 2 << 20 && !first.is_wanted());
        let (mut huge, mut small) = (pin!(pool.lease(1 << 30)), pin!(pool.lease(0)));
        assert!(huge.as_mut().now_or_never().is_none() && small.as_mut().now_or_never().is_none());
        first.resize(3 << 20);
        assert!(!first.covers(3 << 20) && first.is_wanted());
        drop(first);
        let mut huge = huge.now_or_never().unwrap();
        assert!(huge.covers(1 << 30) && small.as_mut().now_or_never().is_none());
        huge.resize(0);
        assert!(small.now_or_never().is_some() && !huge.is_wanted());
    }
}
