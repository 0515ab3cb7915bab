//! Nodes that missed more than any log holds, that lost their snapshots, or that start from one.

use std::fs;

use serde_json::Value;

use crate::support::{SMALL, Testnet};

/// Many decrees, with few bundles in each.
fn load(testnet: &Testnet) {
    testnet.bench("--clients 2 --pipeline 4 --for 2s").ok();
}

fn count(status: &Value, name: &str) -> u64 {
    status["counters"][name].as_u64().unwrap_or(0)
}

fn missed_by_node_3(arguments: &str) {
    let mut testnet = Testnet::running(6, &format!("{SMALL} {arguments}"));
    load(&testnet);
    testnet.kill(3);
    load(&testnet);
    testnet.start(3, "");
    let status = testnet.wait_equal(3);
    assert!(count(&status, "snapshots.installed") > 0, "{status}");
    assert!(count(&status, "snapshots.certified") > 0, "{status}");
    // It goes on with the others.
    load(&testnet);
    testnet.wait_equal(3);
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_without_a_journal_installs_a_snapshot() {
    missed_by_node_3("--durability memory");
}

#[test]
#[ignore = "slow"]
fn a_node_with_lanes_installs_a_snapshot() {
    missed_by_node_3("--durability memory --lanes 2");
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_journal_learns_what_it_missed() {
    missed_by_node_3("--durability sync");
}

#[test]
#[ignore = "slow"]
fn nodes_continue_from_their_snapshots_and_replace_those_that_are_damaged() {
    let mut testnet = Testnet::running(6, &format!("{SMALL} --durability sync"));
    load(&testnet);
    let before = testnet.wait_status(0)["learned"].as_u64();
    (0..6).for_each(|node| testnet.kill(node));
    // One learner finds all its snapshots damaged.
    let folder = testnet.node(3).join("snapshots");
    let mut damaged = 0;
    for file in fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "chunks") {
            let mut bytes = fs::read(&path).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            fs::write(&path, bytes).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0, "it had snapshots on its disk");
    testnet.restart(0..6);
    testnet.wait_log(0, "the state begins at the snapshot after decree");
    let status = testnet.wait_equal(3);
    assert!(status["learned"].as_u64() >= before, "nothing is lost");
    assert!(status["abstaining"].is_null(), "its journal has promises");
    load(&testnet);
    testnet.wait_equal(3);
}
