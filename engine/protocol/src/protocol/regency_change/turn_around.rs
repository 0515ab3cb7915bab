//! Whether the leader is slower than the others would be (protocol.md section 4, "Turn-around").
//!
//! Any decree restarts the timer, also an empty one. So a proposer also limits how long a retry waits, and
//! how long the leader's pings take. A leader that has little to decide gets T and the [`allowance`]. A liar can
//! make itself busy and stretch the allowance, so [`LongWaits`] counts each wait above T0, with no excuse.

use std::time::Duration;

use crate::protocol::member::Member;
use crate::protocol::regency_change::long_waits::{LongWaits, Waiter};
use crate::protocol::regency_change::pacemaker::Pacemaker;
use crate::protocol::regency_change::waiting_requests::WaitingRequests;
use crate::protocol::round_trips::{ROUND_TRIPS, RecentRoundTrips};
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Time, earlier};

/// A request may wait for this many syncs, round trips and executions.
const STEPS: u32 = 4;
/// The longest such step that counts, in intervals. A journal that takes twice as long hangs.
const STEP_INTERVALS_MAX: u32 = 2;
const SLOW_INTERVALS: u32 = 8;
/// What the slowest links decide in an interval. A leader that decides as much is busy. Bytes.
const BUSY_BYTES: u64 = 32 << 10;
/// A leader counts as busy for at most this many intervals after a decree.
const BUSY_INTERVALS_MAX: u32 = 8;
/// The time that bodies took counts for one to two times this many intervals.
const SENDING_INTERVALS: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct TurnAround {
    long_waits: LongWaits,
    /// When to look for long waits again.
    looks_at: Option<Time>,
    /// The bytes that this node has learned, and how many of them since the last progress.
    learned_bytes: u64,
    unacknowledged_bytes: u64,
    busy_until: Time,
    /// The longest that the timer has run for bodies, since this time and in the span before.
    sending: (Time, [Duration; 2]),
    /// Since when the leader answers pings late.
    slow_since: Option<Time>,
    /// Since when a late retry waits, and what n_l − f learners had acknowledged when it became late.
    late: Option<(Time, Decree)>,
    /// When a retry will have waited too long.
    due: Option<Time>,
}

/// What a proposer knows without asking the leader.
#[derive(Clone, Copy)]
pub(super) struct Measured {
    pub leader: NodeId,
    pub trips: RecentRoundTrips,
    /// None if it has no state.
    pub executed: Option<Decree>,
    /// What n_l − f learners acknowledged.
    pub common: Decree,
}

/// What slow steps add to a time-out. Half of T0 is meant for them, so this is zero in a healthy cluster.
/// It has a bound, because the timer must also find a leader that has died.
fn allowance(step: Duration, t0: Duration, interval: Duration) -> Duration {
    (step.min(interval * STEP_INTERVALS_MAX) * STEPS).saturating_sub(t0 / 2)
}

/// How long the slowest links need for this many bytes, up to a bound.
fn time_for(bytes: u64, member: &Member) -> Duration {
    let bytes = bytes.min(BUSY_BYTES * u64::from(BUSY_INTERVALS_MAX));
    let nanos = member.interval().as_nanos() * u128::from(bytes) / u128::from(BUSY_BYTES);
    Duration::from_nanos_u128(nanos)
}

impl TurnAround {
    /// Forgets what is about to become late.
    pub fn restart(&mut self) {
        self.looks_at = None;
        self.slow_since = None;
        self.late = None;
        self.due = None;
    }

    pub fn on_replaced(&mut self, leader: NodeId, turn: &Turn<'_>) {
        self.long_waits.on_replaced(leader, turn.now, turn.member);
    }

    pub fn deadline(&self) -> Option<Time> {
        earlier(self.due, self.looks_at)
    }

    /// This node has learned this many bytes in all.
    pub fn on_learned(&mut self, total_bytes: u64, turn: &Turn<'_>) {
        let bytes = total_bytes - std::mem::replace(&mut self.learned_bytes, total_bytes);
        if bytes > 0 {
            let (now, member) = (turn.now, turn.member);
            let busy_until = self.busy_until.max(now) + time_for(bytes, member);
            self.busy_until = busy_until.min(now + member.interval() * BUSY_INTERVALS_MAX);
            self.unacknowledged_bytes += bytes;
            self.long_waits.on_decided(bytes, now, member);
        }
    }

    /// The timer had run for `waited` when n_l − f learners acknowledged more.
    pub fn on_progress(&mut self, waited: Duration, member: &Member) {
        let bytes = std::mem::take(&mut self.unacknowledged_bytes);
        // A proposer that is no learner does not know the lengths.
        let bytes = if member.roles.learner {
            bytes
        } else {
            u64::MAX
        };
        let (_, [longest, _]) = &mut self.sending;
        *longest = waited.min(time_for(bytes, member)).max(*longest);
    }

