//! Schedules retransmissions: T0/4 after the first transmission, doubling to T0, until an
//! acknowledgement arrives (protocol.md section 3, "Retransmission").
//!
//! Proposals and pulls have prompt answers. They are retransmitted earlier, as soon as an answer is
//! late by measured round trips ([`Pace`]). No node is suspected because of these
//! measurements.

use std::time::Duration;

use crate::timing::round_trip::RetryTime;
use crate::types::{Time, earlier};

/// The retransmission timer of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resend {
    /// When it is due. `None` before the first transmission and after the acknowledgement.
    at: Option<Time>,
    times: u32,
}

impl Resend {
    /// The message is sent for the first time.
    pub fn said(now: Time, pace: impl Into<Pace>) -> Resend {
        Resend {
            at: Some(now + pace.into().wait(0)),
            times: 0,
        }
    }

    /// The message was sent before this node started, so nobody knows who received it. It is due at
    /// once.
    pub fn overdue() -> Resend {
        Resend {
            at: Some(Time(0)),
            times: 0,
        }
    }

    pub fn at(&self) -> Option<Time> {
        self.at
    }

    /// Whether the message was sent once and not acknowledged yet.
    pub fn is_first(&self) -> bool {
        self.at.is_some() && self.times == 0
    }

    pub fn stop(&mut self) {
        self.at = None;
    }

    /// It is not due before this time.
    pub fn postpone(&mut self, until: Time) {
        self.at = self.at.map(|at| at.max(until));
    }

    /// Whether to retransmit now. If so, the timer starts again.
    pub fn due(&mut self, now: Time, pace: impl Into<Pace>) -> bool {
        let due = self.at.is_some_and(|at| at <= now);
        if due {
            self.times = self.times.saturating_add(1);
            self.at = Some(now + pace.into().wait(self.times));
        }
        due
    }
}

/// The earliest of many timers. It may be too early, never too late.
#[derive(Clone, Copy, Debug, Default)]
pub struct Earliest(Option<Time>);

impl Earliest {
    pub fn note(&mut self, resend: &Resend) {
        self.0 = earlier(self.0, resend.at);
    }

    pub fn at(&self) -> Option<Time> {
        self.0
    }
}

/// The time between two transmissions.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    t0: Duration,
    answers: RetryTime,
    /// No time-out raises the wait above this.
    backoff_max: Duration,
}

impl Pace {
    /// Waits T0/4 until round trips are measured, and from then on between T0/64 and T0/4.
    pub fn new(t0: Duration) -> Pace {
        Pace {
            t0,
            answers: RetryTime::new(t0 / 4, t0 / 64, t0 * 4),
            backoff_max: t0 * 4,
        }
    }

    pub(crate) fn set_backoff_max(&mut self, backoff_max: Duration) {
        self.backoff_max = backoff_max;
    }

    /// A message that was sent once, at `said`, is answered.
    pub fn answered(&mut self, said: Time, now: Time) {
        self.answers.answered(now.since(said));
    }

    /// A message that was sent once, at `said`, is retransmitted. Until the next answer, waits
    /// double.
    pub fn timed_out(&mut self, said: Time, now: Time) {
        self.answers.timed_out(said, now);
    }

    /// How long to wait after this many retransmissions.
    pub fn wait(&self, times: u32) -> Duration {
        // Answers that were late say nothing about the time that they take. So each time-out allows
        // the next wait to be longer, up to 4·T0 or `backoff_max`.
        let doublings = (times.min(2) + self.answers.timeouts()).min(4);
        let most = (self.t0 / 4).saturating_mul(1 << doublings);
        self.answers
            .wait_after(times)
            .min(most.min(self.backoff_max))
            .max(self.answers.expected())
    }
}

impl From<Duration> for Pace {
    fn from(t0: Duration) -> Pace {
        Pace::new(t0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retransmissions_follow_after_a_quarter_a_half_and_a_whole_t0() {
        let t0 = Duration::from_nanos(400);
        let mut resend = Resend::said(Time(0), t0);
        let mut said = Vec::new();
        for now in 0..1_600 {
            if resend.due(Time(now), t0) {
                said.push(now);
            }
        }
        assert_eq!(said, [100, 300, 700, 1_100, 1_500]);
        resend.stop();
        assert!(!resend.due(Time(u64::MAX), t0));
        let never_sent = Resend::default().due(Time(u64::MAX), t0);
        assert!(!never_sent);
    }

    #[test]
    fn the_wait_follows_measured_round_trips() {
        let ms = |count: u64| Duration::from_millis(count);
        let mut pace = Pace::new(ms(640));
        let waits = |pace: &Pace| [0, 1, 2, 5, 9].map(|times| pace.wait(times));
        assert_eq!(waits(&pace), [160, 320, 640, 640, 640].map(ms));
        let at = |ms: u64| Time(ms * 1_000_000);
        (0..100).for_each(|_| pace.answered(at(0), at(3)));
        assert_eq!(waits(&pace), [10, 20, 40, 320, 640].map(ms));
        pace.timed_out(at(0), at(10));
        pace.timed_out(at(1), at(11));
        assert_eq!(pace.wait(0), ms(20), "both belong to one time-out");
        (0..100).for_each(|_| pace.answered(at(0), at(5_000)));
        assert_eq!(waits(&pace), [2560; 5].map(ms));
    }
}
