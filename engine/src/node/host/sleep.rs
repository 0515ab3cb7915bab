//! Detects that the computer was suspended: the monotonic clock stops meanwhile, but the boot clock
//! does not. Only a leader with a lease needs to know (protocol.md section 12).

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A smaller difference is noise, because the two clocks are not read at the same instant.
const SLEEP_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct SleepWatch {
    /// The total time suspended since boot. None if the watch is off.
    slept: Option<Duration>,
}

impl SleepWatch {
    pub fn new(is_on: bool) -> SleepWatch {
        SleepWatch {
            slept: is_on.then(slept),
        }
    }

    /// Whether the machine has slept since the last call.
    pub fn has_slept(&mut self) -> bool {
        self.has_slept_by(slept)
    }

    /// The same, with the function that reads the total time suspended.
    fn has_slept_by(&mut self, slept: impl Fn() -> Duration) -> bool {
        let before = self
            .slept
            .filter(|before| slept().saturating_sub(*before) >= SLEEP_MIN);
        if before.is_some() {
            self.slept = Some(slept());
        }
        before.is_some()
    }
}

fn slept() -> Duration {
    let read = |clock| {
        let time = clock_gettime(clock);
        Duration::try_from(time).expect("clocks of the machine start at zero")
    };
    // In this order, a delay between the two reads looks like sleep, which is the safe error.
    let awake = read(ClockId::Monotonic);
    read(ClockId::Boottime).saturating_sub(awake)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_sleep_is_noticed_once() {
        let before = Duration::from_secs(7);
        let mut watch = SleepWatch {
            slept: Some(before),
        };
        assert!(!watch.has_slept_by(|| before + Duration::from_micros(10)));
        let after = before + Duration::from_secs(1);
        assert!(watch.has_slept_by(|| after));
        assert!(!watch.has_slept_by(|| after));
    }

    #[test]
    fn only_a_watch_that_is_on_notices_sleep() {
        for is_on in [false, true] {
            let mut watch = SleepWatch::new(is_on);
            assert_eq!(watch.has_slept_by(|| Duration::MAX), is_on);
        }
    }
}
