//! Which calls a client retries early (protocol.md section 4, "Turn-around").
//!
//! Nodes judge a leader only by retries, and the time-out of a call follows the answers. So a leader
//! that slows down little by little would never be judged. If the cluster is far away or busy, an early
//! retry does not help, and the client tries it ever more seldom.

use std::time::Duration;

use crate::types::Time;

/// A call is slow after this many halves of `retry`. On a LAN, nodes enforce that for a hurried one.
const SLOW_HALVES: u32 = 5;
/// While hurrying helps, each slow call lets the client hurry this many.
const HURRIED_PER_SLOW: u32 = 8;
const HURRIED_MAX: u32 = 64;
/// The pause after a hurried call that was slow, in `retry`. It doubles up to the second number.
const PAUSE_MIN: u32 = 10;
const PAUSE_MAX: u32 = 320;

#[derive(Debug)]
pub(super) struct Hurry {
    retry: Duration,
    /// How many of the next calls to hurry.
    left: u32,
    /// Whether the last hurried call was fast.
    helps: bool,
    paused_until: Time,
    pause: u32,
}

impl Hurry {
    pub fn new(retry: Duration) -> Hurry {
        Hurry {
            retry,
            left: 0,
            helps: false,
            paused_until: Time(0),
            pause: PAUSE_MIN,
        }
    }

    /// Whether to retry a new call after `retry`, however long answers usually take.
    pub fn take(&mut self) -> bool {
        let is_hurried = self.left > 0;
        self.left -= u32::from(is_hurried);
        is_hurried
    }

    pub fn on_answer(&mut self, took: Duration, was_hurried: bool, now: Time) {
        let is_slow = took > self.retry.saturating_mul(SLOW_HALVES) / 2;
        match (is_slow, was_hurried) {
            (false, true) => (self.helps, self.pause) = (true, PAUSE_MIN),
            (true, false) if self.helps => {
                self.left = HURRIED_MAX.min(self.left + HURRIED_PER_SLOW);
            }
            (true, false) if now >= self.paused_until => {
                self.left = 1;
                self.paused_until = now + self.retry.saturating_mul(self.pause);
                self.pause = PAUSE_MAX.min(self.pause * 2);
            }
            (_, false) => {}
            (true, true) => (self.helps, self.left) = (false, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// How many of 1,000 calls in a row are hurried, if they then take this long, and otherwise 1 s.
    fn hurried(took: Duration) -> usize {
        let (mut hurry, mut now) = (Hurry::new(MS * 200), Time(0));
        let calls = (0..1000).filter(|_| {
            let is_hurried = hurry.take();
            let took = if is_hurried { took } else { MS * 1000 };
            now = now + took;
            hurry.on_answer(took, is_hurried, now);
            is_hurried
        });
        calls.count()
    }

    #[test]
    fn most_calls_are_hurried_if_that_helps_and_hardly_any_if_not() {
        assert!(hurried(MS * 450) > 880);
        assert!((10..25).contains(&hurried(MS * 1000)));
    }
}
