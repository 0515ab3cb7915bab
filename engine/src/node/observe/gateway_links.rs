//! The links that gateways lack, as they tell the nodes that they do reach. The reports travel among
//! the counters of the status. Each is one client's word, so none makes `status` fail.

#![expect(clippy::disallowed_types, reason = "its callers say what time it is")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::status::NodeStatus;
use crate::disk::lock;
use crate::types::{ClientId, NodeId, NodeSet};

/// The number of a node, a dot and the id of a client follow this.
pub(crate) const UNLINKED: &str = "unlinked_gateways.";
/// A gateway repeats its report once a second.
const FRESH_FOR: Duration = Duration::from_secs(4);
/// A node keeps the reports of this many clients about each peer.
const CLIENTS_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct GatewayLinks(Mutex<BTreeMap<NodeId, BTreeMap<ClientId, Instant>>>);

impl GatewayLinks {
    /// `node` must be a member.
    pub fn on_report(&self, client: ClientId, node: NodeId, now: Instant) {
        let mut all = lock(&self.0);
        let clients = all.entry(node).or_default();
        clients.retain(|other, until| *other != client && now < *until);
        if clients.len() < CLIENTS_MAX {
            clients.insert(client, now + FRESH_FOR);
        }
    }

    /// The fresh reports about these nodes.
    pub fn counters(&self, nodes: NodeSet, now: Instant) -> Vec<(String, u64)> {
        let mut counters = Vec::new();
        for (node, clients) in lock(&self.0).iter().filter(|it| nodes.contains(*it.0)) {
            let fresh = clients.iter().filter(|(_, until)| now < **until);
            counters.extend(fresh.map(|(client, _)| (format!("{UNLINKED}{}.{client}", node.0), 1)));
        }
        counters
    }
}

/// Each node that a gateway does not reach, with the id of that gateway's client.
pub(crate) fn unlinked_gateways(status: &NodeStatus) -> impl Iterator<Item = (u16, &str)> {
    status.counters.keys().filter_map(|name| {
        let (node, client) = name.strip_prefix(UNLINKED)?.split_once('.')?;
        Some((node.parse().ok()?, client))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_bounded_for_each_node_and_expire() {
        let (links, now) = (GatewayLinks::default(), crate::platform::now());
        (0..100).for_each(|client| links.on_report(ClientId([client; 16]), NodeId(0), now));
        links.on_report(ClientId([200; 16]), NodeId(1), now);
        let count = |node, at| links.counters(NodeSet::one(NodeId(node)), at).len();
        assert_eq!(
            [count(0, now), count(1, now), count(0, now + FRESH_FOR)],
            [CLIENTS_MAX, 1, 0]
        );
    }
}
