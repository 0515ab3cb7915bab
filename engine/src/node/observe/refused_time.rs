//! Measures the time that refused messages cost a node, for example in a flood.
//!
//! | refused message | clock | measured |
//! |---|---|---|
//! | with signatures to check: rare and costly | CPU time of the thread, a system call | each |
//! | any other: cheaper than that call | wall clock, no call | one in [`SAMPLE_EVERY`], cut at [`SAMPLE_MAX`] |

use std::time::{Duration, Instant};

use crate::platform;

/// Prime, so that it does not fall into step with a pattern in the messages.
const SAMPLE_EVERY: u32 = 61;
/// Copying and hashing the largest body takes less. A longer sample was interrupted.
const SAMPLE_MAX: Duration = Duration::from_micros(500);

#[derive(Debug, Default)]
pub(crate) struct RefusedTime {
    messages: u32,
    sampled: Duration,
    measured: Duration,
}

/// When the handling of a message began, by the clock that fits it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Begun {
    Unmeasured,
    Sample(Instant),
    Costly(Duration),
}

impl RefusedTime {
    /// Begins with a message. It is `costly` if the node may check its signatures.
    pub fn begin(&mut self, costly: bool) -> Begun {
        if costly {
            return Begun::Costly(thread_time());
        }
        self.messages = self.messages.wrapping_add(1);
        if self.messages.is_multiple_of(SAMPLE_EVERY) {
            Begun::Sample(platform::now())
        } else {
            Begun::Unmeasured
        }
    }

    /// Counts the time of a message that was refused.
    pub fn end(&mut self, begun: Begun) {
        match begun {
            Begun::Unmeasured => {}
            Begun::Sample(begun) => self.sampled += platform::since(begun).min(SAMPLE_MAX),
            Begun::Costly(begun) => self.measured += thread_time().saturating_sub(begun),
        }
    }

    /// The time of all refused messages, from decoding on. Receiving and authenticating packets is
    /// not included.
    pub fn estimate(&self) -> Duration {
        self.measured + self.sampled * SAMPLE_EVERY
    }
}

/// CPU time of this thread.
pub(crate) fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// How long this thread has run, or has waited for a processor. Only Linux tells the waiting time.
#[expect(clippy::disallowed_methods, reason = "simulated nodes do not ask")]
pub(crate) fn thread_demand() -> Duration {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let waited = statistics.split(' ').nth(1).and_then(|it| it.parse().ok());
    thread_time() + Duration::from_nanos(waited.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refused_messages_count_and_samples_stand_for_the_others() {
        let mut refused = RefusedTime::default();
        let begun: Vec<Begun> = (0..10 * SAMPLE_EVERY)
            .map(|_| refused.begin(false))
            .collect();
        let samples = begun.iter().filter(|one| matches!(one, Begun::Sample(_)));
        assert_eq!(samples.count(), 10);
        assert_eq!(refused.estimate(), Duration::ZERO, "none was refused");
        let long_ago = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
        refused.end(Begun::Sample(long_ago));
        assert_eq!(refused.estimate(), SAMPLE_MAX * SAMPLE_EVERY);
        let begun = refused.begin(true);
        let spin = Instant::now();
        while spin.elapsed() < Duration::from_millis(2) {}
        refused.end(begun);
        assert!(refused.estimate() > SAMPLE_MAX * SAMPLE_EVERY);
    }
}
