//! Says that a cluster runs an older protocol version than this program, and what the switch mends.

use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::node::orders::listed;
use twostep_engine::node::status::NodeStatus;

/// Each version after the first, and the faults that it mends.
const MENDS: [(u32, &str); 12] = [
    (2, "a lying leader can run a request at an old time"),
    (2, "an agreed time that ran ahead cannot be set back"),
    (
        2,
        "some operations see keys that have run out, and their removal can fall behind",
    ),
    (
        2,
        "a change of one admin silently replaces the waiting change of another",
    ),
    (2, "a lying leader can keep snapshots from being certified"),
    (
        3,
        "a node only warns of a state machine that cannot read what it writes",
    ),
    (
        3,
        "the gateways of an ABCI chain race for its blocks, and build on results that may differ",
    ),
    (
        4,
        "a late copy of an append can run again after its key is forgotten",
    ),
    (4, "a restore forgets the keys of appends"),
    (4, "the client of a removed node keeps its open sessions"),
    (4, "refused requests push operations out of the order"),
    (5, "no quota can keep one client from filling all disks"),
];

pub fn due_switch(known: &[&NodeStatus]) -> Option<String> {
    // A program that does not tell its protocol version speaks only the first one.
    let version = known.iter().map(|one| one.protocol_version.max(1)).max()?;
    if version >= PROTOCOL_VERSION {
        return None;
    }
    let old = known.iter().filter(|one| one.protocol_version == 0);
    let old: Vec<u16> = old.map(|one| one.node).collect();
    let when = match &old[..] {
        [] => "Once all nodes run this program,".to_owned(),
        old => format!("Replace the program on nodes {}. Then", listed(old)),
    };
    let mends = MENDS.iter().filter(|(since, _)| *since > version);
    let mends: Vec<String> = mends.map(|(_, fault)| format!("  - {fault}")).collect();
    Some(format!(
        "A switch is due: the cluster runs protocol version {version}, in which\n{}\n\
         {when} run `twostep cluster set version={PROTOCOL_VERSION}` as an admin. See docs/upgrading.md.",
        mends.join("\n")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use twostep_engine::node::testing::learner;

    #[test]
    fn a_switch_is_due_until_the_cluster_runs_the_newest_version() {
        let [old, upgraded, switched] = [0, 1, PROTOCOL_VERSION].map(|version| NodeStatus {
            protocol_version: version,
            ..learner(3, 9, "a")
        });
        let mixed = due_switch(&[&upgraded, &old]).unwrap();
        assert!(mixed.contains("Replace the program on nodes 3."), "{mixed}");
        let due = due_switch(&[&upgraded]).unwrap();
        assert!(due.contains("cluster set version=5") && due.contains("old time"));
        assert_eq!(due_switch(&[&upgraded, &switched]), None);
        assert_eq!(due_switch(&[]), None);
        assert!(MENDS.iter().any(|(since, _)| *since == PROTOCOL_VERSION));
    }
}
