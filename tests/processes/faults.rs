//! Faults on the links of real processes.

use crate::support::{Testnet, assert_clean, control};

const LOAD: &str = "--for 3s --clients 4 --pipeline 2";

#[test]
fn a_node_takes_faults_only_if_it_was_started_for_them() {
    let mut testnet = Testnet::new(6, "");
    testnet.start(0, "--first-start");
    testnet.wait_status(0);
    let answer = control(&testnet, 0, r#"{"request":"fault","cut":true}"#);
    assert!(
        answer.contains("this node takes no faults; start it with --faults true"),
        "{answer}"
    );
}

/// Answers come after the clients' time-out, so clients resend every request and the leader orders it twice.
#[test]
#[ignore = "slow"]
fn late_answers_make_no_request_execute_twice() {
    let testnet = Testnet::running(6, "--faults true");
    let slow =
        r#"{"request":"fault","direction":"out","delay_min_us":150000,"delay_max_us":150000}"#;
    testnet.control(0..6, slow);
    let report = testnet.bench(LOAD).json();
    assert!(report["retries"].as_u64() > Some(0), "{report}");
    assert_clean(&report);
}

#[test]
fn lossy_links_and_a_partition_that_heals_cost_time_and_nothing_else() {
    let testnet = Testnet::running(6, "--faults true");
    let lossy = r#"{"request":"fault","loss_ppm":50000,"duplicate_ppm":50000,"delay_max_us":2000}"#;
    testnet.control(0..6, lossy);
    // Node 2 receives nothing, but the others receive what it sends.
    let deaf = r#"{"request":"fault","direction":"in","cut":true}"#;
    testnet.control([2], deaf);
    let report = testnet.bench(LOAD).json();
    assert_clean(&report);
    testnet.control(0..6, r#"{"request":"heal"}"#);
    testnet.wait_equal(2);
}
