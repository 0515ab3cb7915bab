//! A change begins only when the members reach its new nodes, and a late learner finds them.

use std::fmt::Write;

use crate::clients::administer;
use crate::members::change;
use crate::support::{SMALL, Testnet, base_port, eventually};

/// The new nodes can dial, but listen at another port than the admin names, as behind a wrong NAT.
#[test]
#[ignore = "slow"]
fn a_change_waits_for_new_nodes_that_nobody_reaches() {
    for transport in ["tcp", "udp"] {
        let mut testnet = Testnet::running(3, &format!("--mode crash --transport {transport}"));
        let (mut set, mut new) = ("set f=2".to_owned(), Vec::new());
        for _ in 0..2 {
            let (node, member) = testnet.newcomer();
            testnet.kill(node);
            testnet.start(node, &format!("--listen 127.0.0.1:{}", base_port(1)));
            write!(set, " --add {member}").unwrap();
            new.push((node, member));
        }
        administer(&testnet, 0, &format!("{set} --yes --timeout 3s"))
            .refused("the change waits for its new nodes");
        for (node, member) in &new {
            testnet.wait_log(*node, "the members do not reach this node");
            let (address, _) = member.split_once(',').unwrap();
            let why = format!("waits for the new node at {address}: node 0, 1, 2 cannot reach it");
            eventually(&why, || {
                let shown = administer(&testnet, 0, "show").ok().stdout.clone();
                assert!(shown.starts_with("epoch 0"), "{shown}");
                shown.contains(&why).then_some(())
            });
        }
        assert_eq!(testnet.answer("put a 1"), "");
        for (node, _) in new {
            testnet.kill(node);
            testnet.start(node, "");
        }
        // The same command again waits for the same change.
        let shown = change(&testnet, &set);
        assert!(shown.starts_with("epoch 1: mode crash, 5 nodes"), "{shown}");
        assert_eq!(testnet.answer("get a"), "1\n");
    }
}

/// When node 2 returns, only node 0 and the new node can tell it that the state is safe.
#[test]
#[ignore = "in .ci/run"]
fn a_late_learner_finds_the_state_at_a_new_node() {
    let mut testnet = Testnet::running(4, SMALL);
    assert_eq!(testnet.answer("put a 1"), "");
    let (new, member) = testnet.newcomer();
    testnet.kill(new);
    let replace = format!("replace 3 {member} --yes --timeout 3s");
    administer(&testnet, 0, &replace).refused("the change waits for its new nodes");
    testnet.kill(2);
    testnet.start(new, "");
    eventually("node 3 leaves", || {
        testnet.answer("incr n");
        let has_left = testnet.log(3).contains("it is no longer a member");
        has_left.then_some(())
    });
    testnet.wait_equal(new);
    testnet.kill(1);
    testnet.start(2, "");
    testnet.wait_log(2, "enters epoch 1 without its state");
    testnet.wait_equal(2);
    assert_eq!(testnet.answer("get a"), "1\n");
}
