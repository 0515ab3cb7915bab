//! The results of a load.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// The largest latency that the histogram distinguishes. Microseconds.
const LATENCY_US_MAX: u64 = 120_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Sample {
    /// Which second, from 1.
    pub second: u64,
    pub operations: u64,
    /// Per second of its true length.
    pub ops_per_s: f64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub errors: u64,
    pub unknown: u64,
    /// Calls under way at its end.
    pub in_flight: u64,
}

/// A share of the calls, and the longest latency among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Percentile {
    pub percent: f64,
    pub us: u64,
}

/// The percentiles of a report, if there are enough calls for them.
const PERCENTS: [f64; 16] = [
    1.0, 5.0, 10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 98.0, 99.0, 99.5, 99.8, 99.9, 99.95, 99.99,
    99.999,
];

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct LoadReport {
    /// The keys of the sessions' counters, which are still in the store.
    #[serde(skip)]
    pub counter_keys: Vec<Vec<u8>>,
    pub sessions: u32,
    pub pipeline: usize,
    /// The requested calls per second; null in a closed loop.
    pub rate: Option<u64>,
    pub op_bytes: usize,
    /// From the first call to the last reply.
    pub seconds: f64,
    pub operations: u64,
    pub ops_per_s: f64,
    /// Latencies count from the intended time of a call to its f+1st equal reply. Microseconds.
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
    /// Ascending.
    pub percentiles: Vec<Percentile>,
    /// From the start of the load until its first commit; it opens its sessions first.
    /// Microseconds.
    pub first_commit_us: u64,
    /// The longest time without a commit of any session. Microseconds.
    pub longest_pause_us: u64,
    /// CPU time of the load's thread, from the first call to the last reply. Seconds.
    pub client_cpu_s: f64,
    /// Calls that were rejected, or whose reply does not fit their operation.
    pub errors: u64,
    /// Calls that were sent and whose outcome is unknown.
    pub unknown: u64,
    /// Calls that were not sent before their deadline.
    pub busy: u64,
    /// See [`crate::exactly_once`].
    pub gaps: u64,
    /// See [`crate::exactly_once`].
    pub duplicates: u64,
    /// Sessions whose key could not be read at the end.
    pub unverified: u32,
    /// Whether the replies were checked; if not, gaps, duplicates and unverified mean nothing.
    pub checked: bool,
    pub bundles: u64,
    /// Bundles that were retransmitted, signed, because no reply came in time.
    pub retries: u64,
    pub first_error: Option<String>,
}

impl LoadReport {
    /// Several loads of one kind in one report: sums of counts, medians of latencies and rates, and
    /// the longest latency and pause.
    pub fn together(loads: &[LoadReport]) -> LoadReport {
        let Some(first) = loads.first() else {
            return LoadReport::default();
        };
        let mut all = first.clone();
        for load in &loads[1..] {
            all.counter_keys.extend_from_slice(&load.counter_keys);
            all.seconds += load.seconds;
            all.operations += load.operations;
            all.client_cpu_s += load.client_cpu_s;
            all.errors += load.errors;
            all.unknown += load.unknown;
            all.busy += load.busy;
            all.gaps += load.gaps;
            all.duplicates += load.duplicates;
            all.unverified += load.unverified;
            all.bundles += load.bundles;
            all.retries += load.retries;
            all.max_us = all.max_us.max(load.max_us);
            all.longest_pause_us = all.longest_pause_us.max(load.longest_pause_us);
            all.first_error = all.first_error.or_else(|| load.first_error.clone());
        }
        let middle = |figure: fn(&LoadReport) -> u64| {
            let mut figures: Vec<u64> = loads.iter().map(figure).collect();
            figures.sort_unstable();
            figures[figures.len() / 2]
        };
        all.p50_us = middle(|load| load.p50_us);
        if let Some(load) = loads.iter().find(|load| load.p50_us == all.p50_us) {
            all.percentiles.clone_from(&load.percentiles);
        }
        all.p99_us = middle(|load| load.p99_us);
        all.p999_us = middle(|load| load.p999_us);
        let mut rates: Vec<f64> = loads.iter().map(|load| load.ops_per_s).collect();
        rates.sort_unstable_by(f64::total_cmp);
        all.ops_per_s = rates[rates.len() / 2];
        all
    }

