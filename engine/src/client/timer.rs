//! Timers that work on any executor, also on a tokio runtime without its own.

use std::pin::pin;
use std::time::Duration;

use futures_timer::Delay;
use futures_util::future::{Either, select};

pub(crate) async fn sleep(time: Duration) {
    if !time.is_zero() {
        Delay::new(time).await;
    }
}

/// None if `work` takes longer.
pub(crate) async fn within<T>(time: Duration, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), Delay::new(time)).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}
