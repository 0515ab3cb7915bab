//! Keeps the repair below the rate that admins have set. Without one, only the low priority of its thread
//! and the fetcher's window hold it back.

use std::time::{Duration, Instant};

use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::platform;

/// A waiting repair looks this often whether the rate has changed.
const LOOKS_PER_S: u64 = 4;
/// Time that the repair has left unused counts for at most this long.
const BURST: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct RepairRate {
    /// The rate has covered all fetched bytes at this time.
    covered_at: Option<Instant>,
}

impl RepairRate {
    /// Waits until the rate covers these bytes, and at least until the other jobs have had a turn.
    pub async fn spend(&mut self, upkeep: &Upkeep, mut bytes: u64) {
        upkeep.sleep(Duration::ZERO).await;
        while bytes > 0 {
            let Some(rate) = upkeep.order.recent.settings().repair_bytes_per_s else {
                self.covered_at = None;
                return;
            };
            let step = bytes.min(rate / LOOKS_PER_S);
            let now = platform::now();
            let earliest = now.checked_sub(BURST).unwrap_or(now);
            let from = self.covered_at.map_or(now, |at| at.max(earliest));
            let until = from + Duration::from_secs_f64(step as f64 / rate as f64);
            self.covered_at = Some(until);
            bytes -= step;
            lock(&upkeep.repair).on_step();
            upkeep.sleep(until.saturating_duration_since(now)).await;
        }
    }
}
