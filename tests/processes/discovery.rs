//! Nodes destroy their old keys and move. Nodes and clients that were away find the cluster again.

use std::fs;
use std::time::Instant;

use twostep_crypto::{Identity, PublicIdentity};

use crate::clients::administer;
use crate::members::change;
use crate::support::{PATIENCE, Testnet, base_port, edit, end_of, run, twostep};

fn keys(testnet: &Testnet, node: usize) -> PublicIdentity {
    Identity::load(&testnet.node(node).join("identity"))
        .unwrap()
        .public()
}

/// Begins another epoch with the same nodes.
fn renew(testnet: &Testnet) {
    change(testnet, "set f=1");
}

#[test]
#[ignore = "slow"]
fn nodes_destroy_their_keys_and_an_old_client_needs_one_address() {
    for (count, flags) in [(4, "--transport udp"), (3, "--mode crash")] {
        let mut testnet = Testnet::running(count, flags);
        testnet.answer("put a 1");
        let first: Vec<_> = (0..count.into()).map(|node| keys(&testnet, node)).collect();
        renew(&testnet);
        renew(&testnet);
        testnet.wait_ready();
        let last = keys(&testnet, 2);
        let (new, member) = testnet.newcomer();
        change(&testnet, &format!("replace 2 {member}"));
        end_of(testnet.take(2), PATIENCE).ok();
        assert_ne!(keys(&testnet, 2), last, "a node that leaves keeps its keys");
        assert!((0..count.into()).all(|node| !first.contains(&keys(&testnet, node))));
        testnet.wait_equal(new);
        // One address of this file leads to a member, which has another number and other keys.
        let file = testnet.client(0).join("cluster.toml");
        for node in 0..count {
            let (found, _) = member.split_once(',').unwrap();
            let address = if node == 0 { found } else { "127.0.0.1:1" };
            edit(
                &file,
                &format!("127.0.0.1:{}", testnet.base_port + node),
                address,
            );
        }
        assert_eq!(testnet.answer("get a"), "1\n");
    }
}

#[test]
fn a_node_that_slept_through_epochs_comes_back() {
    let mut testnet = Testnet::running(4, "");
    testnet.kill(3);
    testnet.answer("put a 1");
    renew(&testnet);
    renew(&testnet);
    testnet.start(3, "");
    testnet.wait_equal(3);
    // The cluster needs its votes now.
    testnet.kill(1);
    testnet.answer("put a 2");
}

#[test]
fn a_node_that_cannot_store_the_birth_does_not_vote() {
    let mut testnet = Testnet::running(4, "");
    let obstacle = testnet.node(3).join("epoch-1");
    fs::write(&obstacle, "").unwrap();
    renew(&testnet);
    end_of(testnet.take(3), PATIENCE);
    assert!(testnet.log(3).contains("epoch-1: cannot make"));
    fs::remove_file(obstacle).unwrap();
    testnet.restart(3..4);
    testnet.kill(1);
    testnet.answer("put a 1");
}

#[test]
fn a_member_that_joins_again_has_not_lost_its_disk() {
    let mut testnet = Testnet::running(4, "");
    testnet.kill(3);
    renew(&testnet);
    let (folder, port) = (testnet.node(3), testnet.base_port);
    let join = format!("join {} --from 127.0.0.1:{port}", folder.display());
    testnet.adopt(twostep(&join).spawn().unwrap());
    testnet.wait_equal(3);
    // The cluster needs its votes now.
    testnet.kill(1);
    testnet.answer("put a 1");
}

/// Node 0 dials all others, so no node misses it.
#[test]
fn clients_find_a_node_that_moved_in_a_healthy_cluster() {
    let mut testnet = Testnet::running(4, "");
    let address = format!("127.0.0.1:{}", base_port(1));
    testnet.kill(0);
    testnet.start(0, &format!("--advertise {address}"));
    let begun = Instant::now();
    while !administer(&testnet, 0, "show")
        .ok()
        .stdout
        .contains(&address)
    {
        assert!(begun.elapsed() < PATIENCE);
    }
}

