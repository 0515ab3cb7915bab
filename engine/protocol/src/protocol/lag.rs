//! Whether this learner executes as fast as the others learn, and whether its lag grows.
//!
//! In each interval the learner notes what f+1 learners have. One of them is correct, so no liar can
//! make a correct node seem to lag.
//!
//! | the learner | if |
//! |---|---|
//! | is behind | it has not executed what the others had two intervals ago, or it has never caught up |
//! | has a lag that grows | it stays behind, and its least lag rises from period to period, [`RISES`] times, and by more than an eighth in all |
//!
//! The least lag of a period ignores bursts, and the steps in which a learner catches up.

use std::collections::VecDeque;
use std::time::Duration;

use crate::types::{Decree, Time};

/// How late a learner may execute a decree. In intervals.
const PATIENCE: u32 = 2;
/// In intervals.
const PERIOD: u32 = 10;
const RISES: usize = 3;

#[derive(Debug)]
pub(crate) struct Lag {
    interval: Duration,
    /// What the others had at the times of the last [`PATIENCE`] intervals, ascending.
    recent: VecDeque<(Time, Decree)>,
    /// What they had before that, or first of all while this learner has never caught up.
    overdue: Decree,
    /// While it is behind: when the present period began, and its least lag so far.
    period: Option<(Time, u64)>,
    /// The least lags of the periods before, the newest last.
    least: VecDeque<u64>,
    grows: bool,
}

impl Lag {
    pub fn new(interval: Duration) -> Lag {
        Lag {
            interval,
            recent: VecDeque::new(),
            overdue: Decree::NONE,
            period: None,
            least: VecDeque::new(),
            grows: false,
        }
    }

    /// The first decree that f+1 learners have is due at once, so a learner is not ready before it has caught up.
    pub fn on_progress(&mut self, progress: Decree) {
        if self.overdue == Decree::NONE {
            self.overdue = progress;
        }
    }

    /// `progress`: what f+1 learners have. `has_state` is false while the learner needs or receives a
    /// snapshot. Its lag then grows although it catches up properly.
    pub fn sample(&mut self, executed: Decree, progress: Decree, has_state: bool, now: Time) {
        self.on_progress(progress);
        self.overdue = self.due(now);
        let patience = self.interval * PATIENCE;
        self.recent.retain(|(at, _)| now.since(*at) <= patience);
        self.recent.push_back((now, progress));
        if has_state && executed < self.overdue {
            self.follow_trend(progress.since(executed), now);
        } else {
            self.period = None;
            self.least.clear();
            self.grows = false;
        }
    }

    /// A decree that this learner should have executed by now, and has not.
    pub fn behind(&self, executed: Decree, now: Time) -> Option<Decree> {
        Some(self.due(now)).filter(|due| executed < *due)
    }

    pub fn grows(&self) -> bool {
        self.grows
    }

    fn due(&self, now: Time) -> Decree {
        let patience = self.interval * PATIENCE;
        let late = self
            .recent
            .iter()
            .filter(|(at, _)| now.since(*at) > patience);
        late.map(|(_, had)| *had).fold(self.overdue, Decree::max)
    }

    fn follow_trend(&mut self, lag: u64, now: Time) {
        let (began, least) = self.period.get_or_insert((now, lag));
        *least = lag.min(*least);
        if now.since(*began) < self.interval * PERIOD {
            return;
        }
        if self.least.len() > RISES {
            self.least.pop_front();
        }
        self.least.push_back(*least);
        self.period = Some((now, lag));
        let pairs = self.least.iter().zip(self.least.iter().skip(1));
        let rises = pairs.filter(|(before, after)| before < after).count();
        // One flat period does not end the finding, or it would come and go.
        let (first, last) = (self.least[0], self.least[self.least.len() - 1]);
        // The least lags of a steady distance also rise by chance, but only by a little.
        let has_risen = rises == RISES && last > first + first / 8;
        self.grows = has_risen || self.grows && first < last;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(500);

    /// By interval: whether the learner is behind, and whether its lag grows. `decrees` gives what
    /// it has executed and what the others have, by interval.
    fn watch(intervals: u32, decrees: impl Fn(u64) -> (u64, u64)) -> Vec<(bool, bool)> {
        let mut lag = Lag::new(INTERVAL);
        let sample = |number: u32| {
            let now = Time(0) + INTERVAL * number;
            let (executed, progress) = decrees(number.into());
            lag.sample(Decree(executed), Decree(progress), true, now);
            (lag.behind(Decree(executed), now).is_some(), lag.grows())
        };
        (0..intervals).map(sample).collect()
    }

    #[test]
    fn a_node_under_load_may_be_two_intervals_late_and_no_more() {
        let mut lag = Lag::new(Duration::from_millis(100));
        let at = |ms: u64| Time(ms * 1_000_000);
        lag.sample(Decree(0), Decree(5), true, at(0));
        assert_eq!(
            lag.behind(Decree(4), at(0)),
            Some(Decree(5)),
            "a late start"
        );
        lag.sample(Decree(5), Decree(20), true, at(100));
        assert_eq!(lag.behind(Decree(15), at(300)), None);
        assert_eq!(lag.behind(Decree(15), at(301)), Some(Decree(20)));
        assert_eq!(lag.behind(Decree(20), at(301)), None);
    }

    /// Reaching what the others once had must not make the learner ready.
    #[test]
    fn a_learner_that_is_slower_than_the_order_stays_behind_and_its_lag_grows() {
        let seen = watch(400, |time| (time * 8, 100 + time * 10));
        assert!(seen.iter().all(|(is_behind, _)| *is_behind));
        let first = seen.iter().position(|(_, grows)| *grows);
        assert_eq!(first, Some(40), "after 20 seconds");
        assert!(seen[40..].iter().all(|(_, grows)| *grows));
    }

    #[test]
    fn the_finding_ends_when_the_learner_gains_again() {
        let seen = watch(200, |time| {
            (time * 8 + time.saturating_sub(60) * 6, 100 + time * 10)
        });
        assert_eq!(
            [seen[60], seen[90], seen[199]],
            [(true, true), (true, false), (false, false)]
        );
    }

    #[test]
    fn a_lag_that_ends_by_itself_is_not_reported() {
        type Course = fn(u64) -> (u64, u64);
        let courses: [(&str, Course); 5] = [
            ("slowly", |time| {
                ((time * 11).min(300 + time * 10), 300 + time * 10)
            }),
            ("in ranges", |time| {
                (time * 16 / 256 * 256, 3000 + time * 10)
            }),
            ("a burst of 10 s", |time| {
                let progress = time * 10 + time.clamp(20, 40) * 50 - 1000;
                (progress.min(time * 20), progress)
            }),
            ("a distance that wavers", |time| {
                (time * 10, 50 + time * 10 + time / 20 % 4)
            }),
            ("a steady distance", |time| {
                (time * 10, 50 + time * 10 + time % 7)
            }),
        ];
        for (name, course) in courses {
            let seen = watch(400, course);
            assert!(seen.iter().any(|(is_behind, _)| *is_behind), "{name}");
            assert!(seen.iter().all(|(_, grows)| !grows), "{name}");
        }
    }

    #[test]
    fn a_learner_that_receives_a_snapshot_is_behind_but_not_reported() {
        let mut lag = Lag::new(INTERVAL);
        for number in 1..200 {
            let now = Time(0) + INTERVAL * number;
            lag.sample(Decree(0), Decree(number.into()), false, now);
            assert!(lag.behind(Decree(0), now).is_some() && !lag.grows());
        }
    }
}
