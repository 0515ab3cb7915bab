//! A node that has voted for a time which the others still refuse (protocol.md section 11).

use std::time::Duration;

use super::status::NodeStatus;

/// The longest time until the others accept that vote. A status has it among its counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteAhead {
    pub seconds: u64,
}

impl VoteAhead {
    pub(crate) const COUNTER: &str = "clock.vote_ahead_s";

    pub(crate) fn counter(wait: Duration) -> (&'static str, u64) {
        (Self::COUNTER, wait.as_secs() + 1)
    }

    pub fn of(status: &NodeStatus) -> Option<VoteAhead> {
        let seconds = *status.counters.get(Self::COUNTER)?;
        Some(VoteAhead { seconds })
    }

    pub(crate) fn in_words(self, node: u16) -> String {
        format!(
            "Node {node} VOTED FOR A FUTURE TIME. No new leader can count on it for up to {} s more.",
            self.seconds
        )
    }
}
