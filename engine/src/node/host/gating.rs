//! Connects the replica's gate (`engine/docs/gate.md`) with the executor, the disk and the other
//! nodes.
//!
//! ```text
//! TAG | 3 | a notice, in postcard's format        beside the messages of `order/peers.rs`
//! ```

use std::sync::atomic::Ordering::Relaxed;

use tracing::{info, warn};
use twostep_net::Body;
use twostep_protocol::__private::{GateReadings, GateReport, Space, gate_port};

use super::ports::Links;
use super::replica_host::Host;
use crate::node::order::PeerMessage;
use crate::order::messages::{TAG, THROTTLED};
use crate::serialization::prefixed;
use crate::types::{NodeId, NodeSet};

/// The first bytes of a notice.
pub(super) const NOTICE: [u8; 2] = [TAG, 3];

impl Host {
    /// None if the notice is malformed.
    pub(super) fn on_notice(&self, from: NodeId, bytes: &[u8]) -> Option<()> {
        let notice = postcard::from_bytes(bytes).ok()?;
        let replica = self.machine.replica();
        replica
            .is_none_or(|it| gate_port(it).hear(from, notice))
            .then_some(())
    }

    /// Gives the gate what it needs for the next tick.
    pub(super) fn feed_gate(&mut self) {
        let allowances = self.execution.allowances;
        let usages = self.execution.take_usages();
        let disk = self.outbox.order.space();
        let is_agreed = disk.metered.is_agreed.load(Relaxed);
        let Some(replica) = self.machine.replica() else {
            return;
        };
        let measured = self.outbox.order.measured_space();
        let mut port = gate_port(replica);
        port.readings = GateReadings {
            is_agreed,
            wants_snapshot: disk.metered.wants_snapshot.load(Relaxed),
            space: measured.map(|it| it.level),
            allowances,
        };
        if is_agreed {
            // A Byzantine strategy may withhold ticks from its replica, so old usages could pile
            // up.
            port.usages.clear();
            port.usages.extend(usages);
        }
    }

    /// Carries out what the gate has decided in a tick.
    pub(super) fn follow_gate(&mut self, links: &mut impl Links) {
        let Some(mut port) = self.machine.replica().map(gate_port) else {
            return;
        };
        if let Some(notice) = port.notice.take() {
            let head = prefixed(&NOTICE, &notice);
            let me = &self.identification;
            for to in me
                .cluster
                .configuration
                .nodes()
                .minus(NodeSet::one(me.node))
                .iter()
            {
                let head = head.clone();
                let rest = Body::from_vec(Vec::new());
                links.send_about_order(PeerMessage { to, head, rest });
            }
        }
        if let Some(report) = port.report.take() {
            let before = self.outbox.order.replace_gate_report(report.clone());
            log_changes(&before, &report);
            for client in report.throttled {
                links.tell_client(client, &THROTTLED);
            }
        }
    }
}

fn log_changes(before: &GateReport, now: &GateReport) {
    match now.space {
        same if same == before.space => {}
        Space::Ample => info!("enough disks have space: this node takes operations again"),
        Space::Short => warn!(
            "too few disks have space: this node takes no operations; shorten the retention, or enlarge the disks"
        ),
        Space::Exhausted => warn!(
            "too few disks have space, and reserves are in use: this node takes only requests of admins"
        ),
    }
    for client in &now.throttled {
        if before.throttled.binary_search(client).is_err() {
            warn!(
                "client {client} is rationed: too many of its requests append nothing, so this leader slows those down"
            );
        }
    }
    if now.suspicions > before.suspicions {
        warn!(
            "the leader wastes disk space, or lets a client do so: this node votes for another one"
        );
    }
}

#[cfg(test)]
mod tests {
    use twostep_protocol::__private::Notice;

    use super::*;

    #[test]
    fn notices_keep_their_pinned_bytes() {
        let notice = Notice {
            epoch: 5,
            space: Space::Exhausted,
            wants_snapshot: true,
            accused: vec![[7; 16]],
        };
        let written = prefixed(&NOTICE, &notice);
        assert_eq!(
            hex::encode(written),
            format!("7e0305020101{}", "07".repeat(16))
        );
    }
}
