//! Throttles the repair while the node executes requests. Time spent waiting for a core or for the
//! disk counts as work, so the repair slows down when these are scarce.

use std::time::{Duration, Instant};

use super::upkeep::Upkeep;
use crate::order::messages::PIECE_BYTES_MAX;
use crate::platform;

/// The node is busy as soon as it has executed this many decrees in one period.
const BUSY_DECREES: u64 = 10;
const PERIOD: Duration = Duration::from_millis(200);
/// The node stays busy for this long, because calls come in bursts.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// A busy node pauses its repair for this multiple of the time that the last step took.
const REST_FACTOR: u32 = 15;
const REST_MAX: Duration = Duration::from_millis(250);
/// A busy node asks for small pieces, because each piece delays other messages on both nodes'
/// loops.
const BUSY_PIECE_BYTES: usize = 256 << 10;
/// Few pieces are in flight, so a longer round trip needs full-size pieces for throughput.
const SHORT_ROUND_TRIP: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct RepairPace {
    period: Option<PeriodStart>,
    busy_until: Option<Instant>,
    pub is_busy: bool,
    /// The time worked since the last pause.
    worked: Duration,
}

#[derive(Clone, Copy)]
struct PeriodStart {
    at: Instant,
    /// The newest executed decree at that time.
    executed: u64,
}

impl RepairPace {
    pub fn work<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let began = platform::now();
        let result = work();
        self.worked += platform::since(began);
        result
    }

    /// Waits at least until the other jobs have had a turn.
    pub async fn rest(&mut self, upkeep: &Upkeep) {
        let executed = upkeep.order.recent.lock().executed;
        self.observe(executed, platform::now());
        let factor = if self.is_busy { REST_FACTOR } else { 0 };
        let worked = std::mem::take(&mut self.worked);
        upkeep.sleep(REST_MAX.min(worked * factor)).await;
    }

    fn observe(&mut self, executed: u64, now: Instant) {
        match self.period {
            // Assume that the node is busy until the first period is measured.
            None => self.busy_until = Some(now + PERIOD),
            Some(start) if executed >= start.executed + BUSY_DECREES => {
                self.busy_until = Some(now + BUSY_FOR);
            }
            Some(_) => {}
        }
        if self.period.is_none_or(|start| now - start.at >= PERIOD) {
            self.period = Some(PeriodStart { at: now, executed });
        }
        self.is_busy = Some(now) < self.busy_until;
    }

    pub fn piece_bytes(&self, round_trip: Option<Duration>) -> usize {
        match self.is_busy && round_trip < Some(SHORT_ROUND_TRIP) {
            true => BUSY_PIECE_BYTES,
            false => PIECE_BYTES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_calls_slows_a_repair_at_once_and_for_a_second() {
        let mut pace = RepairPace::default();
        let start = platform::now();
        for (ms, executed, is_busy) in [
            (0, 100, true),
            (200, 109, false),
            (400, 118, false),
            (420, 128, true),
            (600, 128, true),
            (1500, 128, true),
            (1600, 128, false),
        ] {
            pace.observe(executed, start + Duration::from_millis(ms));
            assert_eq!(pace.is_busy, is_busy, "at {ms} ms");
        }
    }
}
