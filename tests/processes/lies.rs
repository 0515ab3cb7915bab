//! Real processes that misbehave on purpose, in clusters that allow it.

use serde_json::Value;

use crate::support::{Testnet, control, dev, eventually, positive, run};

fn number(verdict: &Value, name: &str) -> u64 {
    verdict[name]
        .as_u64()
        .unwrap_or_else(|| panic!("{name} in {verdict}"))
}

#[test]
fn nodes_misbehave_only_where_their_cluster_allows_it() {
    let mut testnet = Testnet::new(6, "");
    run(testnet.node_command(0, "--first-start --misbehave silent")).refused(
        "cluster.toml does not allow it; make a cluster for it with `twostep testnet --allow-misbehaviour --dir DIR`",
    );
    testnet.start(0, "--first-start");
    testnet.wait_status(0);
    let answer = control(
        &testnet,
        0,
        r#"{"request":"misbehave","strategy":"silent"}"#,
    );
    assert!(
        answer.contains("this node does not lie; nodes of a cluster made with `twostep testnet --allow-misbehaviour`"),
        "{answer}"
    );
    assert_eq!(testnet.status(0).unwrap()["misbehaviour"], Value::Null);
}

#[test]
fn a_node_misbehaves_from_its_start_or_on_request() {
    let mut testnet = Testnet::new(6, "--allow-misbehaviour");
    run(testnet.node_command(5, "--first-start --misbehave liar"))
        .refused("--misbehave: there is no strategy `liar`; there are ");
    run(testnet.node_command(5, "--first-start --misbehave slow-leader"))
        .refused("strategy `slow-leader` is for nodes with another role");
    for node in 0..5 {
        testnet.start(node, "--first-start");
    }
    testnet.start(5, "--first-start --misbehave double-voter");
    testnet.wait_ready();
    let put = |value: &str| testnet.answer(&format!("put key {value}"));
    put("one");
    eventually("node 5 has lied", || {
        let lying = testnet.status(5)?["misbehaviour"].clone();
        assert_eq!(lying["strategy"], "double-voter");
        lying["lies"].as_u64().filter(|lies| *lies > 0)
    });
    // With f = 1 one liar does no harm. It may also change its strategy.
    for (request, strategy) in [
        (r#"{"request":"misbehave"}"#, Value::Null),
        (
            r#"{"request":"misbehave","strategy":"silent"}"#,
            "silent".into(),
        ),
    ] {
        testnet.control([5], request);
        assert_eq!(
            testnet.status(5).unwrap()["misbehaviour"]["strategy"],
            strategy
        );
        put("two");
    }
    let wrong = control(&testnet, 5, r#"{"request":"misbehave","strategy":"liar"}"#);
    assert!(wrong.contains("there is no strategy `liar`"), "{wrong}");
}

/// A client that lies harms nobody else.
#[test]
#[ignore = "slow"]
fn clients_misbehave_only_where_their_cluster_allows_it() {
    let bench = |testnet: &Testnet, strategy: &str| {
        let load = "--for 2s --clients 2 --pipeline 2";
        testnet.bench(&format!("{load} --misbehave {strategy}"))
    };
    let testnet = Testnet::new(6, "");
    bench(&testnet, "seq-reuser").refused("cluster.toml does not allow it");
    let testnet = Testnet::running(6, "--allow-misbehaviour --clients 2");
    bench(&testnet, "liar")
        .refused("there is no strategy `liar` of clients; there are bad-tag-one");
    for strategy in ["bad-tags-f1", "seq-reuser"] {
        let ended = bench(&testnet, strategy);
        let report = ended.ok().json();
        assert_eq!(report["misbehaved"]["strategy"], strategy);
        assert!(number(&report["misbehaved"], "lies") > 0, "{report}");
        let put = testnet.call(&testnet.client(1), &format!("put key {strategy}"));
        put.ok();
    }
}

/// Another leader takes over, and nothing is lost, reordered or executed twice.
/// `simulated/pauses.rs` bounds the pause, and that of the next test.
#[test]
#[ignore = "slow"]
fn a_leader_that_lies_is_deposed() {
    for strategy in ["equivocating-leader", "censoring-leader"] {
        let load = "--for 5s --rate 1000";
        let (_, verdict) = dev(&format!("{load} --misbehave-at 2s --misbehave {strategy}"));
        let liar = &verdict["misbehaved"][0];
        assert_eq!(liar["strategy"], strategy);
        assert!(number(liar, "lies") > 0, "{verdict}");
        assert!(number(&verdict, "regency_changes") >= 1, "{verdict}");
        let left_out = &verdict["learners_left_out"][0];
        assert_eq!(left_out["node"], liar["node"], "{verdict}");
        assert!(number(&verdict, "longest_stall_ms") > 0, "{verdict}");
        assert_eq!(verdict["unknown"], 0, "the next leader answers: {verdict}");
    }
}

#[test]
#[ignore = "slow"]
fn a_partition_stops_the_order_until_it_heals() {
    let (_, verdict) = dev("--for 6s --rate 1000 --partition-at 1s --heal-at 2500ms");
    assert!(number(&verdict, "longest_stall_ms") >= 1_400, "{verdict}");
    assert_eq!(verdict["unknown"], 0, "waiting calls end: {verdict}");
}

/// Refusing a flood costs little: cheap checks come first, and each peer has a limit of verified
/// signatures.
#[test]
#[ignore = "slow"]
fn floods_are_refused_cheaply() {
    for strategy in ["flooder@3", "regency-flooder@3"] {
        let flags = format!("--for 4s --rate 1000 --misbehave {strategy}");
        let (_, verdict) = dev(&flags);
        assert_eq!(number(&verdict, "regency_changes"), 0, "{verdict}");
        let costs = verdict["costs"].as_array().unwrap();
        for node in 0..3 {
            let cost = costs.iter().find(|cost| cost["node"] == node).unwrap();
            positive(cost, "/refused");
            positive(cost, "/refused_cpu_s");
        }
    }
}
