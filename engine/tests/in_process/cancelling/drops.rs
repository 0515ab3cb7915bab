//! Ways to drop a future again and again.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use tokio::sync::Notify;

use super::PATIENCE;

/// Polls each call once and drops it, until one returns. Only a call that keeps its progress does.
pub async fn always_dropped<T>(mut call: impl AsyncFnMut() -> T) -> T {
    let mut output = None;
    eventually("the call returns", async || {
        output = call().now_or_never();
        output.is_some()
    })
    .await;
    output.unwrap()
}

/// Drops the first call at its first wait, and the second one when that wait is over. The next two
/// get to their second wait, and so on, until one returns.
pub async fn dropped_at_each_step<T>(mut call: impl AsyncFnMut() -> T) -> T {
    let mut steps = 1;
    loop {
        if let Some(output) = dropped_after(steps, call()).await {
            return output;
        }
        steps += 1;
    }
}

/// The steps are a poll and a wait for the waker, alternately.
pub async fn dropped_after<T>(steps: usize, future: impl Future<Output = T>) -> Option<T> {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let mut future = pin!(future);
    for step in 0..steps {
        if step % 2 == 1 {
            woken.0.notified().await;
        } else if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
    }
    None
}

pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "expected that {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
