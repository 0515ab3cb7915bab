//! Admins change the nodes of a running cluster, under load. A client that began before the first change follows.

use std::fmt::Write;
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::clients::{administer, keygen};
use crate::support::{
    PATIENCE, Testnet, assert_clean, base_port, client, end_of, eventually, run, signal, twostep,
};

/// Changes the cluster while a client of the first epoch works, and checks that it notices nothing.
pub fn under_load(testnet: &mut Testnet, change: impl FnOnce(&mut Testnet)) {
    let client = testnet.client(0);
    let load = format!(
        "bench --json --cluster {} --for 120s --rate 300 --clients 2",
        client.display()
    );
    let load = twostep(&load).spawn().unwrap();
    testnet.answer("put before 1");
    change(testnet);
    // The load must still be served after the last change.
    thread::sleep(Duration::from_millis(500));
    signal(&load, Signal::INT);
    let ended = end_of(load, PATIENCE);
    let report = ended.ok().json();
    assert_clean(&report);
    assert_eq!(report["unknown"], 0, "{report}");
    // This folder was used after each change, so it leads to the present nodes.
    let admin = testnet.dir.path().join("admin-0");
    assert_eq!(testnet.call(&admin, "get before").ok().stdout, "1\n");
}

pub fn change(testnet: &Testnet, arguments: &str) -> String {
    let done = administer(testnet, 0, &format!("{arguments} --yes --timeout 20s"));
    done.ok().stdout.clone()
}

#[test]
#[ignore = "in .ci/run"]
fn a_new_node_takes_the_place_of_a_dead_one() {
    let mut testnet = Testnet::running(6, "");
    under_load(&mut testnet, |testnet| {
        testnet.kill(2);
        let (new, member) = testnet.newcomer();
        let shown = change(testnet, &format!("replace 2 {member}"));
        assert!(shown.starts_with("epoch 1: mode fab, 6 nodes"), "{shown}");
        testnet.wait_equal(new);
        // The old one is no member any more.
        testnet.start(2, "");
        end_of(testnet.take(2), PATIENCE).ok();
        assert!(testnet.log(2).contains("it is no longer a member"));
    });
    // Each node goes on in the epoch that it was in.
    let (first, new) = (testnet.status(0).unwrap(), testnet.status(6).unwrap());
    assert_eq!(first["cluster"], new["cluster"]);
    for node in [0, 1, 3, 4, 5, 6] {
        testnet.kill(node);
    }
    for node in [0, 1, 3, 4, 5, 6] {
        testnet.start(node, "");
    }
    assert_eq!(testnet.answer("get before"), "1\n");
    testnet.wait_equal(6);
}

