//! Notices a learner that replies late. If only f+1 learners reply, the client waits for each of them. It
//! then asks all learners to reply.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{Digest, NodeId, Time};

/// The client asks after this many late agreements, each within [`PERIOD`] of the first one.
const LATE_MAX: u32 = 3;
const PERIOD: Duration = Duration::from_secs(10);
/// A reply that has found no agreement in this time makes room for the next sample.
const SAMPLE_LASTS: Duration = Duration::from_secs(1);
/// The client asks at most this often.
const ASK_EVERY: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct LateReplies {
    /// For each learner, one reply that waits for equal ones, and its arrival.
    samples: BTreeMap<NodeId, (Digest, Time)>,
    late: u32,
    period_ends: Time,
    asks_from: Time,
}

impl LateReplies {
    pub fn on_lone(&mut self, from: NodeId, digest: Digest, now: Time) {
        let sample = self.samples.entry(from).or_insert((digest, now));
        if now.since(sample.1) >= SAMPLE_LASTS {
            *sample = (digest, now);
        }
    }

    /// Enough replies are equal. `quick` is the time of a quick call. Returns whether to ask now.
    pub fn on_agreed(&mut self, digest: Digest, quick: Duration, now: Time) -> bool {
        let equal = self.samples.extract_if(.., |_, sample| sample.0 == digest);
        let waited = equal.map(|(_, (_, at))| now.since(at)).max();
        if quick.is_zero() || waited <= Some(quick * 2) {
            return false;
        }
        if now >= self.period_ends {
            self.period_ends = now + PERIOD;
            self.late = 0;
        }
        self.late += 1;
        let asks = self.late >= LATE_MAX && now >= self.asks_from;
        if asks {
            self.asks_from = now + ASK_EVERY;
        }
        asks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// After which of 50 calls the client asks, if the second reply always waits this long.
    fn asks_after(wait_ms: u32) -> Vec<u8> {
        let mut replies = LateReplies::default();
        let asks = |call: &u8| {
            let digest = Digest([*call; 32]);
            let now = Time(0) + MS * 100 * u32::from(*call);
            replies.on_lone(NodeId(2), Digest([255; 32]), now);
            replies.on_lone(NodeId(1), digest, now);
            replies.on_agreed(digest, MS * 5, now + MS * wait_ms)
        };
        (1..=50).filter(asks).collect()
    }

    #[test]
    fn a_client_asks_once_if_agreement_takes_longer_than_two_calls() {
        assert_eq!(asks_after(10), [0; 0]);
        assert_eq!(asks_after(11), [3]);
    }
}
