//! Limits the log lines per second, so that strangers at the port cannot fill the log.

use std::time::{Duration, Instant};

use tracing::info;
use twostep_net::{LinkDown, RemoteEnd};

/// How many ended connections the node logs per second. It only counts the others.
const REFUSAL_LINES_PER_S: u32 = 5;

pub(crate) struct LineLimit {
    since: Instant,
    lines: u32,
}

impl LineLimit {
    pub fn new(now: Instant) -> LineLimit {
        LineLimit {
            since: now,
            lines: 0,
        }
    }

    fn take(&mut self, now: Instant) -> bool {
        if now.saturating_duration_since(self.since) >= Duration::from_secs(1) {
            (self.since, self.lines) = (now, 0);
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= REFUSAL_LINES_PER_S
    }

    /// Logs the end of a connection, within the limit.
    pub fn log_down(&mut self, now: Instant, end: RemoteEnd, why: &LinkDown) {
        if self.take(now) {
            info!("{end}: {why}");
        }
    }
}
