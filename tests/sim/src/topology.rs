//! Which node has which roles, and the configurations that follow.
//!
//! A process makes each identity once, for all worlds, because its keys cost far more than a short
//! run.

use std::ops::{Index, IndexMut};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use twostep_crypto::Identity;
use twostep_engine::clients::{Admins, ClientDirectory, ClientEntry};
use twostep_engine::configuration::{
    Admission, Configuration, ConfigurationError, Limits, Member, PROTOCOL_VERSION, Roles,
};
use twostep_engine::protocol::client_auth::verifier::RequestVerifier;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NODES_MAX, NodeId};

/// The most clients of one world.
pub const CLIENTS_MAX: usize = 64;

/// How the roles are spread over the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Topology {
    /// As in production: every node is an acceptor, and the first ones are proposers and learners
    /// as well. In mode `crash` each node has all roles.
    Shared,
    /// One role per node: proposers first, then acceptors, then learners.
    Separate,
}

/// How many nodes have each role, and how many equal votes decide. The formulas stand here again,
/// from the table of protocol.md section 2, so that the checkers find a wrong formula of the
/// engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Classes {
    pub acceptors: usize,
    pub proposers: usize,
    pub learners: usize,
    pub learn: usize,
}

impl Classes {
    /// With 2f+1 learners in place of 3f+1.
    pub fn with_few_learners(self, f: usize) -> Classes {
        Classes {
            learners: 2 * f + 1,
            ..self
        }
    }

    /// For clusters that tolerate `f` faults.
    pub fn of(model: FaultModel, f: usize) -> Classes {
        match model {
            FaultModel::Fab => Classes {
                acceptors: 5 * f + 1,
                proposers: 3 * f + 1,
                learners: 3 * f + 1,
                learn: 4 * f + 1,
            },
            FaultModel::Lean => Classes {
                acceptors: 5 * f - 1,
                proposers: 3 * f + 1,
                learners: 3 * f + 1,
                learn: 4 * f - 1,
            },
            FaultModel::Crash => Classes {
                acceptors: 2 * f + 1,
                proposers: 2 * f + 1,
                learners: 2 * f + 1,
                learn: f + 1,
            },
        }
    }

    /// The roles of each node.
    pub fn roles(self, topology: Topology) -> Vec<Roles> {
        match topology {
            Topology::Shared => (0..self.acceptors)
                .map(|node| Roles {
                    proposer: node < self.proposers,
                    acceptor: true,
                    learner: node < self.learners,
                })
                .collect(),
            Topology::Separate => [
                vec![Roles::PROPOSER; self.proposers],
                vec![Roles::ACCEPTOR; self.acceptors],
                vec![Roles::LEARNER; self.learners],
            ]
            .concat(),
        }
    }
}

/// The id of the node at this place in a configuration.
pub fn node_id(place: usize) -> NodeId {
    NodeId(u16::try_from(place).expect("a configuration has few nodes"))
}

/// Something that each node has one of.
#[derive(Clone, Debug)]
pub struct PerNode<T>(pub Vec<T>);

impl<T> Index<NodeId> for PerNode<T> {
    type Output = T;
    fn index(&self, node: NodeId) -> &T {
        &self.0[usize::from(node.0)]
    }
}

impl<T> IndexMut<NodeId> for PerNode<T> {
    fn index_mut(&mut self, node: NodeId) -> &mut T {
        &mut self.0[usize::from(node.0)]
    }
}

pub fn roles(model: FaultModel, f: usize, topology: Topology) -> Vec<Roles> {
    Classes::of(model, f).roles(topology)
}

/// The configuration of such a cluster, with the identities of [`node_identity`].
/// Fails if the limits contradict each other or f is too large for one configuration.
pub fn configuration(
    model: FaultModel,
    f: usize,
    topology: Topology,
    limits: Limits,
) -> Result<Configuration, ConfigurationError> {
    configuration_of(model, f, roles(model, f, topology), limits)
}

/// The same for nodes with these roles. Client 0 is the only client.
pub fn configuration_of(
    model: FaultModel,
    f: usize,
    roles: Vec<Roles>,
    limits: Limits,
) -> Result<Configuration, ConfigurationError> {
    if roles.len() > NODES_MAX {
        return Err(ConfigurationError::Members(roles.len()));
    }
    let members = roles
        .into_iter()
        .enumerate()
        .map(|(node, roles)| Member {
            roles,
            public: node_identity(node).public(),
        })
        .collect();
    let admission = Admission::cheapest(model);
    let clients = ClientDirectory::new([ClientEntry::new(client_identity(0).public())]);
    Configuration::new(model, f, members, limits, admission, *b"twostep simulate")
        .and_then(|one| one.with_clients(clients, Admins::default()))
        .map(|one| one.with_version(PROTOCOL_VERSION))
}

/// What a node knows of the first clients.
pub fn verifier(configuration: &Configuration, node: NodeId) -> Arc<RequestVerifier> {
    let identity = node_identity(usize::from(node.0));
    Arc::new(RequestVerifier::new(configuration, node, identity).expect("no key is weak"))
}

pub fn node_identity(node: usize) -> Arc<Identity> {
    static NODES: [OnceLock<Arc<Identity>>; NODES_MAX] = [const { OnceLock::new() }; NODES_MAX];
    identity(&NODES[node], 0, node)
}

pub fn client_identity(client: usize) -> Arc<Identity> {
    static CLIENTS: [OnceLock<Arc<Identity>>; CLIENTS_MAX] =
        [const { OnceLock::new() }; CLIENTS_MAX];
    identity(&CLIENTS[client], 1, client)
}

fn identity(cell: &OnceLock<Arc<Identity>>, class: u8, place: usize) -> Arc<Identity> {
    let make = || {
        let mut seed = [class; 32];
        seed[..8].copy_from_slice(&(place as u64).to_le_bytes());
        Arc::new(Identity::from_seed(seed))
    };
    Arc::clone(cell.get_or_init(make))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_topology_gives_a_valid_configuration() {
        for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
            for f in 1..=3 {
                for topology in [Topology::Shared, Topology::Separate] {
                    if (model, topology) == (FaultModel::Lean, Topology::Separate) {
                        continue;
                    }
                    let configuration =
                        configuration(model, f, topology, Limits::default()).expect("sizes fit");
                    let classes = Classes::of(model, f);
                    assert_eq!(configuration.acceptors().len(), classes.acceptors);
                    assert_eq!(configuration.learners().len(), classes.learners);
                    assert_eq!(configuration.proposers().len(), classes.proposers);
                }
            }
        }
    }

    #[test]
    fn too_many_nodes_are_refused() {
        let refused = configuration(FaultModel::Fab, 40, Topology::Separate, Limits::default());
        assert!(matches!(refused, Err(ConfigurationError::Members(_))));
    }
}