    /// Whether every call was executed exactly once, as far as the replies show.
    pub fn is_clean(&self) -> bool {
        self.errors == 0 && self.gaps == 0 && self.duplicates == 0 && self.unverified == 0
    }

    pub(crate) fn paused(&mut self, pause: Duration) {
        self.longest_pause_us = self.longest_pause_us.max(micros(pause));
    }
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The latencies of the current second, and of all before.
pub(crate) struct Latencies {
    second: Histogram<u64>,
    total: Histogram<u64>,
    /// The latest latency and its count. The calls of a bundle usually take equally long.
    run: (Duration, u64),
}

impl Latencies {
    pub(crate) fn new() -> Latencies {
        let histogram =
            || Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("bounds of a histogram");
        Latencies {
            second: histogram(),
            total: histogram(),
            run: (Duration::ZERO, 0),
        }
    }

    pub(crate) fn record(&mut self, latency: Duration) {
        if latency != self.run.0 {
            self.end_run();
        }
        self.run = (latency, self.run.1 + 1);
    }

    fn end_run(&mut self) {
        let (latency, count) = std::mem::take(&mut self.run);
        if count > 0 {
            self.record_many(latency, count);
        }
    }

    pub(crate) fn record_many(&mut self, latency: Duration, count: u64) {
        self.second.saturating_record_n(micros(latency), count);
    }

    /// Ends the second; returns its count, p50 and p99.
    pub(crate) fn end_second(&mut self) -> (u64, u64, u64) {
        self.end_run();
        let (count, p50, p99) = (
            self.second.len(),
            quantile(&self.second, 0.5),
            quantile(&self.second, 0.99),
        );
        self.total.add(&self.second).expect("equal bounds");
        self.second.reset();
        (count, p50, p99)
    }

    /// Of all ended seconds.
    pub(crate) fn mean_us(&self) -> f64 {
        self.total.mean()
    }

    /// Writes count and percentiles of all calls into the report.
    pub(crate) fn finish(&mut self, report: &mut LoadReport) {
        self.end_second();
        report.operations = self.total.len();
        report.p50_us = quantile(&self.total, 0.5);
        report.p99_us = quantile(&self.total, 0.99);
        report.p999_us = quantile(&self.total, 0.999);
        report.max_us = self.total.max();
        let calls = self.total.len() as f64;
        report.percentiles = PERCENTS
            .into_iter()
            .filter(|percent| calls * (100.0 - percent) >= 100.0)
            .map(|percent| Percentile {
                percent,
                us: quantile(&self.total, percent / 100.0),
            })
            .collect();
    }
}

/// CPU time of the calling thread, user and system.
pub(crate) fn thread_cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

fn quantile(histogram: &Histogram<u64>, quantile: f64) -> u64 {
    if histogram.is_empty() {
        0
    } else {
        histogram.value_at_quantile(quantile)
    }
}

/// `count` per second of `time`; 0 if no time has passed.
pub(crate) fn per_second(count: u64, time: Duration) -> f64 {
    if time.is_zero() {
        return 0.0;
    }
    count as f64 / time.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_add_up_to_the_total() {
        let mut latencies = Latencies::new();
        (1..=99).for_each(|_| latencies.record(Duration::from_micros(100)));
        assert_eq!(latencies.end_second(), (99, 100, 100));
        assert_eq!(latencies.end_second(), (0, 0, 0));
        latencies.record(Duration::from_secs(3600));
        let mut report = LoadReport::default();
        latencies.finish(&mut report);
        assert_eq!((report.operations, report.p50_us), (100, 100));
        let percents: Vec<f64> = report.percentiles.iter().map(|one| one.percent).collect();
        assert_eq!(
            percents.last(),
            Some(&99.0),
            "100 calls have no rarer percentile"
        );
        assert!(
            report.max_us >= LATENCY_US_MAX,
            "a latency above the bound counts as the bound"
        );
    }
}
