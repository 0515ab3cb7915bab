//! What the loops with links say for the status.

use twostep_net::{Counters, Net, PeerState};

/// The links and counters of one loop, or of all lanes together.
#[derive(Clone, Debug, Default)]
pub struct LinksReport {
    pub counters: Counters,
    /// The driver, and why the node uses it.
    pub driver: String,
    pub peers: Vec<PeerState>,
    /// Links to clients.
    pub client_links: usize,
    /// Counters that only a node with lanes has, by name.
    pub lanes: Vec<(String, u64)>,
}

impl LinksReport {
    pub fn of(net: &Net, client_links: usize) -> LinksReport {
        LinksReport {
            counters: net.counters(),
            driver: format!("{} ({})", net.driver_name(), net.driver_why()),
            peers: net.peers().collect(),
            client_links,
            lanes: Vec::new(),
        }
    }

    /// Adds the report of another lane.
    pub fn add(&mut self, other: LinksReport) {
        self.counters.add(&other.counters);
        self.client_links += other.client_links;
        self.lanes.extend(other.lanes);
        for peer in other.peers {
            let Some(known) = self.peers.iter_mut().find(|one| one.party == peer.party) else {
                self.peers.push(peer);
                continue;
            };
            let lost = known.links_lost + peer.links_lost;
            let dropped = known.messages_dropped + peer.messages_dropped;
            // The lane with the link knows most, then the lane that dials.
            if known.link.is_none() && (peer.link.is_some() || known.dialled.is_none()) {
                *known = peer;
            }
            (known.links_lost, known.messages_dropped) = (lost, dropped);
        }
    }
}
