//! Whether the leader is slower than the others would be (protocol.md section 4, "Turn-around").
//!
//! Any decree restarts the timer, also an empty one. So a proposer also limits how long a retry waits, and
//! how long the leader's pings take. The limit is T and the [`allowance`] for what the proposer measures
//! of its own disk, execution and links.

use std::time::Duration;

use crate::protocol::regency_change::link_probe::LinkProbe;
use crate::protocol::regency_change::pacemaker::Pacemaker;
use crate::protocol::regency_change::waiting_requests::WaitingRequests;
use crate::protocol::round_trips::{ROUND_TRIPS, RecentRoundTrips};
use crate::protocol::turn::Turn;
use crate::types::{Decree, Time};

/// A request may wait for this many syncs, round trips and executions.
const STEPS: u32 = 4;
/// The longest such step that counts, in intervals. A journal that takes twice as long hangs.
const STEP_INTERVALS_MAX: u32 = 2;
const SLOW_INTERVALS: u32 = 8;
/// The timer allows for a body of at most this length. A leader on slow links keeps its batches much shorter,
/// and each byte delays the replacement of a dead one.
const TIMER_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub(super) struct TurnAround {
    pub probe: LinkProbe,
    /// Since when the leader answers pings late.
    slow_since: Option<Time>,
    /// Since when a late retry waits, and what n_l − f learners had acknowledged when it became late.
    late: Option<(Time, Decree)>,
    /// When a retry will have waited too long.
    pub due: Option<Time>,
}

/// What a proposer knows without asking the leader.
#[derive(Clone, Copy)]
pub(super) struct Measured {
    pub trips: RecentRoundTrips,
    /// One sync and one slow execution.
    pub work: Duration,
    /// None if it has no state.
    pub executed: Option<Decree>,
    /// What n_l − f learners acknowledged.
    pub common: Decree,
}

/// What slow steps, and the time for `sending`, add to a time-out. Half of T0 is meant for them, so this
/// is zero in a healthy cluster.
fn allowance(step: Duration, sending: Duration, t0: Duration, interval: Duration) -> Duration {
    (step.min(interval * STEP_INTERVALS_MAX) * STEPS + sending).saturating_sub(t0 / 2)
}

impl TurnAround {
    /// Forgets the leader. The results of probes stay, because they describe this node.
    pub fn restart(&mut self) {
        self.probe.stop();
        (self.slow_since, self.late, self.due) = (None, None, None);
    }

    /// Measures this node's links while retries or the leader's pings are late.
    pub fn probe_links(
        &mut self,
        waiting: &WaitingRequests,
        pacemaker: &Pacemaker,
        own: Measured,
        turn: &mut Turn<'_>,
    ) {
        let (now, t0) = (turn.now, turn.member.t0());
        let oldest = waiting.oldest_told().filter(|_| own.executed.is_some());
        // The timer suffices for a leader that orders nothing, and probes would delay its successor.
        let is_passed = |(since, _)| now.since(since) > pacemaker.waited(now).max(t0 / 4);
        if oldest.is_some_and(is_passed) || own.trips.leader >= Some(pacemaker.timeout()) {
            self.probe.want(turn);
        }
        if pacemaker.waited(now) >= pacemaker.timeout() {
            self.probe.verify(turn);
        }
        self.probe
            .measure(own.trips.quorum.unwrap_or_default(), turn);
    }

    /// The allowance of the timer. It has a bound, because the timer must also find a leader that has died.
    pub fn timer_allowance(&self, step: Duration, turn: &Turn<'_>) -> Duration {
        let body = turn.member.configuration.limits().body_bytes_max as usize;
        let sending = self
            .probe
            .time_for(body.min(TIMER_BYTES_MAX), turn.now, turn.member)
            .unwrap_or_default();
        allowance(
            step + sending / STEPS,
            Duration::ZERO,
            turn.member.t0(),
            turn.member.interval(),
        )
    }

    /// As leader: whether retries must go first.
    pub fn must_hurry(&mut self, waiting: &WaitingRequests, turn: &Turn<'_>) -> bool {
        let due = waiting.since().map(|since| since + turn.member.t0() / 4);
        self.has_come(due, turn.now)
    }

    /// As another proposer: whether the leader is too slow.
    pub fn is_slow(
        &mut self,
        waiting: &WaitingRequests,
        pacemaker: &Pacemaker,
        own: Measured,
        turn: &Turn<'_>,
    ) -> bool {
        let (now, member, timeout) = (turn.now, turn.member, pacemaker.timeout());
        let (t0, interval) = (member.t0(), member.interval());
        let oldest = waiting.oldest_told().filter(|_| own.executed.is_some());
        let round_trip = own.trips.quorum.unwrap_or_default();
        let body = member.configuration.limits().body_bytes_max as usize;
        let bytes = body + oldest.map_or(0, |(_, backlog)| backlog);
        let Some(sending) = self.probe.time_for(bytes, now, member) else {
            (self.due, self.slow_since) = (None, None);
            return false;
        };
        // The leader knows when pings leave, and could fill the links just then.
        let step = own.work + round_trip.min(self.probe.newest().unwrap_or_default());
        let limit = timeout + allowance(step, sending, t0, interval);
        let since = oldest.map(|(since, _)| since);
        let is_late = self.has_come(since.map(|since| since + limit), now);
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
        let limit = trips.quorum.map(|quorum| timeout.max(quorum * ROUND_TRIPS));
        let is_late = trips
            .leader
            .zip(limit)
            .is_some_and(|(took, limit)| took >= limit);
        self.slow_since = is_late.then(|| self.slow_since.unwrap_or(now));
        let has_lasted = |since: &mut Time| now.since(*since) >= interval * SLOW_INTERVALS;
        self.slow_since.take_if(has_lasted).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_slow_steps_add_to_a_time_out_and_only_up_to_a_bound() {
        let added =
            [2, 31, 300, 60_000].map(|ms| allowance(MS * ms, Duration::ZERO, MS * 250, MS * 500));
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