#[test]
#[ignore = "slow"]
fn a_cluster_learns_to_tolerate_liars_and_then_two_faults() {
    let mut testnet = Testnet::running(3, "--mode crash");
    under_load(&mut testnet, |testnet| {
        for (settings, new, shown) in [
            ("mode=fab", 3, "epoch 1: mode fab, 6 nodes: 1"),
            ("f=2", 5, "epoch 2: mode fab, 11 nodes: 2"),
        ] {
            let mut arguments = format!("set {settings}");
            for _ in 0..new {
                let (_, member) = testnet.newcomer();
                write!(arguments, " --add {member}").unwrap();
            }
            let found = change(testnet, &arguments);
            assert!(found.starts_with(shown), "{found}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_removed_node_leaves_a_place_for_another_one() {
    let mut testnet = Testnet::running(4, "");
    let (fifth, member) = testnet.newcomer();
    change(&testnet, &format!("add {member}"));
    let shown = change(&testnet, "remove 1");
    assert!(shown.starts_with("epoch 2: mode lean, 4 nodes"), "{shown}");
    assert!(!shown.contains("node 1 "), "{shown}");
    testnet.wait_until(fifth, "is ready", |status| status["ready"] == true);
    let (last, member) = testnet.newcomer();
    let shown = change(&testnet, &format!("replace 2 {member}"));
    assert!(shown.starts_with("epoch 3"), "{shown}");
    testnet.wait_until(last, "is ready", |status| status["ready"] == true);
    let (_, one) = testnet.newcomer();
    let (_, two) = testnet.newcomer();
    let refused = administer(&testnet, 0, &format!("add {one} {two} --yes"));
    refused.refused("has no work for");
}

#[test]
#[ignore = "slow"]
fn all_nodes_are_replaced_one_by_one() {
    let mut testnet = Testnet::running(6, "");
    let mut last = String::new();
    under_load(&mut testnet, |testnet| {
        for old in 0..6 {
            let (new, member) = testnet.newcomer();
            change(testnet, &format!("replace {old} {member}"));
            testnet.wait_until(new, "is ready", |status| status["ready"] == true);
            testnet.kill(old);
            last = member;
        }
    });
    let folder = testnet.client(0);
    client(&folder, "1s", "get before").refused("twostep join DIR --from ADDRESS");
    let (address, _) = last.split_once(',').unwrap();
    run(twostep(&format!(
        "join {} --from {address}",
        folder.display()
    )))
    .ok();
    assert_eq!(testnet.answer("get before"), "1\n");
}

/// Once the epoch began without its new node, which could not listen. Then it counted among the faulty ones.
#[test]
#[ignore = "slow"]
fn a_new_node_whose_address_is_taken_is_not_ready() {
    let mut testnet = Testnet::running(4, "");
    let (new, member) = testnet.newcomer();
    let (address, keys) = member.split_once(',').unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let member = format!("{},{keys}", taken.local_addr().unwrap());
    let waits = administer(
        &testnet,
        0,
        &format!("replace 3 {member} --yes --timeout 3s"),
    );
    waits.refused("the change waits for its new nodes");
    testnet.wait_log(new, "not ready yet: cannot listen at");
    let shown = administer(&testnet, 0, "show").ok().stdout.clone();
    assert!(shown.contains("waits for"), "{shown}");
    drop(taken);
    eventually("the change begins", || {
        let shown = administer(&testnet, 0, "show").ok().stdout.clone();
        shown.starts_with("epoch 1").then_some(())
    });
    assert_ne!(address, "");
}

#[test]
fn a_node_moves_to_another_address() {
    let mut testnet = Testnet::running(4, "");
    let address = format!("127.0.0.1:{}", base_port(1));
    testnet.kill(2);
    testnet.start(2, &format!("--listen {address}"));
    let shown = change(&testnet, &format!("move 2 {address}"));
    assert!(shown.contains(&format!("node 2  {address}")), "{shown}");
    for node in [0, 1] {
        // The others find it there.
        testnet.wait_until(node, "reaches node 2", |status| {
            status["peers"].as_array().is_some_and(|peers| {
                peers
                    .iter()
                    .any(|peer| peer["node"] == 2 && peer["up"] == true)
            })
        });
    }
    assert_eq!(testnet.answer("put a 1"), "");
    testnet.wait_equal(2);
}

#[test]
#[ignore = "slow"]
fn a_change_waits_for_its_new_node_and_can_be_withdrawn() {
    let testnet = Testnet::running(4, "");
    let (_, keys) = keygen(&testnet);
    let member = format!("127.0.0.1:1,{keys}");
    let waits = administer(
        &testnet,
        0,
        &format!("replace 3 {member} --yes --timeout 3s"),
    );
    waits.refused("the change waits for its new nodes");
    assert_eq!(testnet.answer("put a 1"), "");
    change(&testnet, "withdraw");
    let again = administer(&testnet, 0, "withdraw --yes");
    assert!(
        again.ok().stderr.contains("nothing to withdraw"),
        "{again:?}"
    );
    let shown = administer(&testnet, 0, "show").ok().stdout.clone();
    assert!(shown.starts_with("epoch 0"), "{shown}");
}
