//! What is wrong with a cluster, and what to do about it.

use std::collections::BTreeMap;

use serde::Serialize;
use twostep_engine::node::status::NodeStatus;

use super::orders::{differing_states, listed};

#[derive(Debug, Serialize)]
pub struct Finding {
    pub what: String,
    pub advice: &'static str,
    /// A heading of the runbook.
    pub page: &'static str,
}

/// A heading of the runbook, and its advice in short.
struct Remedy(&'static str, &'static str);

const NODE_DOWN: Remedy = Remedy(
    "Node down",
    "Look at its log and start it again, or replace its machine.",
);
const NO_QUORUM: Remedy = Remedy(
    "More than f nodes down",
    "Bring the missing nodes back with their folders. Remove no files.",
);
const SPLIT: Remedy = Remedy("Split network", "Run `twostep doctor` on both machines.");
const DISK_FULL: Remedy = Remedy(
    "Disk full",
    "Make room, or repair the disk. The node recovers by itself.",
);
const DISK_LOST: Remedy = Remedy(
    "Disk lost",
    "Let it run: it rejoins by itself. Stop no other node until then.",
);
const OLD_COPY: Remedy = Remedy("Restored from a VM snapshot", DISK_LOST.1);
const DIVERGED: Remedy = Remedy(
    "Diverged",
    "Check that all nodes run the same program and state machine.",
);
const CLOCK: Remedy = Remedy("Clock wrong", "Repair its time service.");
const LIES: Remedy = Remedy(
    "Key leaked",
    "Treat that machine as broken into: stop it, and replace its keys.",
);

impl Remedy {
    fn of(&self, what: String) -> Finding {
        Finding {
            what,
            advice: self.1,
            page: self.0,
        }
    }
}

/// The worst ones come first. `witness` speaks for the nodes that did not answer.
pub fn findings(known: &[&NodeStatus], witness: &NodeStatus, orders: bool) -> Vec<Finding> {
    let mut found = Vec::from_iter(differing_states(known).map(|what| DIVERGED.of(what)));
    let lacking = witness
        .quorums
        .iter()
        .filter(|role| !orders && role.serving < role.needed);
    let lacking: Vec<String> = lacking
        .map(|role| format!("{} of {} needed {}", role.serving, role.needed, role.role))
        .collect();
    if !lacking.is_empty() {
        found.push(NO_QUORUM.of(format!("No quorum: only {} take part.", lacking.join(", "))));
    }
    found.extend(lies(known));
    for peer in &witness.peers {
        let missing = witness
            .missing
            .iter()
            .find(|missing| missing.node == peer.node);
        let Some(why) = missing.map(|missing| &missing.why).or(peer.why.as_ref()) else {
            continue;
        };
        let (node, by) = (peer.node, witness.node);
        let answers = known.iter().any(|own| own.node == node);
        match (answers, peer.up && peer.trouble.is_some()) {
            (false, false) => found.push(NODE_DOWN.of(format!(
                "Node {node} is down, or cut off. Node {by} reports: {why}."
            ))),
            (false, true) => found.push(
                Remedy("First look", "Run `twostep status` for that node.")
                    .of(format!("Node {node} does not take part: {why}.")),
            ),
            (true, false) => found.push(SPLIT.of(format!(
                "Node {node} runs, but node {by} does not hear it: {why}."
            ))),
            (true, true) => {}
        }
    }
    found.extend(known.iter().flat_map(|status| own_troubles(status)));
    found
}

fn lies(known: &[&NodeStatus]) -> Vec<Finding> {
    let mut accusers: BTreeMap<(u16, &str), Vec<u16>> = BTreeMap::new();
    for status in known {
        for lie in &status.lies_seen {
            accusers
                .entry((lie.node, &lie.how))
                .or_default()
                .push(status.node);
        }
    }
    let finding = |((node, how), by): (_, Vec<u16>)| {
        LIES.of(format!(
            "Node {node} LIED: {how}. Seen by node {}.",
            listed(&by)
        ))
    };
    accusers.into_iter().map(finding).collect()
}

/// What a node says about itself.
fn own_troubles(status: &NodeStatus) -> impl Iterator<Item = Finding> {
    let node = status.node;
    let diverged = status.diverged.map(|decree| {
        DIVERGED.of(format!("Node {node} DIVERGED at decree {decree}: its results differ from those of other learners."))
    });
    let abstains = status.abstaining.as_deref().map(|why| {
        let remedy = if why == "lost disk" {
            DISK_LOST
        } else {
            OLD_COPY
        };
        remedy.of(format!("Node {node} does not vote: {why}."))
    });
    let journal = status
        .journal
        .as_ref()
        .and_then(|journal| match journal.state.as_str() {
            "ok" => journal.low_space.then_some("almost full"),
            state => Some(state),
        });
    let journal =
        journal.map(|state| DISK_FULL.of(format!("The journal of node {node} is {state}.")));
    let clock = status
        .clock_offset_ms
        .filter(|ms| ms.unsigned_abs() > status.clock_error_max_ms);
    let clock = clock.map(|ms| CLOCK.of(format!("Node {node}: ITS CLOCK IS WRONG by {ms:+} ms.")));
    [diverged, abstains, journal, clock].into_iter().flatten()
}