    /// The allowance for this node's own `step`, and for the time that bodies have lately taken.
    pub fn allowance(&mut self, step: Duration, turn: &Turn<'_>) -> Duration {
        let (now, member) = (turn.now, turn.member);
        let (since, [newer, older]) = self.sending;
        if now.since(since) >= member.interval() * SENDING_INTERVALS {
            self.sending = (now, [Duration::ZERO, newer]);
        }
        allowance(step + newer.max(older), member.t0(), member.interval())
    }

    /// Notes what has waited for more than T0. Returns whether that happens too often.
    pub fn waits_stay_long(
        &mut self,
        waiting: &WaitingRequests,
        own: Measured,
        turn: &Turn<'_>,
    ) -> bool {
        let (now, member) = (turn.now, turn.member);
        let t0 = member.t0();
        let oldest = waiting.oldest_told().filter(|_| own.executed.is_some());
        let ping = late_ping(own.trips, t0);
        if ping.is_none() && oldest.is_none_or(|since| now.since(since) < t0) {
            self.looks_at = oldest.map(|since| since + t0);
            return false;
        }
        if self.looks_at.is_some_and(|at| now < at) {
            return false;
        }
        let mut next = now + t0 / 4;
        let mut waits = Vec::from_iter(ping.map(|took| (Waiter::Pings, took)));
        for (client, since) in waiting.told_since().filter(|_| own.executed.is_some()) {
            if now.since(since) >= t0 {
                waits.push((Waiter::Client(client), now.since(since)));
            } else {
                next = next.min(since + t0);
            }
        }
        self.looks_at = Some(next);
        let mut is_too_often = false;
        for wait in waits {
            is_too_often |= self.long_waits.is_too_often(wait, own.leader, now, member);
        }
        is_too_often
    }

    /// As leader: whether retries must go first.
    pub fn must_hurry(&mut self, waiting: &WaitingRequests, turn: &Turn<'_>) -> bool {
        let due = waiting.since().map(|since| since + turn.member.t0() / 4);
        self.has_come(due, turn.now)
    }

    /// As another proposer: whether a leader that is not busy is too slow.
    pub fn is_slow(
        &mut self,
        waiting: &WaitingRequests,
        pacemaker: &Pacemaker,
        own: Measured,
        turn: &Turn<'_>,
    ) -> bool {
        let (now, interval) = (turn.now, turn.member.interval());
        let limit = pacemaker.timeout() + pacemaker.allowance();
        if now < self.busy_until {
            self.slow_since = None;
        }
        let since = waiting.oldest_told().filter(|_| own.executed.is_some());
        let due = since.map(|since| self.busy_until.max(since + limit));
        let is_late = self.has_come(due, now);
        self.late = since.filter(|_| is_late).map(|since| {
            let known = self.late.filter(|late| late.0 == since);
            known.unwrap_or((since, own.common))
        });
        let is_left_out = |(_, common)| own.executed >= Some(common);
        self.is_distant(own.trips, (limit, interval), now) || self.late.is_some_and(is_left_out)
    }

    fn has_come(&mut self, due: Option<Time>, now: Time) -> bool {
        self.due = due.filter(|due| *due > now);
        due.is_some_and(|due| due <= now)
    }

    /// Whether the leader has answered pings late for long enough. If so, that time begins anew.
    fn is_distant(
        &mut self,
        trips: RecentRoundTrips,
        (timeout, interval): (Duration, Duration),
        now: Time,
    ) -> bool {
        let is_late = late_ping(trips, timeout).is_some();
        self.slow_since = is_late.then(|| self.slow_since.unwrap_or(now));
        let has_lasted = |since: &mut Time| now.since(*since) >= interval * SLOW_INTERVALS;
        self.slow_since.take_if(has_lasted).is_some()
    }
}

/// The round trip to the leader, if it is `least` or longer, and far longer than that to the others.
fn late_ping(trips: RecentRoundTrips, least: Duration) -> Option<Duration> {
    let limit = least.max(trips.quorum? * ROUND_TRIPS);
    trips.leader.filter(|took| *took >= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_slow_steps_add_to_a_time_out_and_only_up_to_a_bound() {
        let added = [2, 31, 300, 60_000].map(|ms| allowance(MS * ms, MS * 250, MS * 500));
        assert_eq!(added, [0, 0, 1075, 3875].map(|ms| MS * ms));
    }

    #[test]
    fn a_leader_is_distant_only_if_it_stays_far_behind_the_others() {
        let suspected_at = |leader: fn(u32) -> u32, quorum: u32| {
            let mut judge = TurnAround::default();
            (0..40).find(|ping| {
                let (leader, quorum) = (Some(MS * leader(*ping)), Some(MS * quorum));
                let now = Time(0) + MS * 500 * *ping;
                judge.is_distant(
                    RecentRoundTrips { leader, quorum },
                    (MS * 250, MS * 500),
                    now,
                )
            })
        };
        assert_eq!(suspected_at(|_| 300, 1), Some(SLOW_INTERVALS));
        assert_eq!(suspected_at(|_| 249, 1), None);
        assert_eq!(suspected_at(|_| 300, 40), None, "all are slow");
        assert_eq!(suspected_at(|ping| 300 * (ping % 6), 1), None, "it pauses");
    }
}
