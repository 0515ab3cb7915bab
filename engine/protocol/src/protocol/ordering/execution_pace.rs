//! Back pressure from a slow state machine (protocol.md section 3, *Slow execution*).
//!
//! A node knows only its own execution. As leader it then proposes one decree at a time, so that
//! this takes all that waits. As a judge of the leader it does not count the time for which it executes.

use std::time::Duration;

use crate::types::{Decree, Time};

/// An execution is slow if it takes this part of T0: two round trips, and at least 50 ms.
const SLOW_PART: u32 = 5;
/// The leader stops pacing after this many fast decrees in a row. Empty ones do not count.
const FAST_IN_A_ROW: u32 = 4;
/// A state machine that takes longer may wait for a decision of admins, which must be ordered.
const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct ExecutionPace {
    executed: Decree,
    /// Since when the host executes the next decree.
    begun: Option<Time>,
    /// Set if a recent decree was slow.
    slow_until: Option<Time>,
    fast_since: u32,
    /// How many of the decrees since `executed` had no calls.
    pub(super) empty: u64,
    /// How long the last slow decrees took. An older one counts half.
    slow_took: Duration,
}

impl ExecutionPace {
    /// Takes the state at the end of a turn.
    pub fn observe(&mut self, (executed, delivered): (Decree, Decree), t0: Duration, now: Time) {
        let had_calls = executed.since(self.executed) > std::mem::take(&mut self.empty);
        if std::mem::replace(&mut self.executed, executed) != executed {
            let took = self.begun.take().map(|begun| now.since(begun));
            let was_slow = took.is_some_and(|took| took >= t0 / SLOW_PART);
            if was_slow {
                self.slow_took = took.unwrap_or_default().max(self.slow_took / 2);
                (self.slow_until, self.fast_since) = (Some(now + WAIT_MAX), 0);
            } else if had_calls && self.slow_until.is_some() {
                self.fast_since += 1;
                self.slow_until
                    .take_if(|_| self.fast_since == FAST_IN_A_ROW);
            }
        }
        self.begun = (delivered > executed).then(|| self.begun.unwrap_or(now));
    }

    /// Whether a slow execution is under way.
    pub fn is_busy(&self, t0: Duration, now: Time) -> bool {
        let took = self.begun.map(|begun| now.since(begun));
        took.is_some_and(|took| took < WAIT_MAX && (took >= t0 / SLOW_PART || self.was_slow(now)))
    }

    /// Whether a leader that has proposed up to this decree waits before the next one.
    pub fn holds(&self, proposed: Decree, t0: Duration, now: Time) -> bool {
        let is_on_its_way = self.begun.is_none() && proposed > self.executed;
        self.is_busy(t0, now) || is_on_its_way && self.was_slow(now)
    }

    /// Whether a leader waits for an execution that is fast, but has fallen a `window` behind. A leader that
    /// began much further behind does not wait, because the others would replace it before it has caught up.
    pub(super) fn is_outrun(&self, proposed: Decree, window: u64, now: Time) -> bool {
        self.has_backlog(now)
            && (window..=window + window / 8).contains(&proposed.since(self.executed))
    }

    /// Whether decrees wait for an execution that has not halted.
    pub(crate) fn has_backlog(&self, now: Time) -> bool {
        self.begun.is_some_and(|begun| now.since(begun) < WAIT_MAX)
    }

    /// While execution is slow: the least time that is expected between two decrees.
    pub fn between_decrees(&self, t0: Duration, now: Time) -> Option<Duration> {
        self.was_slow(now).then_some(t0 / SLOW_PART)
    }

    /// How long a decree takes while execution is slow. Zero otherwise.
    pub(crate) fn slow_time(&self, now: Time) -> Duration {
        if self.was_slow(now) {
            self.slow_took
        } else {
            Duration::ZERO
        }
    }

    fn was_slow(&self, now: Time) -> bool {
        self.slow_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Duration = Duration::from_millis(250);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    #[test]
    fn a_leader_stays_within_a_window_of_an_execution_that_advances() {
        let mut pace = ExecutionPace::default();
        assert!(
            !pace.is_outrun(Decree(256), 256, at(0)),
            "its learner has a gap"
        );
        pace.observe((Decree(0), Decree(200)), T0, at(0));
        let waits = [255, 256, 1000].map(|proposed| pace.is_outrun(Decree(proposed), 256, at(1)));
        assert_eq!(waits, [false, true, false]);
        assert!(!pace.is_outrun(Decree(256), 256, at(5000)), "it has halted");
    }

    #[test]
    fn a_leader_waits_for_a_slow_execution_and_not_for_a_fast_or_a_halted_one() {
        let mut pace = ExecutionPace::default();
        pace.observe((Decree(0), Decree(1)), T0, at(0));
        assert!(!pace.holds(Decree(1), T0, at(49)) && pace.holds(Decree(1), T0, at(50)));
        pace.observe((Decree(1), Decree(1)), T0, at(500));
        assert!(!pace.holds(Decree(1), T0, at(500)) && pace.holds(Decree(2), T0, at(500)));
        assert!(
            !pace.is_busy(T0, at(500)),
            "the leader must get its proposal decided"
        );
        pace.observe((Decree(1), Decree(2)), T0, at(501));
        assert!(pace.is_busy(T0, at(501)) && !pace.holds(Decree(2), T0, at(5501)));
        for decree in (2..=8).map(Decree) {
            assert!(pace.holds(Decree(9), T0, at(510)));
            pace.empty = decree.0 % 2;
            pace.observe((decree, decree), T0, at(510));
        }
        assert!(!pace.holds(Decree(9), T0, at(510)));
    }
}
