//! A conditional write from a plain read and a plain write, for the one leader that holds a lease.
//!
//! A late write could undo a newer one. So a write must be over before the lease ends, and before
//! the holder's next one begins.

use std::io;
use std::time::Duration;

use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::clock::Clock;
use super::memory::{Memory, Versioned};
use crate::types::Time;

/// A durable map without conditions, such as a disk that several machines reach.
pub trait PlainMemory {
    /// None if the key was never written.
    async fn read(&self, key: &str) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the whole value at once.
    async fn write(&self, key: &str, bytes: Vec<u8>) -> io::Result<()>;
    /// A write happens within this time after the leader looked at its clock, or never. That includes
    /// any suspension of the leader. **If this does not hold, the log can lose entries.**
    fn write_time_max(&self) -> Duration;
}

/// Makes a [`Memory`] of a [`PlainMemory`].
#[derive(Debug)]
pub struct Leased<P, C, L> {
    memory: P,
    clock: C,
    lease: L,
    /// Until when a write that failed or was dropped may still happen.
    in_doubt_until: Mutex<Time>,
}

impl<P: PlainMemory, C: Clock, L: Fn() -> Time> Leased<P, C, L> {
    /// `lease` says until when nobody else writes to this memory, such as [`Lock::valid_until`](super::Lock::valid_until).
    /// Let that lease run out, or wait for `write_time_max` before you release it.
    pub fn new(memory: P, clock: C, lease: L) -> Self {
        Leased {
            memory,
            clock,
            lease,
            in_doubt_until: Mutex::new(Time(0)),
        }
    }
}

impl<P: PlainMemory, C: Clock, L: Fn() -> Time> Memory for Leased<P, C, L> {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        let found = self.memory.read(key).await?;
        Ok(found.map(|bytes| Versioned {
            version: xxh3_128(&bytes).to_string(),
            bytes,
        }))
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        let mut in_doubt_until = self.in_doubt_until.lock().await;
        self.clock
            .sleep(in_doubt_until.since(self.clock.now()))
            .await;
        // One and the same lease must cover the read and the write.
        let lease_ends = (self.lease)();
        if self.read(key).await?.map(|found| found.version) != expected {
            return Ok(false);
        }
        let written_by = self.clock.now() + self.memory.write_time_max();
        if written_by >= lease_ends {
            return Err(io::Error::other(
                "the lease ends too soon for a write; renew it",
            ));
        }
        *in_doubt_until = written_by;
        self.memory.write(key, bytes).await?;
        *in_doubt_until = Time(0);
        Ok(true)
    }
}
