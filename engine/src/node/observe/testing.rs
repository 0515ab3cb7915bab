//! Statuses for tests.

use super::status::NodeStatus;
use crate::machine::signature_counts::SignatureCounts;

/// The status of a learner at this decree.
pub fn learner(node: u16, decree: u64, state: &str) -> NodeStatus {
    let digests =
        serde_json::json!({ "decree": decree, "chain": "c", "results": "r", "state": state });
    let none = SignatureCounts::default();
    let status = serde_json::json!({
        "node": node, "cluster": "", "clients_digest": "", "mode": "fab", "f": 1, "roles": "",
        "version": "", "pid": 1, "listen": "", "driver": "", "uptime_s": 0.0, "cpu_s": 0.0,
        "resident_bytes": 0, "misbehaviour": null, "signatures_made": none,
        "signatures_checked": none, "ready": true, "missing": [], "abstaining": null,
        "regency": 0, "leader": 0, "low": 0, "learned": decree, "executed": decree,
        "proposed": 0, "waiting": 0, "diverged": null, "digests": digests, "peers": [],
        "client_links": 0, "refusals": {}, "refused_by_peers": {}, "counters": {}, "stages": {},
    });
    serde_json::from_value(status).expect("a status")
}

/// The status of a node in a sound cluster of mode `lean`, in which each node has all roles.
#[cfg(test)]
pub(crate) fn sound(node: u16, f: u16) -> NodeStatus {
    use serde_json::{from_value, json};

    let (members, roles) = (5 * f - 1, "proposer, acceptor, learner");
    let peer =
        |node| json!({ "node": node, "address": "", "roles": roles, "up": true, "learned": 9 });
    let quorums = [("acceptors", members - f), ("executing learners", f + 1)].map(|(role, needed)| {
        json!({ "role": role, "serving": members, "needed": needed, "members": members })
    });
    let storage = super::storage::StorageStatus::default().counters();
    NodeStatus {
        mode: "lean".to_owned(),
        f: f.into(),
        roles: roles.to_owned(),
        orders: true,
        quorums: from_value(json!(quorums)).unwrap(),
        peers: from_value((0..members).filter(|it| *it != node).map(peer).collect()).unwrap(),
        counters: storage
            .map(|(name, figure)| (name.to_owned(), figure))
            .collect(),
        ..learner(node, 9, "a")
    }
}
