//! Finds a path that drops large datagrams without a report, as RFC 8899 does. No I/O.
//!
//! ```text
//! probe     header of kind Proof | 1 | zeros, in a large probe up to the packet limit
//! answer    header of kind Proof | 2 if the probe was small, 3 if it was large
//! ```
//!
//! While a link sends much, it sends a large and a small probe once a second. If several small ones
//! are answered and no large one, the path is *narrow*: the link then sends at most
//! [`PACKET_BYTES_MIN`] bytes per datagram, until a large probe is answered again. Each side judges
//! its own direction.
//!
//! Probes are sealed, so only the peer can mislead a link, and only to another size of datagrams.
//! Releases up to 0.4.0 ignore a Proof on a link that is up. They answer no probe, so the size stays.

use std::time::{Duration, Instant};

use crate::packet::PACKET_BYTES_MIN;

pub(super) const PROBE: u8 = 1;
pub(super) const SMALL_ARRIVED: u8 = 2;
pub(super) const LARGE_ARRIVED: u8 = 3;

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// A path is narrow once this many large probes have failed in a row. With 5 % loss in each
/// direction, chance does that once in a million probes.
const FAILURES_MAX: u8 = 6;

#[derive(Debug, Default)]
pub(super) struct SizeProbe {
    probed_at: Option<Instant>,
    /// Whether a write since the last probe could have filled a large datagram.
    has_sent_much: bool,
    /// Whether the last answer was that of a large probe.
    has_large_arrived: bool,
    /// How many small probes in a row were answered without the large one before them.
    failures: u8,
    /// Whether the last probe has raised a doubt that the next one should settle soon.
    is_in_doubt: bool,
    was_reported: bool,
}

impl SizeProbe {
    pub fn on_sent(&mut self, bytes: usize) {
        self.has_sent_much |= bytes > PACKET_BYTES_MIN;
    }

    /// Whether to send both probes now. The large one leaves first: a full queue drops the later of
    /// two packets, and congestion must not look like a narrow path.
    pub fn take_due(&mut self, now: Instant) -> bool {
        let is_time = self.probed_at.is_none_or(|at| now >= at + PROBE_EVERY);
        let is_due = self.is_in_doubt || is_time && self.has_sent_much;
        if is_due {
            (self.probed_at, self.has_sent_much) = (Some(now), false);
            self.is_in_doubt = false;
        }
        is_due
    }

    pub fn on_answer(&mut self, was_large: bool) {
        let follows_large = std::mem::replace(&mut self.has_large_arrived, was_large);
        self.failures = if was_large || follows_large {
            0
        } else {
            FAILURES_MAX.min(self.failures + 1)
        };
        self.is_in_doubt = self.failures > 0 && !self.is_narrow();
    }

    pub fn is_narrow(&self) -> bool {
        self.failures == FAILURES_MAX
    }

    /// True once per link, so that a peer cannot fill the log.
    pub fn take_report(&mut self) -> bool {
        self.is_narrow() && !std::mem::replace(&mut self.was_reported, true)
    }
}

#[cfg(test)]
#[path = "size_probe_tests.rs"]
mod tests;
