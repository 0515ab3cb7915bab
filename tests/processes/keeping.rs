//! What nodes delete of the order, what they fetch again, and what it takes on disk.

use std::fs;

use crate::clients::{administer, keygen};
use crate::lasting::{files, wait_copies};
use crate::members::change;
use crate::order::{SMALL, executed, fill, follow, lines};
use crate::support::{Testnet, eventually};

fn order_bytes(testnet: &Testnet, node: usize) -> u64 {
    let all = files(&testnet.node(node).join("order"), "");
    all.iter().flat_map(fs::metadata).map(|it| it.len()).sum()
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_with_a_wrong_age_is_not_a_copy_and_refills_once_that_is_corrected() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    fill(&testnet);
    let range = format!("--from 1 --until {}", executed(&testnet, 3));
    let order = lines(&follow(&testnet, &range));
    testnet.kill(3);
    testnet.start(3, "--order-age-s 1");
    testnet.wait_log(3, "they are beyond this node's order_age_s = 1");
    wait_copies(&testnet, 0, 3);
    testnet.kill(3);
    testnet.start(3, "");
    wait_copies(&testnet, 3, 4);
    (1..3).for_each(|node| testnet.kill(node));
    assert!(lines(&follow(&testnet, &range)) == order);
}

#[test]
#[ignore = "in .ci/run"]
fn only_admins_shorten_an_agreed_retention_and_nodes_log_the_reason() {
    let mut testnet = Testnet::running(4, SMALL);
    change(&testnet, "set retention=forever");
    testnet.wait_learners_equal();
    for node in 0..4 {
        testnet.kill(node);
        testnet.start(node, "--order-bytes 1 --order-age-s 1");
    }
    testnet.wait_ready();
    fill(&testnet);
    // The count takes several turns of the retention.
    wait_copies(&testnet, 0, 4);
    let range = format!("--from 1 --until {}", executed(&testnet, 1));
    assert_eq!(lines(&follow(&testnet, &range)).len(), 60);

    change(&testnet, "set retention=100kB");
    testnet.wait_log(1, "they are beyond the cluster's retention of 100kB");
    eventually("the first operation has expired", || {
        let ended = follow(&testnet, &range);
        ended.stderr.contains("do not keep decree 1").then_some(())
    });
}

#[test]
#[ignore = "in .ci/run"]
fn refused_calls_push_nothing_out() {
    let testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 100000"));
    testnet.answer("put first 1");
    let range = format!("--from 1 --until {}", executed(&testnet, 1));
    let (reader, keys) = keygen(&testnet);
    administer(&testnet, 0, &format!("clients add {keys} --read-only")).ok();
    let put = format!("put key {}", "v".repeat(100_000));
    for _ in 0..30 {
        testnet
            .call(&reader, &put)
            .refused("whether this client may write");
    }
    wait_copies(&testnet, 0, 4);
    assert_eq!(lines(&follow(&testnet, &range)).len(), 1);
}

#[test]
#[ignore = "in .ci/run"]
fn ended_epochs_leave_no_empty_segments_in_the_order() {
    let testnet = Testnet::running(4, SMALL);
    for epoch in 1..=5 {
        testnet.answer(&format!("put key {}", "v".repeat(10_000)));
        change(
            &testnet,
            &format!("set sessions_per_client_max={}", 100 + epoch),
        );
    }
    eventually("five segments take less than one", || {
        (order_bytes(&testnet, 1) < 1 << 19).then_some(())
    });
}
