//! What a new epoch changes about the links of a node. Each loop with links applies it.

use std::sync::Arc;

use twostep_crypto::Identity;
use twostep_net::{Address, Net};

use crate::client::epochs::{change_links, dial};
use crate::configuration::Configuration;
use crate::message::wire::Bounds;
use crate::node::ClusterFile;
use crate::types::{NodeId, NodeSet};

#[derive(Clone, Debug)]
pub struct LinkChange {
    me: NodeId,
    identity: Arc<Identity>,
    before: Arc<Configuration>,
    after: Arc<Configuration>,
    /// The nodes that this loop may dial.
    addresses: Vec<(NodeId, Address)>,
}

impl LinkChange {
    pub fn new(
        me: NodeId,
        identity: &Arc<Identity>,
        before: &ClusterFile,
        after: &ClusterFile,
    ) -> LinkChange {
        LinkChange {
            me,
            identity: Arc::clone(identity),
            before: Arc::clone(&before.configuration),
            after: Arc::clone(&after.configuration),
            addresses: after.nodes(),
        }
    }

    /// The part of one lane. Any lane may have a link to close, but only lane K mod N dials node K.
    pub fn of_lane(&self, lane: usize, lanes: usize) -> LinkChange {
        let mut part = self.clone();
        part.addresses
            .retain(|(node, _)| usize::from(node.0) % lanes == lane);
        part
    }

    /// The nodes whose links of the old epoch prove nothing in the new one.
    pub fn replaced(&self) -> NodeSet {
        self.before.nodes().minus(self.after.stayed())
    }

    pub fn apply(&self, net: &mut Net) {
        net.allow_client_messages(Bounds::of(&self.after).client_message_bytes_max());
        let others = self.after.nodes().minus(NodeSet::one(self.me));
        net.set_identity(Arc::clone(&self.identity));
        change_links(net, &self.before, &self.after, &self.addresses, others);
    }
}

/// Gives other addresses to the nodes that this loop dials. Links that are up stay.
pub(crate) fn redial(net: &mut Net, addresses: &[(NodeId, Address)]) {
    let dialled = net.peers().filter(|peer| peer.dialled.is_some());
    let dialled = dialled.filter_map(|peer| peer.party.node()).collect();
    dial(net, addresses, dialled);
}
