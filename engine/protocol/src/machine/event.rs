//! Observable events of a replica, for metrics, status and tests.

use std::time::Duration;

use super::refusal::Refusal;
use crate::types::{ClientId, Decree, NodeId, Party, Regency, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The leader proposed a batch.
    Proposed {
        decree: Decree,
        value: Value,
        bundles: u32,
        /// How long the first bundle waited; zero if the plan bound the value.
        waited: Duration,
    },
    Voted {
        regency: Regency,
        decree: Decree,
        value: Value,
    },
    /// The learner learned a decree.
    Learned {
        decree: Decree,
        value: Value,
        path: Path,
    },
    Regency {
        regency: Regency,
    },
    /// The proposer suspects its leader, and wants this regency.
    Suspected {
        regency: Regency,
    },
    /// The proposer has a new time-out for its leader.
    Timeout {
        /// T (protocol.md section 4).
        timeout: Duration,
    },
    /// Learners saw later votes of this node than its journal has. It has lost its disk.
    WentBack {
        /// The highest decree for which it voted, as the journal says.
        decree: Decree,
    },
    /// A node that had lost its disk takes part again.
    Rejoined {
        regency: Regency,
    },
    Low {
        decree: Decree,
    },
    /// The node refused a message of a peer or client.
    Refused {
        from: Party,
        why: Refusal,
    },
    /// The acceptor would vote for a proposal, but cannot verify some of its bundles (protocol.md
    /// section 5.1).
    Unverified {
        regency: Regency,
        decree: Decree,
    },
    /// The proposer now requires signatures from a client, until the next regency or for good.
    OnSignatures {
        client: ClientId,
        for_good: bool,
    },
    /// The learner has seen what no correct node does. It cannot prove that to others.
    Lied {
        node: NodeId,
        lie: Lie,
    },
    /// A message was retransmitted because no answer came in time.
    Retransmitted(Retransmission),
    /// The results of this learner differ from those of f+1 others (protocol.md section 5.4). Its
    /// state machine is not deterministic, or its memory is damaged. The learner stopped executing.
    Diverged {
        decree: Decree,
    },
    /// A snapshot of the state after this decree is certified.
    SnapshotCertified {
        decree: Decree,
    },
    /// The learner could not make an image of the state after this decree.
    SnapshotFailed {
        decree: Decree,
    },
    /// The learner receives a snapshot: it diverged, or lags beyond the logs of its peers.
    TransferBegun {
        decree: Decree,
    },
    /// The learner has installed a certified snapshot.
    Installed {
        decree: Decree,
    },
}

/// The lies that show in votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Lie {
    #[error("as leader it proposed two values for one decree, which the votes showed")]
    TwoProposals,
    #[error("it voted for two values for one decree")]
    TwoVotes,
}

/// The messages that are retransmitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retransmission {
    Propose,
    Accepted,
    Checkpoint,
    Pull,
    Fetch,
    /// A signed snapshot.
    Snapshot,
    AskSnapshot,
    /// A vote for a regency.
    Vote,
    Gather,
    /// A request for the promises of others.
    PromiseRecovery,
}

/// How a learner learned a decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// From a learn quorum of equal votes: two message delays.
    Votes,
    /// From equal answers of other learners.
    Pull,
}
