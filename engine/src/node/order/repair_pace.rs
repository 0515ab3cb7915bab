//! How fast a repair runs. While the node executes requests, a repair works only a part of the time. Its
//! waits for a core or for the disk count as work, so it slows down where these are scarce.

use std::time::{Duration, Instant};

use super::upkeep::Upkeep;
use crate::order::messages::PIECE_BYTES_MAX;
use crate::platform;

/// The node is busy if it executes this many decrees between two looks.
const BUSY_DECREES: u64 = 10;
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A busy node then rests this many times as long as it has worked.
const REST_FACTOR: u32 = 7;
const REST_MAX: Duration = Duration::from_millis(250);
/// Its pieces are small, because the loops of both nodes carry each one between their other messages.
const BUSY_PIECE_BYTES: usize = 256 << 10;
/// Few pieces are in flight, so longer round trips need full ones.
const NEAR: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct RepairPace {
    /// When it last looked at the node, and the newest decree then.
    look: Option<(Instant, u64)>,
    pub is_busy: bool,
    /// Since the last rest.
    worked: Duration,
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
        let now = platform::now();
        if self.look.is_none_or(|(at, _)| now - at >= LOOK_EVERY) {
            let executed = upkeep.order.recent.lock().executed;
            let before = self.look.replace((now, executed));
            self.is_busy = before.is_none_or(|(_, before)| executed >= before + BUSY_DECREES);
        }
        let factor = if self.is_busy { REST_FACTOR } else { 0 };
        let worked = std::mem::take(&mut self.worked);
        upkeep.sleep(REST_MAX.min(worked * factor)).await;
    }

    pub fn piece_bytes(&self, round_trip: Option<Duration>) -> usize {
        match self.is_busy && round_trip < Some(NEAR) {
            true => BUSY_PIECE_BYTES,
            false => PIECE_BYTES_MAX,
        }
    }
}
