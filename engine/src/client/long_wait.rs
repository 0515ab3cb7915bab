//! Reports in the log that a follower or a mirror has made no progress for a while.

#![expect(
    clippy::disallowed_types,
    reason = "a follower is a host, with a clock"
)]

use std::time::{Duration, Instant};

use tracing::{info, warn};

use crate::order::reader::Reader;
use crate::platform;

/// The first report comes after this time. Each further one comes when the wait has doubled.
const REPORT_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct LongWait {
    /// When the first of the attempts failed.
    since: Option<Instant>,
    /// The length of the wait at the last report.
    reported: Duration,
}

impl LongWait {
    /// An attempt to get `what` has failed.
    pub fn on_failure(&mut self, what: std::fmt::Arguments<'_>) {
        if let Some(waited) = self.report_due(platform::now()) {
            let seconds = waited.as_secs();
            warn!(
                "still waiting for {what} after {seconds} s: too few learners give equal answers \
                 in time; `twostep status --dir NODE-DIR` says what is missing"
            );
        }
    }

    pub fn on_success(&mut self) {
        if !std::mem::take(self).reported.is_zero() {
            info!("the learners answer again");
        }
    }

    /// `reader` has asked for the next decrees. It does not wait if the learners have none.
    pub fn on_read(&mut self, reader: &Reader, has_decrees: bool) {
        let next = reader.next_decree();
        if has_decrees || reader.is_at_end() {
            self.on_success();
        } else {
            self.on_failure(format_args!("decree {next}"));
        }
    }

    fn report_due(&mut self, now: Instant) -> Option<Duration> {
        let waited = now - *self.since.get_or_insert(now);
        (waited >= REPORT_AFTER.max(2 * self.reported)).then(|| {
            self.reported = waited;
            waited
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_reported_whenever_it_has_doubled() {
        let (mut wait, start) = (LongWait::default(), platform::now());
        for first in [0, 60] {
            let times = (first..first + 60).map(|second| start + Duration::from_secs(second));
            let reports = times.filter_map(|now| Some(wait.report_due(now)?.as_secs()));
            assert_eq!(reports.collect::<Vec<_>>(), [5, 10, 20, 40]);
            wait.on_success();
        }
    }

    #[test]
    fn a_reader_waits_unless_the_learners_say_that_it_is_current() {
        let (mut wait, mut reader) = (LongWait::default(), Reader::new(8, 0));
        for (reached, waits) in [(None, true), (Some(7), false), (Some(8), true)] {
            reader.reached = reached;
            wait.on_read(&reader, false);
            assert_eq!(wait.since.is_some(), waits, "{reached:?}");
        }
        wait.on_read(&reader, true);
        assert!(wait.since.is_none());
    }
}
