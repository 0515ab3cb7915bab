//! Whether the leader is slower than the others would be (protocol.md section 4, "Turn-around").
//!
//! Any decree restarts the timer, also an empty one. So a proposer also limits how long a retry waits, and
//! how long the leader's pings take. A retry gets T, the [`allowance`], and the time for what the leader decides meanwhile. A liar
//! can make itself busy and stretch the allowance, so [`LongWaits`] counts each wait above T0, with no excuse.

use std::time::Duration;

use crate::protocol::member::Member;
use crate::protocol::ordering::LearnedBytes;
use crate::protocol::regency_change::long_waits::{LongWaits, SAMPLES, Waiter};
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
const BUSY_BYTES: u64 = 16 << 10;
/// A leader counts as busy for at most this many intervals after a decree.
const BUSY_INTERVALS_MAX: u32 = 8;
/// The time that bodies took counts for one to two times this many intervals.
const SENDING_INTERVALS: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct TurnAround {
    long_waits: LongWaits,
    has_long_wait: bool,
    /// When to sample the waits again.
    samples_at: Option<Time>,
    period_end: Option<Time>,
    /// What this node has learned since the last progress.
    unacknowledged_bytes: u64,
    /// Up to here, the bytes that the leader got decided explain a wait.
    busy_until: Time,
    /// Since when work waits without progress. It outlasts regencies, because a slow body may cost a leader.
    waiting_since: Option<Time>,
    /// The allowance without the time that bodies take.
    own_allowance: Duration,
    /// Since this time, and in the span before.
    sending: (Time, [Sending; 2]),
    /// Since when the leader answers pings late.
    slow_since: Option<Time>,
    /// Since when a late retry waits, and what n_l − f learners had acknowledged when it became late.
    late: Option<(Time, Decree)>,
    /// When a retry will have waited too long.
    due: Option<Time>,
}

