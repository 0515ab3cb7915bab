//! The members of a cluster, with their roles and keys.

use serde::{Deserialize, Serialize};
use twostep_crypto::PublicIdentity;

/// The roles of one node. A node may hold several (protocol.md section 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Roles {
    /// Proposes batches when it leads, and votes for leaders.
    pub proposer: bool,
    /// Votes for proposals.
    pub acceptor: bool,
    /// Learns decrees, executes them and answers clients.
    pub learner: bool,
}

impl Roles {
    /// All three roles.
    pub const ALL: Roles = Roles {
        proposer: true,
        acceptor: true,
        learner: true,
    };
    /// Only votes.
    pub const ACCEPTOR: Roles = Roles {
        proposer: false,
        acceptor: true,
        learner: false,
    };
    /// Only proposes.
    pub const PROPOSER: Roles = Roles {
        proposer: true,
        acceptor: false,
        learner: false,
    };
    /// Only learns and executes.
    pub const LEARNER: Roles = Roles {
        proposer: false,
        acceptor: false,
        learner: true,
    };
}

/// One node of a cluster. Its [`NodeId`](crate::types::NodeId) is its position in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The roles of the node.
    pub roles: Roles,
    /// The public keys of the node.
    pub public: PublicIdentity,
}

impl Member {
    /// Whether a node is at this place. If not, the place is free.
    pub fn is_present(&self) -> bool {
        self.roles != Roles::default()
    }
}
