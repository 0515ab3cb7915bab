//! Makes blocks when it is this learner's turn: PrepareProposal, the approvals of a quorum, the order.
//!
//! `host` runs on a thread of its own, and reaches the learners and the leader as a client. The other
//! modules and [`turns`](super::turns) hold the rules. They have no clock and no socket.

mod census;
mod host;
mod pacing;
mod retries;
mod schedule;
#[cfg(test)]
mod tests;

pub use self::host::start;
