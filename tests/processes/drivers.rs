//! Whole clusters over a chosen driver; the other tests use the default.

use std::time::Duration;

use crate::support::{Testnet, assert_clean, end_of, eventually, run, twostep};

#[test]
#[ignore = "needs io_uring"]
fn a_cluster_and_its_client_run_over_io_uring() {
    let mut testnet = Testnet::new(6, "");
    for node in 0..6 {
        // Each node chooses its own driver.
        let driver = if node == 4 { "mio" } else { "uring" };
        testnet.start(node, &format!("--first-start --driver {driver}"));
    }
    testnet.wait_ready();
    for node in [0, 1, 2, 3, 5] {
        let status = testnet.status(node).unwrap();
        assert_eq!(status["driver"], "io_uring (asked for)");
        testnet.wait_log(node, "driver io_uring (asked for)");
    }
    assert_eq!(testnet.status(4).unwrap()["driver"], "mio (asked for)");
    let call = |words: &str| testnet.answer(&format!("{words} --driver uring"));
    call("put hello world");
    assert_eq!(call("get hello"), "world\n");
    // Calls go on without a node that ends. When it returns, it gets its links back.
    testnet.kill(5);
    testnet.answer("incr n");
    let linked = |testnet: &Testnet, up: bool| {
        eventually(&format!("the link to node 5 is up: {up}"), || {
            let peers = testnet.status(0)?["peers"].as_array()?.clone();
            let five = peers.into_iter().find(|peer| peer["node"] == 5)?;
            (five["up"] == up).then_some(())
        });
    };
    linked(&testnet, false);
    testnet.start(5, "--first-start --driver uring");
    linked(&testnet, true);
}

#[test]
#[ignore = "needs io_uring"]
fn a_load_over_io_uring_is_clean() {
    let bench = twostep("bench --for 2s --json --driver uring")
        .spawn()
        .unwrap();
    let ended = end_of(bench, Duration::from_secs(60));
    let report = ended.ok().json();
    assert_clean(&report);
    assert_eq!(report["driver"], "io_uring");
}

#[test]
fn bench_names_the_driver_that_ran_and_not_the_one_that_was_asked_for() {
    let bench = |flags: &str| run(twostep(&format!("bench --for 200ms --clients 1 {flags}")));
    assert_eq!(bench("--json --driver mio").ok().json()["driver"], "mio");
    let datagrams = "--driver uring --transport udp";
    let report = bench(&format!("--json --baseline --rounds 1 {datagrams}"));
    assert_eq!(report.ok().json()["driver"], "udp");
    let text = bench(datagrams);
    let line = "driver of the nodes: udp (io_uring was asked for, but";
    assert!(text.ok().stdout.contains(line), "{text:?}");
}

#[test]
fn an_unknown_driver_is_refused() {
    let testnet = Testnet::new(6, "");
    run(testnet.node_command(0, "--driver epoll"))
        .refused("--driver: expected auto, mio or uring, found \"epoll\"");
}