/// As after a power cut between the birth and the new keys.
#[test]
fn a_node_with_old_keys_derives_the_current_ones() {
    let mut testnet = Testnet::running(4, "");
    let path = testnet.node(3).join("identity");
    let old = Identity::load(&path).unwrap();
    renew(&testnet);
    testnet.wait_equal(3);
    testnet.kill(3);
    old.replace(&path).unwrap();
    testnet.restart(3..4);
    assert_eq!(keys(&testnet, 3), old.renewed().public());
}

#[test]
#[ignore = "slow"]
fn a_node_that_kept_only_its_keys_does_not_vote_as_a_new_one() {
    let mut testnet = Testnet::running(4, "");
    let (new, member) = testnet.newcomer();
    change(&testnet, &format!("replace 3 {member}"));
    testnet.wait_equal(new);
    let lose_epoch = |testnet: &mut Testnet, node| {
        testnet.kill(node);
        fs::remove_dir_all(testnet.node(node).join("epoch-1")).unwrap();
    };
    lose_epoch(&mut testnet, new);
    testnet.start(new, "");
    testnet.wait_status(new);
    testnet.wait_log(new, "abstaining: lost disk");

    // A node of the first epoch says how it gets its births again.
    lose_epoch(&mut testnet, 2);
    run(testnet.node_command(2, "")).refused("twostep join DIR --from ADDRESS");
    let (folder, port) = (testnet.node(2), testnet.base_port);
    let mut join = twostep(&format!(
        "join {} --from 127.0.0.1:{port}",
        folder.display()
    ));
    testnet.adopt(join.spawn().unwrap());
    assert_eq!(
        testnet.wait_status(2)["cluster"],
        testnet.wait_status(0)["cluster"]
    );
}

/// The others must learn the address of node 3.
#[test]
#[ignore = "slow"]
fn a_node_moves_without_an_epoch() {
    let mut testnet = Testnet::running(4, "");
    testnet.kill(1);
    testnet.start(1, "--lanes 2");
    let address = format!("127.0.0.1:{}", base_port(1));
    testnet.kill(2);
    let moved = format!("--advertise {address}");
    for flags in [&*moved, "", &moved] {
        testnet.kill(3);
        testnet.start(3, flags);
        testnet.answer("incr n");
        testnet.wait_until(3, "is ready", |status| status["ready"] == true);
    }
    let shown = administer(&testnet, 0, "show").ok().stdout.clone();
    for expected in [
        "epoch 0",
        &format!("node 3  {address}"),
        "node 2 does not answer",
    ] {
        assert!(shown.contains(expected), "{shown}");
    }
    // The next change writes the address down.
    renew(&testnet);
    testnet.wait_equal(3);
    testnet.kill(3);
    testnet.restart(3..4);
    assert_eq!(testnet.wait_status(3)["listen"], *address);
}

#[test]
fn a_new_node_needs_one_address() {
    let mut testnet = Testnet::running(4, "");
    renew(&testnet);
    let (folder, port) = (testnet.node(4).display().to_string(), testnet.base_port);
    let keys = run(twostep(&format!("keygen {folder} --node")))
        .ok()
        .stdout
        .clone();
    let join =
        |port, flags: &str| twostep(&format!("join {folder} --from 127.0.0.1:{port} {flags}"));
    run(join(1, "")).refused("try the address of another one");
    run(join(port, "")).refused("Compare this fingerprint");
    run(join(port, &format!("--id {}", "0".repeat(64)))).refused("another cluster");
    let shown = administer(&testnet, 0, "show").ok().stdout.clone();
    let id = shown.lines().find_map(|line| line.strip_prefix("cluster "));
    let new = testnet.adopt(
        join(port, &format!("--id {}", id.unwrap()))
            .spawn()
            .unwrap(),
    );
    change(
        &testnet,
        &format!("replace 1 127.0.0.1:{},{keys}", base_port(1)),
    );
    testnet.wait_equal(new);
}
