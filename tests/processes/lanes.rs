//! Nodes with several lanes: the same order and the same status, and clear errors where lanes
//! cannot be used.

use crate::members::{change, under_load};
use crate::support::{PATIENCE, Testnet, dev, end_of, eventually, run};

#[test]
fn learners_agree_with_any_number_of_lanes() {
    for lanes in ["2", "4"] {
        dev(&format!("--lanes {lanes} --for 2s"));
    }
}

#[test]
fn a_node_with_lanes_counts_faults_and_reconnects_like_others() {
    let mut testnet = Testnet::running(6, "--lanes 2 --faults true");
    testnet.answer("put hello world");
    let counter = |node: usize, name: &str| {
        let status = testnet.wait_status(node);
        status["counters"][name].as_u64().unwrap_or(0)
    };
    for node in 0..6 {
        let count = |name| counter(node, name);
        let (one, other, order) = (
            count("lane0.turns"),
            count("lane1.turns"),
            count("order.turns"),
        );
        assert!(one > 0 && other > 0 && order > 0, "{one} {other} {order}");
        assert!(count("net.turns") >= one + other, "the sum of all lanes");
        assert!(count("net.messages_in") > 0);
    }
    assert!(
        counter(0, "lane0.prechecked") + counter(0, "lane1.prechecked") > 0,
        "the leader's lanes checked a bundle"
    );
    // A fault reaches every lane.
    let cut = r#"{"request":"fault","cut":true}"#;
    let heal = r#"{"request":"heal"}"#;
    testnet.control([5], cut);
    eventually("node 0 misses node 5", || {
        let status = testnet.status(0)?;
        let missing = status["missing"].as_array()?;
        missing.iter().find(|one| one["node"] == 5).map(|_| ())
    });
    testnet.control([5], heal);
    testnet.wait_ready();
    // A node that goes and comes back finds its links again, whichever lanes they come to.
    testnet.kill(3);
    testnet.answer("put hello again");
    testnet.start(3, "");
    testnet.wait_equal(3);
}

#[test]
#[ignore = "slow"]
fn nodes_with_lanes_continue_in_the_next_epoch() {
    let mut testnet = Testnet::running(6, "--lanes 2 --window 32 --checkpoint-every 8");
    under_load(&mut testnet, |testnet| {
        // Each of the two lanes has to dial one of the new nodes.
        for old in [1, 2] {
            let (new, member) = testnet.newcomer();
            change(testnet, &format!("replace {old} {member}"));
            end_of(testnet.take(old), PATIENCE).ok();
            testnet.wait_until(new, "is ready", |status| status["ready"] == true);
        }
    });
    for node in [3, 6, 7] {
        testnet.wait_equal(node);
    }
}

#[test]
fn what_lanes_cannot_do_is_named() {
    let testnet = Testnet::new(6, "");
    let refused = |more: &str, expected: &str| {
        run(testnet.node_command(0, more)).refused(expected);
    };
    refused(
        "--lanes 0",
        "--lanes: lanes = 0: expected 1 to 64, or `auto`",
    );
    refused(
        "--pin first",
        "expected cores such as 2 or 0,4-7, or `auto`, found \"first\"",
    );
    refused(
        "--first-start --lanes 2 --pin 1000",
        "cannot pin the loop to core 1000",
    );
    let taken = format!("127.0.0.1:{}", testnet.base_port);
    let _held = std::net::TcpListener::bind(&taken).unwrap();
    refused("--lanes 2", "the address is in use");
    let mut datagrams = Testnet::new(6, "--transport udp");
    run(datagrams.node_command(0, "--first-start --lanes 2"))
        .refused("cannot share a port among loops; use one lane, or TCP");
    for (node, lanes) in ["1", "auto"].into_iter().enumerate() {
        datagrams.start(node, &format!("--first-start --lanes {lanes}"));
        datagrams.wait_status(node);
    }
}
