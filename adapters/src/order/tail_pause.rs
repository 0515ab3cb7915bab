//! How long the shared tail waits while all its streams lag.
//!
//! Such a pause delays none of them, and saves each one its own fetch. It is bounded, because a new
//! stream must wait until the tail has fetched all that was ordered meanwhile.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::place::Place;

/// All pauses together, until the tail has caught up with the order again.
const PAUSED_MAX: Duration = Duration::from_secs(5);

pub(super) struct TailPause {
    foremost: watch::Receiver<Place>,
    left: Duration,
}

impl TailPause {
    pub fn new(foremost: watch::Receiver<Place>) -> TailPause {
        TailPause {
            foremost,
            left: PAUSED_MAX,
        }
    }

    /// Waits until the foremost stream has come this far, or no time is left.
    pub async fn until(&mut self, place: Place) {
        if self.left.is_zero() || *self.foremost.borrow() >= place {
            return;
        }
        let began = Instant::now();
        let _ = timeout(self.left, self.foremost.wait_for(|it| *it >= place)).await;
        self.left = self.left.saturating_sub(began.elapsed());
    }

    /// Whether it has paused since the tail last caught up.
    pub fn has_paused(&self) -> bool {
        self.left < PAUSED_MAX
    }

    pub fn on_caught_up(&mut self) {
        self.left = PAUSED_MAX;
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use twostep_engine::Decree;

    use super::*;

    #[test]
    fn a_pause_ends_with_the_foremost_stream_or_its_time_and_only_catching_up_renews_that() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().build().unwrap().block_on(async {
            let behind = |decree| Place::behind(Decree(decree));
            let foremost = watch::Sender::new(behind(1));
            let mut pause = TailPause::new(foremost.subscribe());
            assert!(pause.until(behind(1)).now_or_never().is_some() && !pause.has_paused());
            {
                let mut paused = pin!(pause.until(behind(2)));
                assert!(paused.as_mut().now_or_never().is_none());
                foremost.send_replace(behind(2));
                assert!(paused.now_or_never().is_some());
            }
            pause.left = Duration::from_millis(1);
            pause.until(behind(3)).await;
            assert!(pause.has_paused() && pause.until(behind(3)).now_or_never().is_some());
            pause.on_caught_up();
            assert!(pause.until(behind(3)).now_or_never().is_none());
        });
    }
}
