//! Clusters over UDP: the same order, with and without loss. A client whose settings differ learns
//! why it is refused.

use std::fs;

use crate::support::{Testnet, assert_clean, client, dev, run, twostep};

const UDP: &str = "--transport udp --faults true";

#[test]
fn dev_runs_over_udp_with_a_clean_verdict() {
    dev("--transport udp --for 3s");
}

/// A lost datagram costs its whole message, so messages are small where datagrams are lost.
#[test]
#[ignore = "slow"]
fn loss_costs_time_and_nothing_else() {
    let testnet = Testnet::running(6, UDP);
    let few = "--for 3s --clients 4 --pipeline 2";
    for (lost, load) in [("loss_ppm", "--for 3s"), ("datagram_loss_ppm", few)] {
        let lossy = format!(r#"{{"request":"fault","direction":"out","{lost}":50000}}"#);
        testnet.control(0..6, &lossy);
        assert_clean(&testnet.bench(load).json());
    }
    testnet.control(0..6, r#"{"request":"heal"}"#);
    testnet.wait_learners_equal();
}

#[test]
#[ignore = "slow"]
fn large_operations_travel_in_fragments() {
    let testnet = Testnet::running(6, "--transport udp --mtu 1200");
    let few = "--for 3s --clients 4 --pipeline 2";
    let report = testnet.bench(&format!("{few} --op-bytes 65536")).json();
    assert_clean(&report);
    testnet.wait_learners_equal();
    for node in 0..6 {
        let status = testnet.wait_status(node);
        let driver = status["driver"].as_str().unwrap_or_default().to_owned();
        assert!(driver.starts_with("mio with datagrams"), "{driver}");
    }
}

#[test]
#[ignore = "slow"]
fn a_client_with_other_settings_learns_why_it_is_refused() {
    let testnet = Testnet::running(6, UDP);
    let path = testnet.client(0).join("cluster.toml");
    let text = fs::read_to_string(&path).unwrap();
    let call = |text: String, expected: &str| {
        fs::write(&path, text).unwrap();
        client(&testnet.client(0), "3s", "get x").refused(expected);
    };
    assert!(text.contains("mtu = 1472"), "{text}");
    let differs = text.replace("mtu = 1472", "mtu = 1200");
    call(differs, "`mtu` must be the same in all cluster files");
    fs::write(&path, &text).unwrap();
    testnet.answer("put x 1");
    let tcp = text
        .replace("transport = \"udp\"\n", "")
        .replace("mtu = 1472\n", "");
    call(tcp, "refused");
}

#[test]
fn impossible_flags_are_named() {
    let refused = |more: &str, expected: &str| {
        run(twostep(&format!("testnet --dir /nowhere {more}"))).refused(expected);
    };
    refused(
        "--transport udp --mtu 100",
        "--mtu = 100: expected 1200 to 65000",
    );
    refused("--mtu 9000", "--mtu 9000: only with --transport udp");
}
