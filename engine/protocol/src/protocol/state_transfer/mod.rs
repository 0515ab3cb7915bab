//! How a learner that is behind catches up (protocol.md sections 5.3 and 5.4).
//!
//! ```text
//! a gap ───────────────────► Pull, to all learners ──► Pulled ──► Fetch ──► Fetched ──► learned        catch_up, certified_values
//! no log has it any more ──► SnapshotCertificate ──► FetchChunk ──► Chunk … ──► installed at s ──► Pull above s    installation
//! this learner diverged ───► AskSnapshot ─┘
//! ```
//!
//! `snapshots` has the snapshots that a learner makes, signs, keeps and serves. `refetching` closes the gap
//! between a snapshot and a log that has gone on. `backlog` closes long gaps, and `sources` chooses whom to ask.

mod backlog;
mod body_sources;
mod catch_up;
mod certified_values;
mod installation;
pub mod pull;
mod refetching;
mod snapshots;
mod sources;
pub mod transfer;

use std::time::Duration;

use self::backlog::Backlog;
use self::certified_values::CertifiedValues;
use self::pull::Pull;
use self::refetching::Refetching;
use self::snapshots::Snapshots;
use crate::configuration::Configuration;
use crate::timing::retransmission::Pace;
use crate::types::{Time, earlier};

pub(crate) struct StateTransfer {
    pull: Pull,
    backlog: Option<Backlog>,
    /// The round trip to a quorum. Zero until it is measured.
    pub round_trip: Duration,
    /// With 2f+1 learners: the certified values that it collects.
    certified: Option<CertifiedValues>,
    /// How soon to pull. This depends on how fast gaps close by themselves.
    pace: Pace,
    /// Whether a body came since the last decree was learned.
    body_came: bool,
    values: Vec<u8>,
    refetching: Option<Refetching>,
    pub snapshots: Snapshots,
}

impl StateTransfer {
    pub fn new(configuration: &Configuration, t0: Duration) -> StateTransfer {
        StateTransfer {
            pull: Pull::default(),
            backlog: None,
            round_trip: Duration::ZERO,
            certified: None,
            pace: Pace::new(t0),
            body_came: false,
            values: Vec::new(),
            refetching: None,
            snapshots: Snapshots::new(configuration),
        }
    }

    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let refetch = self.refetching.as_ref().and_then(Refetching::deadline);
        let backlog = self.backlog.as_ref().and_then(Backlog::deadline);
        earlier(
            earlier(self.pull.at, backlog),
            earlier(refetch, self.snapshots.deadline(t0)),
        )
    }
}

#[cfg(test)]
mod tests;
