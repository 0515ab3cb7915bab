//! How often and how fast the scrubs of one node read. They run on two threads, and share one rate.

#![expect(clippy::disallowed_types, reason = "its callers say what time it is")]

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::lock;

/// The automatic period of a store with up to 1 MiB.
pub(crate) const SHORT_PERIOD: Duration = Duration::from_secs(5);
const LONG_PERIOD: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScrubOptions {
    /// 0 lets the size of each store decide.
    pub period_s: u64,
    pub bytes_per_s: u64,
}

impl Default for ScrubOptions {
    fn default() -> ScrubOptions {
        ScrubOptions {
            period_s: 0,
            bytes_per_s: 4 << 20,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ScrubBudget {
    pub options: ScrubOptions,
    /// The rate has covered all reads at this time.
    free_at: Mutex<Option<Instant>>,
    pub read_bytes: AtomicU64,
    /// Repairs of the database that the node's status does not count yet.
    pub uncounted_repairs: AtomicU64,
}

impl ScrubBudget {
    pub fn new(options: ScrubOptions) -> ScrubBudget {
        ScrubBudget {
            options,
            ..ScrubBudget::default()
        }
    }

    /// Counts a read. Returns how long its scrub must wait before the next one.
    pub fn spend(&self, bytes: u64, now: Instant) -> Duration {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        let cost = bytes.saturating_mul(1_000_000) / self.options.bytes_per_s;
        let mut free_at = lock(&self.free_at);
        let begin = free_at.map_or(now, |at| at.max(now));
        *free_at.insert(begin + Duration::from_micros(cost)) - now
    }

    /// The time from the beginning of a pass over this many bytes to the beginning of the next one.
    ///
    /// The automatic period grows with the square of the size. So a small store is checked within
    /// seconds, and a large one does not keep an idle disk busy.
    pub fn period(&self, bytes: u64) -> Duration {
        if self.options.period_s > 0 {
            return Duration::from_secs(self.options.period_s);
        }
        let squared_mib = u32::try_from((bytes >> 10).saturating_pow(2) >> 20).unwrap_or(u32::MAX);
        (SHORT_PERIOD * squared_mib).clamp(SHORT_PERIOD, LONG_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_automatic_period_is_between_five_seconds_and_a_day() {
        let seconds = |bytes| ScrubBudget::default().period(bytes).as_secs();
        let sizes = [0, 1 << 20, 10 << 20, 50 << 20, 132 << 20, u64::MAX];
        assert_eq!(sizes.map(seconds), [5, 5, 500, 12_500, 86_400, 86_400]);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any time will do")]
    fn all_scrubs_share_the_rate_and_a_rest_earns_no_burst() {
        let (budget, now) = (ScrubBudget::default(), Instant::now());
        let waits = [now, now, now + LONG_PERIOD].map(|at| budget.spend(4 << 20, at).as_secs());
        assert_eq!(waits, [1, 2, 1]);
    }
}
