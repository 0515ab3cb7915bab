//! Which nodes have which roles, in a new cluster and after a change.

use crate::configuration::{Configuration, Member, Roles, Successor};
use crate::quorum::FaultModel;
use crate::types::{NodeId, NodeSet};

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

    /// The roles of one node of a new cluster.
    pub fn roles(self, mode: FaultModel, f: usize, learners: usize, node: usize) -> Roles {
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

/// Gives out the roles. `Successor::assign_roles` lets acceptors propose. But separate learners must
/// propose, because only they can lead an idle order to the end of an epoch. That still holds while a
/// lack of nodes gives some of them a vote.
pub fn assign_roles(next: &mut Successor, now: &Configuration, nodes: NodeSet) {
    let leader = next.first_leader;
    let stays_apart = has_separate_learners(now) && next.model != FaultModel::Lean;
    if stays_apart {
        let_newcomers_vote(next, nodes);
    }
    next.assign_roles(now, nodes);
    if next.model == FaultModel::Lean || !stays_apart && next.members.iter().any(is_shared) {
        return;
    }
    let learners = next.members.iter().filter(|member| member.roles.learner);
    let mut lacking = next
        .model
        .proposers(next.f)
        .saturating_sub(learners.count());
    for roles in next.members.iter_mut().map(|member| &mut member.roles) {
        let is_needed = roles.acceptor && !roles.learner && lacking > 0;
        lacking -= usize::from(is_needed);
        roles.proposer = roles.learner || is_needed || roles.proposer && !roles.acceptor;
    }
    // A new node has no state yet, so it does not begin.
    let staying = next.staying(now);
    let learns = |node: &NodeId| next.members[usize::from(node.0)].roles.learner;
    let candidates = staying.iter().filter(learns);
    let first = candidates.min_by_key(|node| *node != leader);
    next.first_leader = first.unwrap_or(next.first_leader);
}

/// Whether a learner proposes in place of an acceptor. `Successor::assign_roles` never arranges that.
fn has_separate_learners(cluster: &Configuration) -> bool {
    let roles = || cluster.members().iter().map(|member| member.roles);
    roles().any(|roles| roles.learner && roles.proposer && !roles.acceptor)
        && roles().any(|roles| roles.acceptor && !roles.proposer)
}

/// New nodes fill the places of acceptors, and then take over the votes of learners.
fn let_newcomers_vote(next: &mut Successor, nodes: NodeSet) {
    let needed = next.model.acceptors(next.f);
    let places = Vec::from_iter(nodes.iter().map(|node| usize::from(node.0)));
    let members = &mut next.members;
    for &new in &places {
        if members[new].is_present() {
            continue;
        }
        let acceptors = places.iter().filter(|at| members[**at].roles.acceptor);
        if acceptors.count() >= needed {
            let Some(&shared) = places.iter().find(|at| is_shared(&members[**at])) else {
                return;
            };
            members[shared].roles.acceptor = false;
        }
        members[new].roles.acceptor = true;
    }
}

fn is_shared(member: &Member) -> bool {
    member.roles.acceptor && member.roles.learner
}
