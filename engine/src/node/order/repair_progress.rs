//! How far the repair has come, and when it will end.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The forecast follows the rate of this time.
const RECENT: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct RepairProgress {
    /// Rises while the repair fetches, or waits for its rate.
    pub steps: u64,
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

    pub fn on_fetched(&mut self, work: u64) {
        self.done += work;
        self.incoming += work;
        self.on_step();
    }

    pub fn on_part_ended(&mut self) {
        self.incoming = 0;
    }

    /// Returns how many seconds the `lacking` work takes at the recent rate. None while nothing advances.
    pub fn forecast(&mut self, lacking: u64, now: Instant) -> Option<u64> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform;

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
