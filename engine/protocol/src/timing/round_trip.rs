//! The time-out of a request, adapted to measured round trips within bounds.

use std::time::Duration;

use crate::types::Time;

/// A time-out as in RFC 6298 (TCP): the smoothed round trip plus four times its deviation, within
/// bounds. When it was too short, it doubles for all requests, until a request is answered that was
/// sent once. Otherwise every request to a suddenly slow cluster would be sent twice for ever.
///
/// Clients use it, since retries are signed and cost every node a check, and so do leaders
/// ([`crate::timing::retransmission`]). Only requests that were sent once are measured: for others,
/// nobody knows which copy was answered (Karn's rule).
#[derive(Clone, Copy, Debug)]
pub struct RetryTime {
    /// The time-out before the first answer.
    first: Duration,
    least: Duration,
    most: Duration,
    smoothed: Option<Duration>,
    deviation: Duration,
    /// Follows from these two. Each call of a client needs it.
    expected: Duration,
    /// How often it was doubled since the last answer.
    doubled: u32,
    /// Time-outs of requests that were sent before this do not double it again.
    since: Time,
}

impl RetryTime {
    /// Waits `first` before the first answer, then between `least` and `most`.
    pub fn new(first: Duration, least: Duration, most: Duration) -> RetryTime {
        RetryTime {
            first,
            least,
            most: most.max(least),
            smoothed: None,
            deviation: Duration::ZERO,
            expected: Duration::ZERO,
            doubled: 0,
            since: Time(0),
        }
    }

    /// A request that was sent once was answered after this time.
    pub fn answered(&mut self, took: Duration) {
        let smoothed = self.smoothed.unwrap_or(took);
        self.deviation = (self.deviation * 3 + took.abs_diff(smoothed)) / 4;
        let smoothed = (smoothed * 7 + took) / 8;
        // After many equal answers, the next one may still take a little longer.
        let spread = self.deviation.max(smoothed / 8) * 4;
        (self.smoothed, self.expected) = (Some(smoothed), (smoothed + spread).min(self.most));
        self.doubled = 0;
    }

    /// A request that was sent once, at `made`, times out.
    pub fn timed_out(&mut self, made: Time, now: Time) {
        if made >= self.since {
            self.doubled = self.doubled.saturating_add(1);
            self.since = now;
        }
    }

    /// How many time-outs followed each other since the last answer.
    pub fn timeouts(&self) -> u32 {
        self.doubled
    }

    /// Another leader serves, so earlier measurements do not count.
    pub fn forget(&mut self) {
        *self = RetryTime::new(self.first, self.least, self.most);
    }

    pub fn wait(&self) -> Duration {
        self.times(self.doubled)
    }

    /// How long to wait after this many retries. It doubles each time.
    pub fn wait_after(&self, sent: u32) -> Duration {
        self.times(self.doubled.max(sent))
    }

    /// How long answers take on average. Zero before the first one.
    pub fn usual(&self) -> Duration {
        self.smoothed.unwrap_or_default()
    }

    /// The time within which answers come, as far as it is measured.
    pub fn expected(&self) -> Duration {
        self.expected
    }

    fn times(&self, doublings: u32) -> Duration {
        let expected = self.smoothed.map(|_| self.expected());
        let wait = expected.unwrap_or(self.first).max(self.least);
        match doublings {
            0 => wait.min(self.most),
            _ => wait.saturating_mul(1 << doublings.min(16)).min(self.most),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn quick_answers_lead_to_the_least_timeout() {
        let mut time = RetryTime::new(200 * MS, 200 * MS, 2000 * MS);
        (0..100).for_each(|_| time.answered(MS));
        assert_eq!(time.wait(), 200 * MS);
        assert_eq!(time.wait_after(1), 400 * MS);
        assert_eq!(time.wait_after(30), 2000 * MS);
    }

    #[test]
    fn slow_answers_extend_the_timeout_up_to_a_bound() {
        let mut time = RetryTime::new(200 * MS, 200 * MS, 2000 * MS);
        (0..100).for_each(|at| time.answered((400 + at % 2 * 100) * MS));
        let wait = time.wait();
        assert!((500 * MS..800 * MS).contains(&wait), "{wait:?}");
        (0..100).for_each(|_| time.answered(10_000 * MS));
        assert_eq!(time.wait(), 2000 * MS);
        time.forget();
        assert_eq!(time.wait(), 200 * MS);
    }

    #[test]
    fn the_timeout_adapts_to_a_sudden_slowdown() {
        let mut time = RetryTime::new(200 * MS, 200 * MS, 2000 * MS);
        (0..100).for_each(|_| time.answered(MS));
        let at = |ms: u64| Time(ms * 1_000_000);
        for _ in 0..1000 {
            time.timed_out(at(0), at(200));
        }
        assert_eq!(time.wait(), 400 * MS, "one time-out, however many requests");
        time.timed_out(at(200), at(600));
        assert_eq!(time.wait(), 800 * MS);
        time.answered(500 * MS);
        assert!(time.wait() < 800 * MS, "{:?}", time.wait());
    }
}
