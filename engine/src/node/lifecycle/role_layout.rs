//! Which nodes of a new cluster have which roles.

use crate::configuration::Roles;
use crate::quorum::FaultModel;

/// Whether the learners are acceptors, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleLayout {
    /// All nodes accept, and the first ones also propose and learn.
    Shared,
    /// The acceptors come first, and the learners are further nodes. This separates agreement from
    /// execution, as section 1 of "Fast Byzantine Paxos" does. Proposers stay acceptors, which mode
    /// `lean` requires.
    SeparateLearners,
}

impl RoleLayout {
    /// The number of nodes that tolerate `f` faults.
    pub fn nodes(self, mode: FaultModel, f: usize, learners: usize) -> usize {
        match self {
            RoleLayout::Shared => mode.acceptors(f),
            RoleLayout::SeparateLearners => mode.acceptors(f) + learners,
        }
    }

    pub(super) fn roles(self, mode: FaultModel, f: usize, learners: usize, node: usize) -> Roles {
        let is_shared = self == RoleLayout::Shared;
        if !is_shared && node >= mode.acceptors(f) {
            return Roles::LEARNER;
        }
        Roles {
            proposer: mode == FaultModel::Crash || node < mode.proposers(f),
            acceptor: true,
            learner: is_shared && node < learners,
        }
    }
}