/// What a span of time has shown of the time that bodies take.
#[derive(Clone, Copy, Debug, Default)]
struct Sending {
    /// The longest run of the timer that the bytes of its progress explain.
    explained: Duration,
    /// The longest wait for progress and the largest body. If a body costs a leader, the next one may decide a small one first.
    waited: Duration,
    bytes: u64,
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
        self.samples_at = None;
        self.slow_since = None;
        self.late = None;
        self.due = None;
    }

    pub fn on_replaced(&mut self, leader: NodeId, turn: &Turn<'_>) {
        self.long_waits.on_replaced(leader, turn.now, turn.member);
    }

    pub fn deadline(&self) -> Option<Time> {
        earlier(self.due, earlier(self.samples_at, self.period_end))
    }

    /// `oldest`: since when the leader has known of the oldest retry.
    pub fn on_learned(&mut self, bytes: LearnedBytes, oldest: Option<Time>, turn: &Turn<'_>) {
        if bytes.total == 0 {
            return;
        }
        let now = turn.now;
        let member = turn.member;
        let busy_until = self.busy_until.max(oldest.unwrap_or(now)) + time_for(bytes.total, member);
        self.busy_until = busy_until.min(now + member.interval() * BUSY_INTERVALS_MAX);
        self.unacknowledged_bytes += bytes.total;
        if self.has_long_wait {
            self.long_waits.on_decided(bytes.total);
        }
        if bytes.largest >= BUSY_BYTES {
            let (_, [newer, _]) = &mut self.sending;
            newer.bytes = newer.bytes.max(bytes.largest);
        }
    }

    /// A body or shard of the leader has arrived. The votes for it may still queue behind its other copies.
    pub fn on_proposed(&mut self, bytes: u64, now: Time) {
        if let Some(since) = self.waiting_since.filter(|_| bytes >= BUSY_BYTES) {
            let (_, [newer, _]) = &mut self.sending;
            newer.bytes = newer.bytes.max(bytes);
            newer.waited = newer.waited.max(now.since(since));
        }
    }

    pub fn set_waiting(&mut self, now: Time, is_waiting: bool) {
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or(now));
    }

    /// The timer had run for `timed` when n_l − f learners acknowledged more.
    pub fn on_progress(&mut self, timed: Duration, turn: &Turn<'_>) {
        let now = turn.now;
        let for_bytes = time_for(std::mem::take(&mut self.unacknowledged_bytes), turn.member);
        let since = self.waiting_since.take().unwrap_or(now);
        let (_, [newer, _]) = &mut self.sending;
        newer.explained = newer.explained.max(timed.min(for_bytes));
        newer.waited = newer.waited.max(now.since(since));
    }

    /// The allowance for this node's own `step`, and for the time that bodies have lately taken.
    pub fn allowance(&mut self, step: Duration, turn: &Turn<'_>) -> Duration {
        let now = turn.now;
        let member = turn.member;
        let (since, [newer, older]) = self.sending;
        if now.since(since) >= member.interval() * SENDING_INTERVALS {
            self.sending = (now, [Sending::default(), newer]);
        }
        self.own_allowance = allowance(step, member.t0(), member.interval());
        let for_bytes = time_for(newer.bytes.max(older.bytes), member);
        let sending = newer.waited.max(older.waited).min(for_bytes);
        let sending = sending.max(newer.explained).max(older.explained);
        allowance(step + sending, member.t0(), member.interval())
    }

    /// The part of the last allowance that this node's own steps explain.
    pub fn own_allowance(&self) -> Duration {
        self.own_allowance
    }

    /// Notes what has waited for more than T0. Returns whether that happens too often.
    pub fn waits_stay_long(
        &mut self,
        waiting: &WaitingRequests,
        own: Measured,
        turn: &Turn<'_>,
    ) -> bool {
        let now = turn.now;
        let member = turn.member;
        let is_too_often = self.long_waits.judge(own.leader, now, member);
        let t0 = member.t0();
        let oldest = waiting.oldest_told().filter(|_| own.executed.is_some());
        let ping = late_ping(own.trips, t0).map(|took| (Waiter::Pings, took));
        self.has_long_wait = ping.is_some() || oldest.is_some_and(|since| now.since(since) >= t0);
        if !self.has_long_wait {
            self.samples_at = oldest.map(|since| since + t0);
        } else if self.samples_at.is_none_or(|at| at <= now) {
            self.samples_at = Some(now + t0 / SAMPLES);
            let clients = waiting.told_since().filter(|_| own.executed.is_some());
            let waits = clients.map(|(client, since)| (Waiter::Client(client), now.since(since)));
            let long = waits.filter(|(_, wait)| *wait >= t0).chain(ping);
            self.long_waits.on_sample(long, own.leader, now);
        }
        self.period_end = self.long_waits.period_end(member);
        is_too_often
    }

    /// As leader: whether retries must go first.
    pub fn must_hurry(&mut self, waiting: &WaitingRequests, turn: &Turn<'_>) -> bool {
        let due = waiting.since().map(|since| since + turn.member.t0() / 4);
        self.has_come(due, turn.now)
    }

    /// As another proposer: whether the leader is slower than its work explains.
    pub fn is_slow(
        &mut self,
        waiting: &WaitingRequests,
        pacemaker: &Pacemaker,
        own: Measured,
        turn: &Turn<'_>,
    ) -> bool {
        let now = turn.now;
        let interval = turn.member.interval();
        let limit = pacemaker.timeout() + pacemaker.allowance();
        if now + interval <= self.busy_until {
            self.slow_since = None;
        }
        let since = waiting.oldest_told().filter(|_| own.executed.is_some());
        let due = since.map(|since| self.busy_until.max(since) + limit);
        let is_late = self.has_come(due, now);
        self.late = since.filter(|_| is_late).map(|since| {
            let known = self.late.filter(|late| late.0 == since);
            known.unwrap_or((since, own.common))
        });
        let is_left_out = |(_, common)| own.executed >= Some(common);
        let ping_limit = pacemaker.timeout() + self.own_allowance;
        self.is_distant(own.trips, (ping_limit, interval), now)
            || self.late.is_some_and(is_left_out)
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
