//! How a learner that is behind catches up (protocol.md sections 5.3 and 5.4).
//!
//! ```text
//! a gap ───────────────────► Pull, to all learners ──► Pulled ──► Fetch ──► Fetched ──► learned        catch_up, certified_values
//! no log has it any more ──► SnapshotCertificate ──► FetchChunk ──► Chunk … ──► installed at s ──► Pull above s    installation
//! this learner diverged ───► AskSnapshot ─┘
//! ```
//!
//! `snapshots` has the snapshots that a learner makes, signs, keeps and serves. `refetching` closes the gap
//! between a snapshot and a log that has gone on, and `backlog` reads ahead in long gaps. `missing_bodies`
//! lists the bodies that all of these lack, except for the `live_proposals`. `body_sources` alone fetches
//! them, and `sources` chooses whom to ask.

mod backlog;
mod body_sources;
mod catch_up;
mod certified_values;
mod installation;
mod live_proposals;
mod long_pulls;
mod missing_bodies;
pub mod pull;
mod refetching;
mod snapshots;
mod sources;
pub mod transfer;

use std::time::Duration;

use self::backlog::Backlog;
use self::body_sources::BodySources;
use self::certified_values::CertifiedValues;
use self::live_proposals::LiveProposals;
use self::long_pulls::LongPulls;
use self::pull::Pull;
use self::refetching::Refetching;
use self::snapshots::Snapshots;
use crate::configuration::Configuration;
use crate::timing::retransmission::Pace;
use crate::types::{NodeId, Time, earlier};

pub(crate) struct StateTransfer {
    pull: Pull,
    long_pulls: LongPulls,
    backlog: Option<Backlog>,
    bodies: BodySources,
    live: LiveProposals,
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
            long_pulls: LongPulls::default(),
            backlog: None,
            bodies: BodySources::default(),
            live: LiveProposals::default(),
            certified: None,
            pace: Pace::new(t0),
            body_came: false,
            values: Vec::new(),
            refetching: None,
            snapshots: Snapshots::new(configuration),
        }
    }

    /// The round trip to a quorum is measured.
    pub fn on_round_trip(&mut self, round_trip: Duration) {
        self.bodies.round_trip = round_trip;
    }

    /// A node answers a ping that left at `pinged_at`.
    pub fn on_pong(&mut self, from: NodeId, pinged_at: Time) {
        self.bodies.sources.on_pong(from, pinged_at);
        self.snapshots.on_pong(from, pinged_at);
    }

    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let deadlines = [
            self.pull.at,
            self.backlog.as_ref().map(Backlog::deadline),
            self.bodies.sources.deadline(),
            self.live.deadline(),
            self.refetching.as_ref().map(Refetching::deadline),
            self.snapshots.deadline(t0),
        ];
        deadlines.into_iter().fold(None, earlier)
    }
}

#[cfg(test)]
mod tests;
