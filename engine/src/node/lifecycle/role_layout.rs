//! Which nodes of a new cluster have which roles.

use crate::configuration::Roles;
use crate::quorum::FaultModel;

/// Whether the learners are acceptors, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleLayout {
    /// All nodes accept, and the first ones also propose and learn.
    Shared,
    /// The learners come first, and the acceptors are further nodes. This separates agreement from
    /// execution, as section 1 of "Fast Byzantine Paxos" does.
    ///
    /// The learners propose. Only they know that an idle order needs decrees, for example to reach
    /// the end of its epoch. If no proposer learned, a change of the nodes would wait for traffic.
    SeparateLearners,
}

impl RoleLayout {
    /// The number of nodes that tolerate `f` faults.
    pub fn nodes(self, mode: FaultModel, f: usize, learners: usize) -> usize {
        match self {
            RoleLayout::Shared => mode.acceptors(f),
            RoleLayout::SeparateLearners => learners + mode.acceptors(f),
        }
    }

    pub(super) fn check(self, mode: FaultModel) -> Result<(), String> {
        if self == RoleLayout::SeparateLearners && mode == FaultModel::Lean {
            return Err("mode lean cannot have separate learners: its leader must be an acceptor, and only a leader that learns can finish a change of an idle cluster; choose mode fab or crash".to_owned());
        }
        Ok(())
    }

    pub(super) fn roles(self, mode: FaultModel, f: usize, learners: usize, node: usize) -> Roles {
        let (learner, is_needed) = (node < learners, node < mode.proposers(f));
        match self {
            RoleLayout::Shared => Roles {
                proposer: is_needed || mode == FaultModel::Crash,
                acceptor: true,
                learner,
            },
            RoleLayout::SeparateLearners => Roles {
                proposer: is_needed || learner,
                acceptor: !learner,
                learner,
            },
        }
    }
}
