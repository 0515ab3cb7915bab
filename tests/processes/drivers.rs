//! Whole clusters over a chosen driver; the other tests use the default.

use std::time::Duration;

use twostep_net::{DriverChoice, Transport, choice};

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
    // The load would fall back to mio, and its report names no driver.
    let opened = choice::open(DriverChoice::Uring, Transport::Tcp).unwrap();
    assert_eq!(opened.driver.name(), "io_uring", "{}", opened.why);
    let bench = twostep("bench --for 2s --json --driver uring")
        .spawn()
        .unwrap();
    let ended = end_of(bench, Duration::from_secs(60));
    let report = ended.ok().json();
    assert_clean(&report);
}

#[test]
fn a_driver_that_nobody_knows_is_refused() {
    let testnet = Testnet::new(6, "");
    run(testnet.node_command(0, "--driver epoll"))
        .refused("--driver: expected auto, mio or uring, found \"epoll\"");
}
