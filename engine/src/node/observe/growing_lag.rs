//! A learner that falls further and further behind the others.

use super::status::NodeStatus;

/// How many decrees it has yet to execute. A status has this among its counters while it grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GrowingLag {
    pub decrees: u64,
}

impl GrowingLag {
    pub const COUNTER: &str = "lag.growing_decrees";

    pub fn counter(decrees: u64) -> (&'static str, u64) {
        (Self::COUNTER, decrees)
    }

    /// None also if its state machine waits, because that finding names the cause.
    pub fn of(status: &NodeStatus) -> Option<GrowingLag> {
        let decrees = *status.counters.get(Self::COUNTER)?;
        status.stall().is_none().then_some(GrowingLag { decrees })
    }

    pub fn in_words(self, node: u16) -> String {
        format!(
            "Node {node} FALLS BEHIND: it lags by {} decrees, and its lag keeps growing.",
            self.decrees
        )
    }
}
