//! The wall clock of a host, for [`Input::Clock`](crate::machine::Input::Clock) and for the client.

#![expect(clippy::disallowed_types, reason = "hosts read the clock")]

use std::time::{Duration, SystemTime};

use twostep_net::ClockOffset;

use crate::platform;
use crate::types::{Time, Timestamp};

const READ_EVERY: Duration = Duration::from_millis(100);
/// The machine hears of the clock if it differs from what the machine expects by more than this.
const TOLD_ABOVE_NS: u64 = 1_000_000;

pub(crate) struct WallClock {
    /// Tests shift it.
    offset: ClockOffset,
    read_at: Option<Time>,
    /// How far the clock was ahead of the node's time when the machine heard of it. Nanoseconds.
    told: u64,
}

impl WallClock {
    pub fn new(offset: ClockOffset) -> WallClock {
        WallClock {
            offset,
            read_at: None,
            told: 0,
        }
    }

    /// A new machine has to hear of the clock.
    pub fn begin(&mut self) {
        (self.read_at, self.told) = (None, 0);
    }

    /// What the clock shows, once it was read.
    pub fn shows(&self, now: Time) -> Option<Timestamp> {
        self.read_at
            .map(|_| Timestamp(now.0.saturating_add(self.told)))
    }

    /// What the machine needs to hear, if anything. Most calls do not read the clock.
    pub fn read(&mut self, now: Time) -> Option<Timestamp> {
        if self.read_at.is_some_and(|at| now.since(at) < READ_EVERY) {
            return None;
        }
        self.read_at = Some(now);
        let clock = self.offset.apply(platform::wall_clock());
        let clock = clock.duration_since(SystemTime::UNIX_EPOCH);
        let clock = Timestamp::NONE + clock.unwrap_or_default();
        let ahead = clock.0.saturating_sub(now.0);
        if ahead.abs_diff(self.told) <= TOLD_ABOVE_NS {
            return None;
        }
        self.told = ahead;
        Some(clock)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_hears_of_its_clock_once_and_after_jumps() {
        let offset = ClockOffset::default();
        let mut clock = WallClock::new(offset.clone());
        let first = clock.read(Time(0)).expect("it knows nothing yet");
        assert_eq!(clock.read(Time(1)), None);
        offset.set_ms(3_600_000);
        let later = Time(0) + READ_EVERY;
        assert_eq!(clock.read(Time(1)), None, "it is not read yet");
        let moved = clock.read(later).expect("it jumped");
        assert!(moved >= first + Duration::from_secs(3600));
    }
}
