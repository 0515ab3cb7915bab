//! Time and chance. The simulator has its own.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::types::Time;

/// What a leader needs of its machine. The safety of a log does not depend on the time.
pub trait Clock {
    /// Never goes back, and goes on while the machine sleeps.
    fn now(&self) -> Time;
    /// Waits at least this long.
    async fn sleep(&self, time: Duration);
    /// Must differ between leaders and between calls.
    fn random(&self) -> u64;
}

/// The real one. It needs a tokio runtime with timers.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Time {
        Time(0) + Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("Linux has random bytes once it has started")
    }
}
