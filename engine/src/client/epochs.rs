//! How a client follows the cluster into its next epoch (protocol.md section 9).
//!
//! A node of a newer epoch answers every message of an older one with the births that its sender missed. The
//! client checks each birth, links to the new members, and sends again what has no answer.

use std::sync::{Arc, PoisonError, RwLock};

use twostep_crypto::PublicIdentity;
use twostep_net::{Address, Net};
use twostep_protocol::certificates::prove_birth;

use crate::configuration::{Configuration, Successor};
use crate::message::Birth;
use crate::types::{NodeId, NodeSet, Party, Regency};

/// The cluster in one epoch, as a client knows it.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The members, their keys and the rules.
    pub configuration: Arc<Configuration>,
    /// Where the nodes listen.
    pub nodes: Vec<(NodeId, Address)>,
    /// The births since the cluster file of this client.
    pub births: Vec<Birth>,
    /// The leader that the client believes in.
    pub leader: NodeId,
    /// The learners that said, when the client connected, that they have the state.
    pub with_state: NodeSet,
}

impl Cluster {
    /// The cluster as its file describes it.
    pub fn new(configuration: &Arc<Configuration>, nodes: &[(NodeId, Address)]) -> Cluster {
        Cluster {
            configuration: Arc::clone(configuration),
            nodes: nodes.to_vec(),
            births: Vec::new(),
            leader: configuration.leader(Regency(0)),
            with_state: NodeSet::EMPTY,
        }
    }

    /// The cluster after this birth, if that proves the end of the epoch.
    pub fn succeed(&self, birth: &Birth) -> Option<Cluster> {
        let configuration = Arc::new(prove_birth(&self.configuration, birth)?);
        let addresses = addresses(&birth.successor).ok()?;
        let numbered: Vec<_> = (0..=u16::MAX).map(NodeId).zip(addresses).collect();
        Some(Cluster {
            births: self.births.iter().chain([birth]).cloned().collect(),
            ..Cluster::new(&configuration, &numbered)
        })
    }
}

/// Where the nodes of the next epoch listen, by number. A free place has no address. A wrong address must not stop the
/// cluster, so it leads nowhere, too.
pub(crate) fn addresses(successor: &[u8]) -> Result<Vec<Address>, String> {
    let successor = Successor::parse(successor)?;
    let nowhere = || Address::Name {
        host: "nowhere.invalid".to_owned(),
        port: 1,
    };
    let addresses = successor.addresses.iter();
    Ok(addresses
        .map(|address| address.parse().unwrap_or_else(|_| nowhere()))
        .collect())
}

/// The keys at the other ends of the links. They change with the epoch.
#[derive(Clone, Debug)]
pub(super) struct NodeKeys(Arc<RwLock<Arc<Configuration>>>);

impl NodeKeys {
    pub fn new(configuration: &Arc<Configuration>) -> NodeKeys {
        NodeKeys(Arc::new(RwLock::new(Arc::clone(configuration))))
    }

    pub fn enter(&self, configuration: &Arc<Configuration>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(configuration);
    }

    pub fn get(&self, party: Party) -> Option<PublicIdentity> {
        let configuration = self.0.read().unwrap_or_else(PoisonError::into_inner);
        Some(configuration.member(party.node()?)?.public)
    }
}

/// Closes the links to nodes that are no members any more, and dials the new ones among `wanted`.
pub(crate) fn change_links(
    net: &mut Net,
    before: &Configuration,
    after: &Configuration,
    nodes: &[(NodeId, Address)],
    wanted: NodeSet,
) {
    for node in before.nodes().iter() {
        if !wanted.contains(node) || !after.stayed().contains(node) {
            net.undial(Party::Node(node));
            if let Some(link) = net.link_to(node) {
                net.close(link);
            }
        }
    }
    dial(net, nodes, wanted);
}

/// Dials the nodes among `wanted`. Links that are up stay.
pub(crate) fn dial(net: &mut Net, nodes: &[(NodeId, Address)], wanted: NodeSet) {
    for (node, address) in nodes {
        if wanted.contains(*node) {
            net.dial(Party::Node(*node), address.clone());
        }
    }
}
