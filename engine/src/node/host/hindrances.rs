//! Finds out whether the cluster can append, and tells the clients if it cannot.

use twostep_protocol::__private::Rule;

use super::ports::Links;
use super::replica_host::Host;
use crate::hindrance::Hindrance;
use crate::node::observe::appends::Circumstances;
use crate::node::observe::status::QuorumStatus;
use crate::node::observe::watchdog::Work;
use crate::platform;
use crate::protocol::Readiness;

impl Host {
    pub(super) fn hindrance(&self, readiness: &Readiness) -> Option<Hindrance> {
        let order = &self.outbox.order;
        let me = self.identification.node;
        let learners = self.identification.cluster.configuration.learners();
        let mut late = order.unready_peers().minus(readiness.missing);
        if !readiness.own.diverged && (readiness.behind.is_some() || self.stall_reason().is_some())
        {
            late.insert(me);
        }
        let has_stalled = |work| order.watchdog.stalled_for(work, platform::now()).is_some();
        let circumstances = Circumstances {
            quorums: &Vec::from_iter(readiness.quorums.iter().map(QuorumStatus::of)),
            is_gate_shut: order.is_gate_shut(),
            late_learners: late.iter().filter(|node| learners.contains(*node)).count(),
            is_stalled: readiness.stalled || has_stalled(Work::Decrees),
            chain_stands: has_stalled(Work::Blocks),
        };
        circumstances.hindrance()
    }

    pub(super) fn tell_hindrance(&self, links: &mut impl Links, readiness: &Readiness) {
        // Clients of release 0.1.0 would count the notice as malformed.
        let version = self.identification.cluster.configuration.version();
        let hindrance = self.hindrance(readiness);
        if let Some(hindrance) = hindrance.filter(|_| Rule::AgreedRetention.holds_in(version)) {
            let notice = hindrance.to_notice();
            for client in links.clients() {
                links.tell_client(client, &notice);
            }
        }
    }
}
