//! How long a client waits for the answer to a single question about the order.

#![expect(
    clippy::disallowed_types,
    reason = "a follower is a host, with a clock"
)]

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::timer;
use crate::disk::lock;
use crate::platform;
use crate::timing::round_trip::RetryTime;
use crate::types::Time;

/// A learner may have to read its disk, and an answer may be long.
const WAIT_MIN: Duration = Duration::from_secs(3);
const WAIT_MAX: Duration = Duration::from_secs(24);

#[derive(Debug)]
pub(super) struct OrderTimeout {
    started: Instant,
    estimate: Mutex<RetryTime>,
}

impl OrderTimeout {
    pub fn new() -> OrderTimeout {
        OrderTimeout {
            started: platform::now(),
            estimate: Mutex::new(RetryTime::new(WAIT_MIN, WAIT_MIN, WAIT_MAX)),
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

    fn estimate(&self) -> MutexGuard<'_, RetryTime> {
        lock(&self.estimate)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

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
