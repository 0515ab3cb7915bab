//! Work that does not advance is a finding, and one node's claim holds up no change.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::thread::sleep;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twostep_engine::{Application, Context, Replicated};

use crate::clients::administer;
use crate::lasting::{files, with_one_copy};
use crate::members::change;
use crate::order::fill;
use crate::order_http::{gateway, request};
use crate::support::{PATIENCE, SMALL, Testnet, base_port, edit, end_of, eventually};
use crate::upgrades::Embedded;

/// Waits for the finding, which comes after the patience of the node.
fn wait_stall(testnet: &Testnet, patience_s: u64, symptom: &str) {
    sleep(Duration::from_secs(patience_s));
    testnet.wait_shown("", |shown| {
        shown.stdout.contains(symptom) && !shown.status.success()
    });
}

fn with_liar(strategy: &str) -> Testnet {
    let testnet = Testnet::running(4, &format!("{SMALL} --allow-misbehaviour"));
    testnet.control(
        [3],
        &format!(r#"{{"request":"misbehave","strategy":"{strategy}"}}"#),
    );
    testnet
}

fn wait_sound(testnet: &Testnet) {
    testnet.wait_shown("", |shown| shown.status.success());
}

#[derive(Serialize, Deserialize)]
struct Unordered(HashMap<u32, u32>);

impl Application for Unordered {
    type Operation = ();
    type Question = ();
    type Reply = ();

    fn execute(&mut self, _: &Context, (): ()) {}

    fn query(&self, (): ()) {}
}

fn start_unordered(testnet: &Testnet) -> [Embedded; 4] {
    let state = || Replicated(Unordered((0..50).zip(0..).collect()));
    let nodes = [0, 1, 2, 3].map(|node| Embedded::spawn(testnet, node, state()));
    (0..4).for_each(|node| Embedded::wait_ready(testnet, node));
    nodes
}

#[test]
#[ignore = "slow"]
fn one_liar_stalls_nothing_and_is_replaced() {
    let testnets = ["lying-learner", "snapshot-liar"].map(|strategy| {
        let testnet = with_liar(strategy);
        administer(&testnet, 0, "snapshot").ok();
        testnet
    });
    sleep(Duration::from_secs(35));
    for mut testnet in testnets {
        wait_sound(&testnet);
        let (_, member) = testnet.newcomer();
        change(&testnet, &format!("replace 3 {member}"));
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_link_beside_a_dead_node_stalls_the_checkpoints_and_then_the_decrees() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --faults true"));
    testnet.kill(2);
    // Node 3 still votes, but learns nothing. The other two see a quorum.
    testnet.control(
        [3],
        r#"{"request":"fault","peer":1,"direction":"in","cut":true}"#,
    );
    eventually("the window is full", || {
        (!administer(&testnet, 0, "snapshot --wait 0")
            .status
            .success())
        .then_some(())
    });
    wait_stall(&testnet, 20, "its next checkpoint is not certified");
    wait_stall(&testnet, 0, "it executes none");
    // Leaders change only if node 3 tracks the last request, which depends on the decree that it names.
    testnet.wait_shown("", |shown| {
        shown.stdout.starts_with("orders: NO") || shown.stdout.contains("but the order has stalled")
    });
}

#[test]
#[ignore = "slow"]
fn snapshots_that_differ_fail_the_command_and_the_status() {
    let testnet = Testnet::new(4, SMALL);
    let _nodes = start_unordered(&testnet);
    let asked = administer(&testnet, 0, "snapshot");
    asked.refused("the snapshots of the learners differ");
    assert_eq!((asked.status.code(), asked.stdout.as_str()), (Some(74), ""));
    wait_stall(&testnet, 0, "its snapshot is not certified");
    administer(&testnet, 0, "snapshot --wait 0").ok();
}

#[test]
#[ignore = "slow"]
fn a_node_that_cannot_write_snapshots_says_so_until_it_has_one() {
    let testnet = Testnet::running(4, SMALL);
    let obstacles = (1..10).map(|at| {
        testnet
            .node(2)
            .join(format!("snapshots/snapshot-{:020}.chunks", 8 * at))
    });
    obstacles
        .clone()
        .for_each(|path| fs::create_dir(path).unwrap());
    administer(&testnet, 0, "snapshot").ok();
    wait_stall(&testnet, 10, "it cannot write its snapshot");
    testnet.wait_log(2, "STALLED");
    testnet.wait_shown("--quorum", |shown| shown.status.success());
    obstacles.for_each(|path| fs::remove_dir(path).unwrap());
    administer(&testnet, 0, "snapshot").ok();
    wait_sound(&testnet);
}

#[test]
#[ignore = "slow"]
fn a_repair_without_a_source_stalls() {
    let (mut testnet, ..) = with_one_copy();
    wait_stall(&testnet, 60, "its repair fetches none");
    testnet.start(3, "");
    wait_sound(&testnet);
}

#[test]
#[ignore = "slow"]
fn a_scrub_that_cannot_open_a_file_stalls() {
    let testnet = Testnet::running(4, SMALL);
    administer(&testnet, 0, "snapshot").ok();
    testnet.wait_until(1, "has the snapshot", |it| {
        it["snapshot"].as_u64() > Some(0)
    });
    let file = files(&testnet.node(1).join("snapshots"), ".chunks").remove(0);
    let (saved, circle) = (
        testnet.node(1).join("saved"),
        testnet.node(1).join("circle"),
    );
    fs::copy(&file, &saved).unwrap();
    symlink(&file, &circle).unwrap();
    fs::rename(circle, &file).unwrap();
    wait_stall(&testnet, 30, "its scrub cannot check");
    fs::rename(saved, file).unwrap();
    // The pause between two failed passes has doubled up to 40 s.
    sleep(Duration::from_secs(20));
    wait_sound(&testnet);
}

#[test]
#[ignore = "slow"]
fn a_retention_that_cannot_delete_stalls_and_retries() {
    let mut testnet = Testnet::new(4, &format!("{SMALL} --order-bytes 65536"));
    (0..4).for_each(|node| testnet.start(node, "--scrub-period-s 3600"));
    testnet.wait_ready();
    testnet.answer("incr n");
    let bodies = testnet.node(1).join(format!("order/{:020}.bodies", 1));
    eventually("its bodies", || fs::remove_file(&bodies).ok());
    fs::create_dir(&bodies).unwrap();
    fill(&testnet);
    wait_stall(&testnet, 30, "its retention cannot delete");
    fs::remove_dir(bodies).unwrap();
    wait_sound(&testnet);
}

#[test]
#[ignore = "slow"]
fn idle_clusters_do_not_stall_after_a_change_and_a_restart() {
    let kinds = [
        (6, "--lanes 2"),
        (3, "--mode crash --state disk"),
        (4, "--durability memory"),
    ];
    let testnets = kinds.map(|(count, flags)| {
        let mut testnet = Testnet::running(count, &format!("{SMALL} {flags}"));
        administer(&testnet, 0, "snapshot").ok();
        change(&testnet, "set sessions_per_client_max=100");
        testnet.answer("incr n");
        testnet.kill(0);
        testnet.restart(0..1);
        testnet
    });
    sleep(Duration::from_secs(35));
    testnets.iter().for_each(wait_sound);
}

#[test]
#[ignore = "slow"]
fn a_missing_link_of_a_gateway_is_in_its_log_its_metrics_and_the_status() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let [open, closed] = [testnet.base_port, base_port(1)].map(|port| format!(":{port}"));
    edit(&testnet.client(0).join("cluster.toml"), &open, &closed);
    let (process, port) = gateway(&mut testnet);
    testnet.wait_shown("", |shown| {
        shown.stdout.contains("Node 0 runs, but a gateway") && shown.status.success()
    });
    let (_, metrics) = request(port, "GET /metrics", "", b"").unwrap();
    assert!(
        metrics.contains("twostep_gateway_missing_links 1"),
        "{metrics}"
    );
    let mut process = testnet.take(process);
    process.kill().unwrap();
    end_of(process, PATIENCE).refused("has no link to node 0");
    testnet.wait_shown("", |shown| !shown.stdout.contains("gateway"));
}

#[test]
#[ignore = "slow"]
fn a_learner_that_claims_deleted_decrees_and_sends_none_is_replaced() {
    let mut testnet = Testnet::new(4, &format!("{SMALL} --faults true --order-bytes 0"));
    (0..3).for_each(|node| testnet.start(node, "--order-bytes 65536"));
    testnet.restart(3..4);
    fill(&testnet);
    for node in 0..3 {
        testnet.wait_log(node, "deleting decrees 1 ");
        testnet.control(
            [3],
            &format!(r#"{{"request":"fault","peer":{node},"cut":true}}"#),
        );
        testnet.kill(node);
    }
    // With a longer retention they would take the old decrees back.
    (0..3).for_each(|node| testnet.start(node, ""));
    testnet.answer("incr n");
    let (_, member) = testnet.newcomer();
    let replaced = administer(&testnet, 0, &format!("replace 3 {member} --yes"));
    assert!(
        replaced.ok().stderr.contains("has sent none of them"),
        "{replaced:?}"
    );
}
