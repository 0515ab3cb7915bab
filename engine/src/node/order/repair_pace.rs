//! How fast a repair runs. While the node executes requests, a repair keeps to a modest rate in small
//! pieces, because the loops of both nodes carry each piece between their other messages.

use std::time::{Duration, Instant};

use super::upkeep::Upkeep;
use crate::order::messages::PIECE_BYTES_MAX;
use crate::platform;

/// The node is busy if it executes this many decrees within that time.
const BUSY: (u64, Duration) = (10, Duration::from_millis(200));

#[derive(Default)]
pub(super) struct RepairPace {
    /// When it last looked at the node, and the newest decree then.
    sample: Option<(Instant, u64)>,
    is_busy: bool,
    /// When the bytes so far are paid for.
    due: Option<Instant>,
}

fn knob(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}

impl RepairPace {
    /// Waits after these bytes, and at least until the other jobs have had a turn.
    pub async fn rest(&mut self, upkeep: &Upkeep, bytes: u64) {
        let now = platform::now();
        if self.sample.is_none_or(|(at, _)| now - at >= BUSY.1) {
            let executed = upkeep.order.recent.lock().executed;
            let before = self.sample.replace((now, executed));
            self.is_busy = before.is_none_or(|(_, before)| executed >= before + BUSY.0);
        }
        let cost = Duration::from_micros(bytes / knob("K_RATE", 24));
        self.due = self
            .is_busy
            .then(|| now.max(self.due.unwrap_or(now) + cost));
        upkeep
            .sleep(self.due.map_or(Duration::ZERO, |due| due - now))
            .await;
    }

    /// Long links need large pieces, because few are in flight.
    pub fn piece_bytes(&self, round_trip: Option<Duration>) -> usize {
        let needed =
            round_trip.unwrap_or_default().as_micros() * u128::from(knob("K_RATE", 24)) / 2;
        let needed = usize::try_from(needed).ok().filter(|_| self.is_busy);
        needed.map_or(PIECE_BYTES_MAX, |bytes| {
            bytes.clamp(knob("K_PIECE", 128 << 10) as usize, PIECE_BYTES_MAX)
        })
    }
}
