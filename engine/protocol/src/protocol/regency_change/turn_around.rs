//! Whether the leader is slower than the others would be (protocol.md section 4, "Turn-around").
//!
//! Any decree restarts the timer, also an empty one. So a proposer also judges the leader by
//!
//! | measure | limit |
//! |---|---|
//! | how long a retry waits while the leader orders few new requests | T, and the [`allowance`] |
//! | the round trip to the leader, for [`SLOW_INTERVALS`] | T, and ten round trips to a quorum |
//!
//! The leader can move neither limit: the proposer measures its own disk, and the other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::machine::Replies;
use crate::message::Outcome;
use crate::message::batch::{Batch, request_bytes};
use crate::protocol::round_trips::{ROUND_TRIPS, RecentRoundTrips};
use crate::types::{Decree, Time};

/// A leader is busy if it orders this many bytes of new requests within T. An uplink of 1 Mbit/s
/// carries that to five nodes.
const BUSY_BYTES: usize = 4 << 10;
/// A request may wait for this many syncs, round trips and executions.
const STEPS: u32 = 4;
/// The longest such step that counts, in intervals. A journal that takes twice as long hangs.
const STEP_INTERVALS_MAX: u32 = 2;
const SLOW_INTERVALS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct TurnAround {
    /// When the leader last completed [`BUSY_BYTES`].
    pub busy_at: Option<Time>,
    /// Since when it counts, and what the leader has ordered since.
    counted: (Time, usize),
    /// Since when the leader answers pings late.
    slow_since: Option<Time>,
    /// When a retry will have waited too long.
    pub due: Option<Time>,
}

/// What slow disks, queues and executions add to each time-out. `step` is one of each. Half of T0 is
/// meant for them, so this is zero in a healthy cluster.
pub(super) fn allowance(step: Duration, t0: Duration, interval: Duration) -> Duration {
    (step.min(interval * STEP_INTERVALS_MAX) * STEPS).saturating_sub(t0 / 2)
}

impl TurnAround {
    /// This node has executed a decree while retries wait. `batch` is None if the log has dropped it.
    pub fn on_executed(
        &mut self,
        decree: Decree,
        batch: Option<&Batch>,
        replies: &Replies,
        (now, timeout): (Time, Duration),
    ) {
        if now.since(self.counted.0) > timeout {
            self.counted = (now, 0);
        }
        self.counted.1 += batch.map_or(BUSY_BYTES, |batch| new_bytes(decree, batch, replies));
        if self.counted.1 >= BUSY_BYTES {
            (self.busy_at, self.counted) = (Some(now), (now, 0));
        }
    }

    pub fn forget_pings(&mut self) {
        self.slow_since = None;
    }

    /// Whether the leader has answered pings late for long enough. If so, that time begins anew.
    pub fn is_distant(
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

/// The bytes of the requests that a decree executed, up to about [`BUSY_BYTES`]. A leader can repeat old
/// requests at will, so they do not count.
fn new_bytes(decree: Decree, batch: &Batch, replies: &Replies) -> usize {
    let entries = replies
        .groups()
        .flat_map(|(_, entries)| entries.iter().flatten());
    let executed = entries.filter(|reply| {
        use Outcome::{Executed, ExecutedDigest, ExecutedReplyGone, Opened};
        let has_run = matches!(
            reply.outcome,
            Executed(_) | ExecutedDigest(_) | ExecutedReplyGone | Opened(_)
        );
        has_run && reply.decree == decree
    });
    let names = executed.map(|reply| (reply.session, reply.seq));
    let mut new: BTreeSet<_> = names.take(BUSY_BYTES.div_ceil(request_bytes(0))).collect();
    let mut bytes = 0;
    for bundle in batch.bundles() {
        if new.is_empty() || bytes >= BUSY_BYTES {
            break;
        }
        let (mut new_bytes, mut old_bytes, mut last_new) = (0, 0, None);
        for request in bundle.requests() {
            let len = request_bytes(request.operation.len());
            let name = (request.session, request.seq);
            // The operations of a batch of appends share one name.
            if last_new == Some(name) || new.remove(&name) {
                last_new = Some(name);
                new_bytes += len;
            } else {
                old_bytes += len;
            }
        }
        // The header and the signature of a bundle fill the links, too.
        bytes += if old_bytes == 0 {
            bundle.encoded_len()
        } else {
            new_bytes
        };
    }
    bytes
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
