//! How far the repair has come, and when it will end.
//!
//! A node does not know the size of the decrees that it lacks. The marks of the retention table tell what
//! their operations count, so both the work that is left and the work that is done use that measure.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::node::observe::watchdog::Work;
use crate::platform;

/// About what a decree without operations takes on disk.
const DECREE_BYTES: u64 = 280;
/// The forecast follows the rate of this time.
const RECENT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct RepairProgress {
    /// Rises while the repair fetches, or waits for its rate.
    steps: u64,
    done: u64,
    /// The share of `done` in a part that has not joined the order yet.
    incoming: u64,
    /// What was done at recent times, the oldest first.
    samples: VecDeque<(Instant, u64)>,
}

impl RepairProgress {
    pub fn on_step(&mut self) {
        self.steps += 1;
    }

    pub fn on_part_ended(&mut self) {
        self.incoming = 0;
    }

    /// Returns how many seconds the `lacking` work takes at the recent rate. None while nothing advances.
    fn forecast(&mut self, lacking: u64, now: Instant) -> Option<u64> {
        if lacking == 0 {
            self.samples.clear();
            return None;
        }
        self.samples.retain(|(at, _)| now - *at <= RECENT);
        self.samples.push_back((now, self.done));
        let (since, before) = self.samples[0];
        let left = u128::from(lacking.saturating_sub(self.incoming));
        let millis = (left * (now - since).as_millis()).checked_div((self.done - before).into())?;
        u64::try_from(millis.div_ceil(1000)).ok()
    }
}

impl Upkeep {
    fn work_of(&self, decrees: &Range<u64>) -> u64 {
        let operations = self.order.recent.retention().bytes_of(decrees);
        operations + (decrees.end - decrees.start) * DECREE_BYTES
    }

    /// The repair has written these decrees into its incoming part.
    pub fn on_fetched(&self, decrees: &Range<u64>) {
        let work = self.work_of(decrees);
        let mut progress = lock(&self.repair);
        progress.done += work;
        progress.incoming += work;
        progress.on_step();
    }

    /// Updates the forecast and the watchdog.
    pub fn watch_repair(&self) {
        let is_due = self.order.storage().is_some_and(|it| it.lacking > 0);
        let contents = self.shelf.lock();
        let gaps = contents.gaps().iter().filter(|_| is_due);
        let lacking = Vec::from_iter(gaps.flat_map(|gap| contents.lost().gaps(gap)));
        drop(contents);
        let work = lacking.iter().map(|gap| self.work_of(gap)).sum();
        let now = platform::now();
        let mut progress = lock(&self.repair);
        self.order.health.figures().repair_seconds = progress.forecast(work, now);
        let position = is_due.then_some(progress.steps);
        self.order.watchdog.note(Work::Repair, position, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forecast_follows_the_rate_of_the_last_minute() {
        let start = platform::now();
        let mut progress = RepairProgress::default();
        let mut forecast = |second, done, lacking| {
            progress.done = done;
            progress.forecast(lacking, start + Duration::from_secs(second))
        };
        assert_eq!(forecast(0, 0, 9000), None);
        assert_eq!(forecast(10, 1000, 8000), Some(80));
        assert_eq!(forecast(70, 1600, 7400), Some(740));
        assert_eq!(forecast(130, 1600, 7400), None);
    }
}
