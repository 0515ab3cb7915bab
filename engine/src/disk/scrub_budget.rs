//! How often and how fast the scrubs of one node read. They run on two threads, and share one rate.

#![expect(clippy::disallowed_types, reason = "its callers say what time it is")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::lock;

/// The automatic period of a store with up to 1 MiB.
pub(crate) const SHORT_PERIOD: Duration = Duration::from_secs(5);
const LONG_PERIOD: Duration = Duration::from_hours(24);
/// A pass is late once it exceeds its period by a quarter, and by this time.
const GRACE_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScrubOptions {
    /// 0 lets the size of each store decide.
    pub period_s: u64,
    /// With its default value, the rate rises as far as the periods need.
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
    /// The present or the last pass of each job.
    passes: Mutex<BTreeMap<&'static str, Pass>>,
    pub read_bytes: AtomicU64,
    /// Repairs of the database that the node's status does not count yet.
    pub uncounted_repairs: AtomicU64,
}

/// What a pass over one store needs, as far as that is known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pass {
    pub bytes: u64,
    pub time: Duration,
}

impl ScrubBudget {
    pub fn new(options: ScrubOptions) -> ScrubBudget {
        ScrubBudget {
            options,
            ..ScrubBudget::default()
        }
    }

    pub fn on_pass(&self, job: &'static str, pass: Pass) {
        lock(&self.passes).insert(job, pass);
    }

    fn bytes_per_s(&self) -> u64 {
        let rate = self.options.bytes_per_s;
        if rate != ScrubOptions::default().bytes_per_s {
            return rate;
        }
        let passes = lock(&self.passes);
        let needs = passes
            .values()
            .map(|it| it.bytes / self.period(it.bytes).as_secs());
        // A store grows during its pass.
        rate.max(needs.sum::<u64>().saturating_mul(5) / 4)
    }

    /// By how much the slowest pass exceeds its period, or will at this rate. An automatic period
    /// promises only its upper bound.
    pub fn lateness(&self) -> Option<Duration> {
        let rate = self.bytes_per_s();
        let period = self.period(u64::MAX);
        let passes = lock(&self.passes);
        let time = |pass: &Pass| pass.time.max(Duration::from_secs(pass.bytes / rate));
        let lateness = passes.values().map(time).max()?.checked_sub(period)?;
        Some(lateness).filter(|it| *it > GRACE_MIN.max(period / 4))
    }

    /// Counts a read. Returns how long its scrub must wait before the next one.
    pub fn spend(&self, bytes: u64, now: Instant) -> Duration {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        let cost = bytes.saturating_mul(1_000_000) / self.bytes_per_s();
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
    fn the_default_rate_keeps_the_period_and_a_bound_reports_a_late_pass() {
        let week = Pass {
            bytes: 6_000_000_000_000,
            time: Duration::ZERO,
        };
        let budget = ScrubBudget::default();
        budget.on_pass("order", week);
        assert_eq!(budget.bytes_per_s() / 1_000_000, 86);
        assert_eq!(budget.lateness(), None);
        let time = 2 * LONG_PERIOD;
        budget.on_pass("order", Pass { time, ..week });
        assert_eq!(budget.lateness(), Some(LONG_PERIOD));

        let bounded = ScrubBudget::new(ScrubOptions {
            period_s: 0,
            bytes_per_s: 5_000_000,
        });
        bounded.on_pass("order", week);
        assert_eq!(bounded.lateness().unwrap().as_secs() / 86_400, 12);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any time will do")]
    fn all_scrubs_share_the_rate_and_a_rest_earns_no_burst() {
        let (budget, now) = (ScrubBudget::default(), Instant::now());
        let waits = [now, now, now + LONG_PERIOD].map(|at| budget.spend(4 << 20, at).as_secs());
        assert_eq!(waits, [1, 2, 1]);
    }
}
