//! Sums up the bulletins of the other nodes for the status.

use super::peers::Bulletin;
use super::shared::KeptOrder;
use crate::node::observe::peer_reports::PeerReports;
use crate::order::holdings::even_ranges;
use crate::types::{NodeId, NodeSet};

impl KeptOrder {
    /// The next bulletins say that these nodes do not take part.
    pub fn set_missing(&self, missing: NodeSet) {
        self.peers.lock().missing = missing;
    }

    /// The peers that say that they do not take part, because they lag or for any other reason.
    pub fn unready_peers(&self) -> NodeSet {
        let fresh = self.fresh_bulletins();
        let peers = self.peers.lock();
        let is_unready = |node: &NodeId| {
            let missed = peers.missed_by.get(node);
            missed.is_some_and(|missed| missed.contains(*node))
        };
        let nodes = fresh.iter().map(|(node, _)| *node);
        nodes.filter(is_unready).collect()
    }

    /// Only the `linked` peers count. A `missing` one may still serve its copy, such as from a full
    /// disk.
    pub fn peer_reports(&self, linked: NodeSet, missing: NodeSet) -> PeerReports {
        let mut bulletins = self.fresh_bulletins();
        let repairing = bulletins.iter().filter(|(_, it)| it.is_repairing);
        let mut reports = PeerReports {
            repairing: repairing.map(|(node, _)| node.0).collect(),
            ..PeerReports::default()
        };
        bulletins.retain(|(node, _)| linked.contains(*node));
        reports.copies = self.copies_elsewhere(&bulletins, missing);
        let serving = linked.minus(missing);
        bulletins.retain(|(node, _)| serving.contains(*node));
        for (by, _) in &bulletins {
            let missed = self.peers.lock().missed_by.get(by).copied();
            for node in missed.unwrap_or_default().iter() {
                if node == *by {
                    reports.unready.push(node.0);
                } else if serving.contains(node) {
                    reports.unheard.push((by.0, node.0));
                }
            }
        }
        reports
    }

    /// The lowest number of copies that other learners have of any decree that this node holds.
    /// None if this node has no copy, or if a learner's release sends no bulletins.
    ///
    /// Only a gap counts as a missing copy. Waiting cannot restore what retention has deleted, and
    /// every bulletin lags behind the newest decrees. But a `missing` peer that lags by more than a window
    /// may never get them.
    fn copies_elsewhere(&self, bulletins: &[(NodeId, Bulletin)], missing: NodeSet) -> Option<u64> {
        let learners = self.configuration().learners();
        let has_copy = self.shelf.is_some() && learners.contains(self.me);
        if !has_copy || learners.minus(self.unheard()) != learners {
            return None;
        }
        let own = self.holdings();
        let window = self.configuration().limits().window;
        let others = bulletins.iter().filter(|(node, bulletin)| {
            let is_near = bulletin.holdings.end.saturating_add(window) >= own.end;
            learners.contains(*node) && (is_near || !missing.contains(*node))
        });
        let others = others.map(|(_, bulletin)| &bulletin.holdings);
        let ranges = even_ranges(others.clone().chain([&own]), own.floor..own.end);
        let held = ranges
            .iter()
            .map(|range| range.start)
            .filter(|decree| own.has(*decree));
        let copies = held.map(|decree| {
            let holders = others
                .clone()
                .filter(|it| decree >= it.end || !it.lacks(decree));
            holders.count() as u64
        });
        copies.min()
    }
}
