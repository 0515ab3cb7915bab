//! The memory budget of a node, and its huge pages. `tests/interop/memory.py` measures the memory under load.

use std::fs;

use crate::order_http::{append, gateway_of, request};
use crate::support::{Testnet, eventually, run, twostep};

#[test]
fn a_budget_that_is_too_small_is_refused_with_its_source() {
    let testnet = Testnet::new(4, "");
    run(testnet.node_command(0, "--memory-bytes 1MiB"))
        .refused("--memory-bytes: expected 128MiB to 16TiB, found 1MiB");
    run(testnet.node_command(0, "--memory-bytes much"))
        .refused("--memory-bytes: expected a size such as");
}

#[test]
fn a_small_budget_spaces_large_bodies_and_the_order_stays_whole() {
    const APPENDS: u64 = 4;
    let mut testnet = Testnet::new(4, "--order");
    (0..4).for_each(|node| testnet.start(node, "--memory-bytes 128MiB --log-bytes 100MiB"));
    testnet.wait_ready();
    let client = testnet.client(0);
    let (_, port) = gateway_of(&mut testnet, &client, "--http-threads 3");
    let decree_of = |key: u64| {
        append(port, &key.to_string(), &vec![7; 250 << 10])["decree"]
            .as_u64()
            .unwrap()
    };
    let decrees = Vec::from_iter((0..=APPENDS).map(decree_of));
    let last = decrees.last().unwrap();
    // The share of a decree is 128 KiB.
    assert!(last - decrees[0] >= APPENDS * 250 / 128, "{decrees:?}");
    let (_, lines) = request(
        port,
        &format!("GET /order?from=oldest&until={last}"),
        "",
        b"",
    )
    .unwrap();
    assert_eq!(lines.matches("operation_base64").count(), decrees.len());
    let counters = &testnet.status(0).unwrap()["counters"];
    assert_eq!(counters["memory.budget"], 128 << 20);
    let log = testnet.log(0);
    assert!(log.contains("the memory budget is 128 MiB"), "{log}");
    assert!(
        log.contains("log_bytes = 104857600 exceeds its share") && !log.contains("stream_bytes"),
        "{log}"
    );
    assert!(counters["memory.used_buffers"].as_u64() > Some(APPENDS * 250_000));
}

#[test]
#[ignore = "needs huge pages"]
fn only_a_large_store_gets_huge_pages() {
    let has_huge_pages = |process: &str| {
        fs::read_to_string(format!("/proc/{process}/status"))
            .unwrap()
            .contains("THP_enabled:\t1")
    };
    assert!(has_huge_pages("self"), "the system offers huge pages");
    let testnet = Testnet::running(4, "");
    let node = testnet.status(0).unwrap()["pid"].to_string();
    assert!(!has_huge_pages(&node));
    let client = testnet.client(0);
    run(twostep(&format!(
        "bench --cluster {} --keys 70000 --keep-keys --for 100ms",
        client.display()
    )))
    .ok();
    eventually("the node allows huge pages", || {
        has_huge_pages(&node).then_some(())
    });
}
