//! A lease on a register. Its value is the holder's time to live and its random name, or nothing.
//!
//! A contender takes over once it has seen the same entry for that long. The holder counts from
//! before it wrote the entry, and stops a tenth early. So the clocks may show any times, and their
//! rates may differ by a tenth.

use std::time::Duration;

use super::clock::Clock;
use super::leader::{Leader, PassiveError};
use super::log::Log;
use super::memory::Memory;
use crate::types::Time;

const POLL_EVERY: Duration = Duration::from_millis(200);

/// A held lock. If it is dropped, it runs out.
#[derive(Debug)]
pub struct Lock<'a, M, C> {
    log: Log<'a, M, C>,
    ttl: Duration,
    /// What this holder writes.
    value: Vec<u8>,
    /// The number of the holder's newest entry.
    entry: u64,
    valid_until: Time,
}

impl<M: Memory, C: Clock> Leader<M, C> {
    /// Waits for a lock. Contenders have no order.
    ///
    /// # Cancel safety
    /// A dropped call may have taken the lock, which then runs out after `ttl`. The next call
    /// starts over, and so does its wait for a dead holder.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Lock<'_, M, C>, PassiveError> {
        let mut lock = Lock {
            log: self.log_in("locks", name)?,
            ttl,
            value: postcard::to_vec(&(ttl, self.clock.random())).expect("memory takes any numbers"),
            entry: 0,
            valid_until: Time(0),
        };
        let mut free_at = Time(0);
        loop {
            let (entry, value) = lock.log.last().await?;
            if std::mem::replace(&mut lock.entry, entry) != entry {
                free_at = self.clock.now() + postcard::from_bytes(&value).unwrap_or_default();
            }
            if self.clock.now() >= free_at {
                match lock.renew().await {
                    Err(PassiveError::Lost) => {}
                    outcome => return outcome.map(|()| lock),
                }
            }
            self.clock.sleep(POLL_EVERY).await;
        }
    }
}

impl<M: Memory, C: Clock> Lock<'_, M, C> {
    /// Above the numbers of all earlier holders.
    pub fn fence(&self) -> u64 {
        self.entry
    }

    /// Nobody else holds the lock before this time of the leader's clock.
    pub fn valid_until(&self) -> Time {
        self.valid_until
    }

    /// Extends the lease. Fails with [`PassiveError::Lost`] if another leader has taken over.
    ///
    /// # Cancel safety
    /// A drop keeps the lock, but does not extend [`valid_until`](Self::valid_until). The next call
    /// starts over.
    pub async fn renew(&mut self) -> Result<(), PassiveError> {
        let begun = self.log.leader.clock.now();
        if !self.write(&self.value.clone()).await? {
            return Err(PassiveError::Lost);
        }
        (self.entry, self.valid_until) = (self.entry + 1, begun + (self.ttl - self.ttl / 10));
        Ok(())
    }

    /// Lets the next one have it at once.
    ///
    /// # Cancel safety
    /// After a drop, the lock is released or runs out.
    pub async fn release(mut self) -> Result<(), PassiveError> {
        self.write(&[]).await.map(drop)
    }

    /// Returns false if another leader has taken over.
    async fn write(&mut self, value: &[u8]) -> Result<bool, PassiveError> {
        while !self.log.append_after(self.entry, value).await? {
            // A renewal that failed or was dropped may have taken effect.
            if self.log.get(self.entry + 1).await?.as_ref() != Some(&self.value) {
                return Ok(false);
            }
            self.entry += 1;
        }
        Ok(true)
    }
}
