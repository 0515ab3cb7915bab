//! Tells the peers which nodes this node misses, and checks whether the peers keep up.

use std::time::{Duration, Instant};

use twostep_net::PeerState;

use super::replica_host::Host;
use crate::node::observe::peer_reports::PeerReports;
use crate::protocol::{Readiness, ReplicaReport};
use crate::types::{NodeSet, Time};

/// After this time, a new link has carried a bulletin, and clients have dialled a restarted peer.
const NEW_LINK: Duration = Duration::from_secs(2);

impl Host {
    pub(super) fn watch_peers(&mut self, readiness: &Readiness, now: Time) {
        let mut missing = readiness.missing;
        if self.stall_reason().is_some() {
            missing.insert(self.identification.node);
        }
        self.outbox.order.set_missing(missing);
        // A peer's status stays valid for two intervals.
        let interval = Duration::from_millis(self.resources.options.t0_ms.max(500));
        let reached = readiness.own.learned.max(readiness.own.low);
        self.settled.sample(reached, 2 * interval, now);
    }

    pub(super) fn peer_reports(
        &self,
        links: &[PeerState],
        report: &ReplicaReport,
        readiness: &Readiness,
        now: Instant,
    ) -> PeerReports {
        let steady = linked_for(NEW_LINK, links, now);
        let just_linked = linked_for(Duration::ZERO, links, now).minus(steady);
        let mut reports = PeerReports {
            settled_decree: self.settled.older.0,
            just_linked: just_linked.iter().map(|node| node.0).collect(),
            ..self.outbox.order.peer_reports(steady, readiness.missing)
        };
        // An acceptor votes only within a window above its checkpoint.
        let window = self.identification.cluster.configuration.limits().window;
        for (node, heard) in &report.peers {
            if heard.is_some_and(|(status, _)| self.settled.older.since(status.low) > window) {
                reports.unready.push(node.0);
            }
        }
        reports
    }
}

/// The nodes whose link has been up for at least this time.
pub(super) fn linked_for(time: Duration, links: &[PeerState], now: Instant) -> NodeSet {
    let has_lasted = |since| now.saturating_duration_since(since) >= time;
    let linked = links
        .iter()
        .filter(|peer| peer.link.is_some() && peer.up_since.is_some_and(has_lasted));
    linked.filter_map(|peer| peer.party.node()).collect()
}
