//! Notices that the machine slept: the clock of the node's loop stands still meanwhile, and another one
//! does not. Only a leader with a lease needs to know (protocol.md section 12).

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The two clocks are read one after the other, and that may take a moment.
const SLEEP_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct SleepWatch {
    /// How long the machine had slept since it started. None: nobody needs to know.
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
    // In this order, a pause between the two looks like sleep, and not the other way round.
    let awake = read(ClockId::Monotonic);
    read(ClockId::Boottime).saturating_sub(awake)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_sleep_is_noticed_once() {
        let mut watch = SleepWatch::new(true);
        assert!(!watch.has_slept());
        watch.slept = Some(slept().saturating_sub(Duration::from_secs(1)));
        let noticed = watch.has_slept();
        assert_eq!(noticed, slept() >= SLEEP_MIN, "if it ever slept");
        assert!(!watch.has_slept());
    }
}
