//! When a client retries calls early, and how many (protocol.md section 4, "Hurried calls").
//!
//! Nodes judge a leader only by retries, and the time-out and the window of a client follow the answers. So a
//! leader that slows down little by little would never be judged. If the cluster is far away or busy, an early
//! retry does not help, and the client pauses. The pause does not grow, because a leader could cause it.

use std::time::Duration;

use super::session::Call;
use crate::protocol::regency_change::waiting_requests::TRACKED_MAX;
use crate::types::Time;

/// The client hurries no further call while the hurried ones have this many bytes.
const BYTES_MAX: usize = 256 << 10;
/// How long a hurry lasts after the last slow call, in `retry`.
const LASTS: u32 = 20;
/// The pause after a hurry that did not help, in `retry`. Hurries burden full links, so clients pause long.
/// But a leader can cause one pause in each late period, and all of these must cover less than half of the time.
const PAUSE: u32 = 32;

/// A number of calls, and their bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amount {
    calls: usize,
    bytes: usize,
}

impl Amount {
    pub fn add(&mut self, bytes: usize) {
        (self.calls, self.bytes) = (self.calls + 1, self.bytes + bytes);
    }
}

#[derive(Debug)]
pub(super) struct Hurry {
    retry: Duration,
    /// When the present or last hurry ends. None if it did not help.
    until: Option<Time>,
    /// How many calls may be hurried at a time.
    window: usize,
    paused_until: Time,
    /// The calls that were answered in the period that ends at this time.
    served: (Time, Amount),
}

impl Hurry {
    pub fn new(retry: Duration) -> Hurry {
        Hurry {
            retry,
            until: None,
            window: 1,
            paused_until: Time(0),
            served: (Time(0), Amount::default()),
        }
    }

    /// When to hurry a call that was made at `begun`.
    pub fn due(&self, begun: Time, now: Time) -> Time {
        let is_on = self.until > Some(now);
        let due = if is_on {
            begun + self.retry
        } else {
            self.slow_at(begun)
        };
        due.max(self.paused_until)
    }

    /// When the answer to a hurried call is late. On a LAN, nodes enforce this time.
    pub fn late_at(&self, hurried_at: Time) -> Time {
        hurried_at + self.retry + self.retry / 2
    }

    pub fn slow_at(&self, begun: Time) -> Time {
        self.late_at(begun + self.retry)
    }

    /// Whether to hurry a call that is due, beside those that are `hurried` already.
    pub fn takes(&mut self, begun: Time, hurried: Amount, now: Time) -> bool {
        self.begin_if_slow(begun, now);
        now >= self.paused_until && hurried.calls < self.window && hurried.bytes < BYTES_MAX
    }

    fn begin_if_slow(&mut self, begun: Time, now: Time) {
        if now >= self.paused_until && self.slow_at(begun) <= now {
            self.until = Some(now + self.retry.saturating_mul(LASTS));
        }
    }

    pub fn on_late(&mut self, now: Time) {
        if self.until.take().is_some() {
            self.paused_until = now + self.retry.saturating_mul(PAUSE);
            self.window = 1;
        }
    }

    /// `open`: how many calls the client has, with this one.
    pub fn on_answer(&mut self, call: &Call, open: usize, now: Time) {
        let has_backlog = open > TRACKED_MAX;
        if call.hurried_at.is_none() {
            // A call may be slow after its ordinary retry.
            self.begin_if_slow(call.begun, now);
        } else {
            self.window = TRACKED_MAX.min(self.window + usize::from(self.until.is_some()));
            if !has_backlog {
                return;
            }
        }
        let (ends, served) = &mut self.served;
        if *ends <= now {
            (*ends, *served) = (now + self.retry + self.retry, Amount::default());
        }
        served.add(call.bytes().len());
        // No hurry could enforce more than two rounds. A backlog mostly means full links, where retries do harm.
        let rounds = if has_backlog { 1 } else { 2 };
        if served.calls >= rounds * TRACKED_MAX || served.bytes >= rounds * BYTES_MAX {
            (*ends, *served) = (now + self.retry + self.retry, Amount::default());
            self.paused_until = self.paused_until.max(*ends);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Of 1,000 calls in a row, how many are hurried and how many are slow. A retry gets its answer after
    /// `took`, and a first copy after 1 s.
    fn hurried_and_slow(took: Duration) -> (usize, usize) {
        let (mut hurry, mut now, mut counts) = (Hurry::new(MS * 200), Time(0), (0, 0));
        for _ in 0..1000 {
            let (begun, due) = (now, hurry.due(now, now));
            now = begun + MS * 1000;
            if due < now && hurry.takes(begun, Amount::default(), due) {
                (now, counts.0) = (due + took, counts.0 + 1);
                if now > hurry.late_at(due) {
                    hurry.on_late(now);
                }
            }
            counts.1 += usize::from(now.since(begun) > MS * 500);
        }
        counts
    }

    #[test]
    fn most_calls_are_hurried_if_that_helps_and_few_if_not() {
        assert_eq!(hurried_and_slow(MS * 250), (1000, 100));
        assert!((100..=200).contains(&hurried_and_slow(MS * 500).0));
    }

    #[test]
    fn a_client_that_gets_many_answers_hurries_nothing() {
        let (mut hurry, now) = (Hurry::new(MS * 200), Time(0) + MS * 9000);
        (0..128).for_each(|_| hurry.on_answer(&Call::default(), 1, now));
        assert!(!hurry.takes(Time(0), Amount::default(), now + MS * 399));
        assert!(hurry.takes(Time(0), Amount::default(), now + MS * 400));
    }
}
