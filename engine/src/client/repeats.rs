//! Keeps a job that repeats its idempotency keys from filling the order.
//!
//! An ordered repeat takes as much disk space as an append, and the gate slows a client with many of them
//! (`engine/docs/gate.md`). So while repeats are frequent, the pool asks the learners about each key first.
//! That costs a new append one round trip, so a few retries do not start it.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::Freshness;
use super::facade::Client;
use crate::disk::lock;
use crate::execution::key_question::KeyQuestion;
use crate::execution::retention::weight::DECREE_BYTES;

/// A quarter of the gate's rate, because other processes may use the same client.
const BYTES_PER_S: f64 = 16.0 * 1024.0;
/// The lookups begin when the recent repeats would take this long at that rate: 512 KiB.
const BURST: Duration = Duration::from_secs(32);
/// They end at most this long after the last repeat.
const AFTERMATH: Duration = Duration::from_secs(8);

/// Holds the time by which the rate has paid for all repeats.
#[derive(Debug, Default)]
pub(super) struct Repeats(Mutex<Option<Instant>>);

impl Repeats {
    /// A call of this length had a known key.
    pub fn add(&self, bytes: usize, now: Instant) {
        let cost = Duration::from_secs_f64((bytes as f64 + DECREE_BYTES as f64) / BYTES_PER_S);
        let mut paid_at = lock(&self.0);
        let from = paid_at.map_or(now, |at| at.max(now));
        *paid_at = Some((from + cost).min(now + BURST + AFTERMATH));
    }

    pub fn are_frequent(&self, now: Instant) -> bool {
        lock(&self.0).is_some_and(|paid_at| paid_at > now + BURST)
    }
}

impl Client {
    /// The reply to this call, if f+1 learners know its key. A known key keeps its place, so an
    /// older state is as good as the newest.
    pub(super) async fn look_up_key(&self, call: &[u8]) -> Option<Vec<u8>> {
        let question = KeyQuestion::about(call)?.to_bytes();
        let answer = self.try_read(question, Freshness::Stale).await.ok()??;
        KeyQuestion::reply_in(&answer.reply).map(<[u8]>::to_vec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_begin_after_many_repeats_and_end_soon_after_the_last() {
        let repeats = Repeats::default();
        let now = crate::platform::now();
        repeats.add(250_000, now);
        repeats.add(250_000, now);
        assert!(!repeats.are_frequent(now));
        for _ in 0..1000 {
            repeats.add(250_000, now);
        }
        assert!(repeats.are_frequent(now + Duration::from_secs(7)));
        assert!(!repeats.are_frequent(now + Duration::from_secs(8)));
    }
}
