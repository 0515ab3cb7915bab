//! How long a client waits for the answer to a question about the order or a snapshot.

#![expect(
    clippy::disallowed_types,
    reason = "a follower is a host, with a clock"
)]

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::timer;
use crate::disk::lock;
use crate::platform;
use crate::timing::round_trip::RetryTime;
use crate::types::{NodeId, Time};

/// A learner may have to read its disk, and an answer may be long.
const WAIT_MIN: Duration = Duration::from_secs(3);
const WAIT_MAX: Duration = Duration::from_secs(24);
/// Others have the same decrees, so it waits less for a piece of them.
const PIECE_WAIT_MIN: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct OrderTimeout {
    started: Instant,
    estimate: Mutex<RetryTime>,
    /// How long it has waited for the last piece of two different learners, the newest first.
    pieces: Mutex<[Option<(NodeId, Duration)>; 2]>,
    /// How often the wait for pieces is doubled.
    doublings: AtomicU32,
}

impl OrderTimeout {
    pub fn new() -> OrderTimeout {
        OrderTimeout {
            started: platform::now(),
            estimate: Mutex::new(RetryTime::new(WAIT_MIN, WAIT_MIN, WAIT_MAX)),
            pieces: Mutex::default(),
            doublings: AtomicU32::new(0),
        }
    }

    /// None if there is no answer in time. Then later questions wait twice as long, until one is
    /// answered that `is_measured`.
    pub async fn wait_for<T>(
        &self,
        answer: impl Future<Output = Option<T>>,
        is_measured: bool,
    ) -> Option<T> {
        let now = || Time(0) + platform::since(self.started);
        let (asked, wait) = (now(), self.estimate().wait());
        let answer = timer::within(wait, answer).await;
        match answer {
            None => self.estimate().timed_out(asked, now()),
            Some(Some(_)) if is_measured => self.estimate().answered(now().since(asked)),
            Some(_) => {}
        }
        answer.flatten()
    }

    /// Waits four times as long as the last piece of another learner took. So no learner sets its own time-out.
    /// Each time-out doubles the wait, until decrees come.
    pub async fn wait_for_piece<T>(
        &self,
        node: NodeId,
        answer: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let other = lock(&self.pieces)
            .iter()
            .flatten()
            .find(|one| one.0 != node)
            .map(|one| one.1);
        let (asked, estimate) = (platform::now(), *self.estimate());
        let least = PIECE_WAIT_MIN.max(estimate.expected() * 2);
        let doublings = self.doublings.load(Relaxed);
        let wait = (least * (1 << doublings)).max(other.unwrap_or_default() * 4);
        let answer = timer::within(wait.min(WAIT_MAX), answer).await;
        if answer.is_none() && least * (1 << doublings) < WAIT_MAX {
            self.doublings.store(doublings + 1, Relaxed);
        }
        let mut pieces = lock(&self.pieces);
        if pieces[0].is_some_and(|newest| newest.0 != node) {
            pieces[1] = pieces[0];
        }
        pieces[0] = Some((node, platform::since(asked)));
        answer.flatten()
    }

    /// Pieces have brought decrees that fit their digests.
    pub fn on_decrees(&self) {
        let _ = self
            .doublings
            .fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1));
    }

    fn estimate(&self) -> MutexGuard<'_, RetryTime> {
        lock(&self.estimate)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[test]
    fn a_slow_holder_gets_its_time_although_a_liar_answers_at_once() {
        let timeout = OrderTimeout::new();
        let slow = || async {
            timer::sleep(PIECE_WAIT_MIN * 3).await;
            Some(())
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert!((0..8).any(|_| {
            runtime.block_on(timeout.wait_for_piece(NodeId(1), ready(Some(()))));
            runtime
                .block_on(timeout.wait_for_piece(NodeId(2), slow()))
                .is_some()
        }));
    }

    #[test]
    fn the_wait_doubles_until_a_measured_question_is_answered() {
        let (timeout, least) = (OrderTimeout::new(), Duration::from_millis(1));
        *timeout.estimate() = RetryTime::new(least, least, WAIT_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let at_once =
            |answer, is_measured| runtime.block_on(timeout.wait_for(ready(answer), is_measured));
        for _ in 0..2 {
            assert_eq!(
                runtime.block_on(timeout.wait_for(pending::<Option<()>>(), true)),
                None
            );
        }
        assert_eq!(at_once(Some(()), false), Some(()));
        assert_eq!(at_once(None, true), None);
        assert_eq!(timeout.estimate().wait(), 4 * least);
        at_once(Some(()), true);
        assert_eq!(timeout.estimate().timeouts(), 0);
    }
}
