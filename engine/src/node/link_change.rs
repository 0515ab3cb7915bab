//! What a new epoch changes about the links of a node. Each loop with links applies it.

use std::sync::Arc;

use twostep_net::{Address, Net};

use super::ClusterFile;
use crate::client::epochs::change_links;
use crate::configuration::Configuration;
use crate::message::wire::Bounds;
use crate::types::{NodeId, NodeSet, Party};

#[derive(Clone, Debug)]
pub(super) struct LinkChange {
    me: NodeId,
    before: Arc<Configuration>,
    after: Arc<Configuration>,
    /// The nodes that this loop may dial.
    addresses: Vec<(NodeId, Address)>,
}

impl LinkChange {
    pub fn new(me: NodeId, before: &ClusterFile, after: &ClusterFile) -> LinkChange {
        LinkChange {
            me,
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
        let keys = |epoch: &Configuration, node| epoch.member(node).map(|member| member.public);
        let differs = |node: &NodeId| keys(&self.before, *node) != keys(&self.after, *node);
        self.before.nodes().iter().filter(differs).collect()
    }

    pub fn apply(&self, net: &mut Net) {
        net.allow_client_messages(Bounds::of(&self.after).client_message_bytes_max());
        let others = self.after.nodes().minus(NodeSet::one(self.me));
        let me = Party::Node(self.me);
        change_links(net, me, &self.before, &self.after, &self.addresses, others);
    }
}
