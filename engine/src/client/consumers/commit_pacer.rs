//! Decides how long commits wait for each other. It has no clock.
//!
//! Waiting saves bundles while independent consumers commit. It only costs time if all callers wait
//! for their answers, as in a loop. Silence after the last commit of a group is the sign of that.
//!
//! | rule | why |
//! |---|---|
//! | a commit after a pause leaves at once | a lone commit loses no time |
//! | a group leaves when it is full, old, or followed by silence | the wait is bounded |
//! | groups wait only while such silences take at most a fifth of the time | a loop keeps four fifths of its rate |

use std::time::Duration;

use crate::types::Time;

/// It divides the 1,000 commits that a client may make in a second. So a lower rate never crosses
/// that limit by arriving in groups.
const GROUP_MAX: u32 = 50;
const WAIT_MAX: Duration = Duration::from_millis(250);
/// A silence ends a group if it lasts this many of the group's mean gaps, within the bounds below.
const SILENCE_GAPS: u32 = 8;
const SILENCE_MIN: Duration = Duration::from_millis(20);
const SILENCE_MAX: Duration = Duration::from_millis(100);
/// The credit for silences grows by this part of the time that passes.
const CREDIT_PART: u32 = 5;
const CREDIT_MAX: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct CommitPacer {
    /// The commits that wait, and when the first of them came.
    count: u32,
    first_at: Time,
    last_at: Option<Time>,
    due: Time,
    credit: Duration,
}

impl CommitPacer {
    pub fn on_commit(&mut self, now: Time) {
        let gap = self.last_at.replace(now).map(|last| now.since(last));
        let earned = gap.map_or(CREDIT_MAX, |gap| gap / CREDIT_PART);
        self.credit = CREDIT_MAX.min(self.credit + earned);
        self.count += 1;
        let silence = if self.count == 1 {
            self.first_at = now;
            let waits = gap.is_some_and(|gap| gap < WAIT_MAX) && self.credit >= SILENCE_MAX;
            if waits { SILENCE_MAX } else { Duration::ZERO }
        } else if self.count < GROUP_MAX {
            let mean_gap = now.since(self.first_at) / (self.count - 1);
            (SILENCE_GAPS * mean_gap).clamp(SILENCE_MIN, SILENCE_MAX)
        } else {
            Duration::ZERO
        };
        self.due = (now + silence).min(self.first_at + WAIT_MAX);
    }

    /// When the commits that wait must leave.
    pub fn due(&self) -> Time {
        self.due
    }

    pub fn on_sent(&mut self) {
        let last_at = self.last_at.expect("a group has a commit");
        self.credit = self.credit.saturating_sub(self.due.since(last_at));
        self.count = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use twostep_crypto::SplitMix;

    use super::*;

    const SECONDS: u32 = 60;
    const MS: Duration = Duration::from_millis(1);
    /// Four message delays of 10 ms, and a sync.
    const DISTANT: Duration = Duration::from_millis(45);

    #[derive(Debug)]
    struct Rates {
        commits: u32,
        groups: u32,
        longest_wait: Duration,
    }

    /// Each caller begins at a random time. `next` gets the times of its commit and of the answer.
    fn run(callers: usize, latency: Duration, next: impl Fn(Time, Time) -> Time) -> Rates {
        let mut random = SplitMix(7);
        let starts = (0..callers).map(|_| Reverse(Time(random.next_u64() % 1_000_000_000)));
        let mut arrivals = BinaryHeap::from_iter(starts);
        let (mut pacer, mut waiting) = (CommitPacer::default(), Vec::new());
        let (mut commits, mut groups, mut longest_wait) = (0, 0, Duration::ZERO);
        while pacer.due() < Time(0) + Duration::from_secs(SECONDS.into()) {
            let is_first = |at: Time| waiting.is_empty() || at < pacer.due();
            if arrivals.peek().is_some_and(|at| is_first(at.0)) {
                let Reverse(at) = arrivals.pop().unwrap();
                pacer.on_commit(at);
                waiting.push(at);
                continue;
            }
            groups += 1;
            for at in waiting.drain(..) {
                commits += 1;
                longest_wait = longest_wait.max(pacer.due().since(at));
                arrivals.push(Reverse(next(at, pacer.due() + latency)));
            }
            pacer.on_sent();
        }
        Rates {
            commits: commits / SECONDS,
            groups: groups / SECONDS,
            longest_wait,
        }
    }

    #[test]
    fn consumers_that_commit_once_a_second_need_few_groups() {
        for callers in [25, 100, 256] {
            for latency in [2 * MS, DISTANT] {
                let by_timer = run(callers, latency, |at, _| at + 1000 * MS);
                let by_sleep = run(callers, latency, |_, answered| answered + 1000 * MS);
                for rates in [by_timer, by_sleep] {
                    assert!(rates.groups <= 8, "{callers}: {rates:?}");
                    assert!(rates.longest_wait <= 250 * MS, "{callers}: {rates:?}");
                }
            }
        }
    }

    #[test]
    fn a_lone_commit_never_waits() {
        let rates = run(1, DISTANT, |at, _| at + 1000 * MS);
        assert_eq!(rates.longest_wait, Duration::ZERO);
    }

    #[test]
    fn loops_keep_most_of_their_rate() {
        for callers in [1, 2, 10, 49, 50, 64] {
            for latency_ms in [20, 45, 200] {
                let rates = run(callers as usize, latency_ms * MS, |_, answered| answered);
                let unhindered = callers * 1000 / latency_ms;
                assert!(
                    rates.commits >= unhindered * 3 / 4,
                    "{callers} callers at {latency_ms} ms: {rates:?}"
                );
            }
        }
    }

    #[test]
    fn distant_consumers_reach_the_limit_of_commits() {
        for callers in [100, 256] {
            let next = |at: Time, answered: Time| answered.max(at + callers * MS);
            let rates = run(callers as usize, DISTANT, next);
            assert!(rates.commits >= 980, "{callers}: {rates:?}");
        }
    }
}
