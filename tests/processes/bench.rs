//! `bench`: its JSON, its pages and its histories.

use serde_json::Value;

use crate::support::{positive, run, twostep};

fn bench(more: &str) -> Value {
    let few = if more.contains("--clients") {
        ""
    } else {
        "--clients 4 --pipeline 4"
    };
    let ended = run(twostep(&format!("bench --json {few} {more}")));
    ended.ok();
    ended.json()
}

#[test]
fn the_floor_stands_beside_the_real_cluster() {
    let report = bench("--baseline --rounds 1 --for 200ms");
    for path in [
        "/operations",
        "/ops_per_s",
        "/cpu_us_per_op",
        "/nodes_cpu_us_per_op",
        "/clients_cpu_us_per_op",
        "/syscalls_per_op",
        "/messages_per_packet",
        "/lone/p50_us",
        "/key_value/ops_per_s",
        "/key_value/cpu_us_per_op",
        "/baseline/p50_us",
        "/baseline/cpu_us_per_op",
        "/baseline/ops_per_s",
        "/baseline/messages_per_packet",
        "/ratio/latency",
        "/ratio/cpu",
    ] {
        positive(&report, path);
    }
    assert_eq!(report["baseline"]["messages_of_a_lone_operation"], 23);
    let checked = &report["checked"];
    assert_eq!(checked, false, "a null state machine answers nothing");
    for name in ["errors", "unknown"] {
        assert_eq!(report[name], 0, "{name} in {report}");
    }
}

#[test]
fn by_datagrams_a_lone_operation_stands_beside_the_floor() {
    let report = bench("--baseline --rounds 1 --for 200ms --transport udp");
    for path in [
        "/ops_per_s",
        "/lone/p50_us",
        "/baseline/p50_us",
        "/ratio/latency",
    ] {
        positive(&report, path);
    }
    let unmeasured = [&report["baseline"]["ops_per_s"], &report["ratio"]["cpu"]];
    assert!(
        unmeasured.iter().all(|field| field.is_null()),
        "the baseline is not loaded over datagrams: {report}"
    );
}

#[test]
#[ignore = "slow"]
fn a_report_is_one_page_for_a_load_and_for_a_comparison() {
    let folder = tempfile::tempdir().unwrap();
    let page = |name: &str, more: &str| {
        let file = folder.path().join(name);
        bench(&format!("--report {} {more}", file.display()));
        std::fs::read_to_string(file).unwrap()
    };
    let load = page("load.html", "--for 1200ms --rate 10%");
    let comparison = page("baseline.html", "--baseline --rounds 1 --for 100ms");
    for (page, parts) in [
        (
            &load,
            [
                "Throughput over time",
                "Latency by percentile",
                "calls due per second",
            ],
        ),
        (
            &comparison,
            [
                "Real over baseline",
                "loaded, baseline",
                "Latency of a lone operation",
            ],
        ),
    ] {
        for part in parts {
            assert!(page.contains(part), "{part}");
        }
    }
    for html in [load, comparison] {
        assert!(html.starts_with("<!doctype html>") && html.contains("<polyline"));
        assert!(
            !html.contains("http:") && !html.contains("src="),
            "it needs nothing else"
        );
    }
}

#[test]
fn a_report_names_the_cost_of_a_load() {
    let report = bench("--for 200ms --state-machine null");
    let cpu = positive(&report, "/cpu_us_per_op");
    let nodes = positive(&report, "/nodes_cpu_us_per_op");
    let clients = positive(&report, "/clients_cpu_us_per_op");
    assert!((cpu - nodes - clients).abs() < 0.01, "{report}");
    positive(&report, "/syscalls_per_op");
    positive(&report, "/messages_per_packet");
    assert!(report["baseline"].is_null(), "it was not asked for");
}

#[test]
fn a_history_is_written_and_judged() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let path = file.to_str().unwrap();
    let report = bench(&format!("--for 300ms --history {path}"));
    let check = |path: &str| run(twostep(&format!("check --json {path}")));
    let judged = check(path);
    judged.ok();
    let judged = judged.json();
    // Every session reads its key at the end.
    let calls = report["operations"].as_u64().unwrap() + 4;
    assert_eq!(judged["committed"], calls, "{judged}");
    assert_eq!(judged["keys"], 4);
    assert_eq!(judged["linearizable"], true);
    for nothing in ["violations", "lost", "duplicates", "undecided"] {
        assert_eq!(judged[nothing], 0, "{judged}");
    }

    // The same history without the last increment of one session: its read at the end is one too
    // high.
    let text = std::fs::read_to_string(&file).unwrap();
    let increment = text
        .lines()
        .rev()
        .find(|line| line.contains(" committed ") && line.contains(" 04"));
    let spoilt = text.replacen(&format!("{}\n", increment.unwrap()), "", 1);
    let lines = text.lines().count() - 2;
    let spoilt = spoilt.replace(&format!("end {lines}"), &format!("end {}", lines - 1));
    let other = folder.path().join("spoilt");
    std::fs::write(&other, spoilt).unwrap();
    let judged = check(other.to_str().unwrap());
    assert!(!judged.status.success());
    let judged = judged.json();
    assert_eq!(judged["linearizable"], false, "{judged}");
    assert_eq!(judged["duplicates"], 1, "{judged}");

    std::fs::write(&other, &text[..text.len() / 2]).unwrap();
    check(other.to_str().unwrap()).refused("spoilt");
    run(twostep(&format!(
        "bench --for 100ms --clients 1 --history {path}"
    )))
    .refused("cannot write the history");
}

/// It missed decrees above every snapshot, and more of them than a log of a megabyte holds.
#[test]
#[ignore = "slow"]
fn a_laggard_catches_up_from_journals() {
    let load = "--for 3s --clients 16 --pipeline 16";
    let disk = "--durability sync --log-bytes 1048576";
    let report = bench(&format!("--laggard --missed 30000 {load} {disk}"));
    for path in [
        "/laggard/missed_decrees",
        "/laggard/caught_up_s",
        "/laggard/ops_per_s/before",
        "/laggard/ops_per_s/down",
        "/laggard/ops_per_s/catching_up",
        "/laggard/share",
        "/laggard/resident_bytes_max",
        "/laggard/resident_bytes_max_of_others",
        "/laggard/archive_questions",
    ] {
        positive(&report, path);
    }
    assert!(report["laggard"]["missed_operations"].as_u64() >= Some(30_000));
    for name in ["gaps", "duplicates"] {
        assert_eq!(report[name], 0, "{name} in {report}");
    }
}

#[test]
fn a_sweep_refuses_to_measure_for_no_time() {
    let ended = run(twostep("bench --sweep --for 0s"));
    assert!(
        !ended.status.success() && ended.stderr.contains("raise --for"),
        "{ended:?}"
    );
}

#[test]
fn a_load_on_many_keys_refuses_what_it_cannot_measure() {
    for (flags, why) in [
        ("--standard --durability memory", "needs --durability sync"),
        ("--keys 9 --state-machine null", "need the key-value store"),
        ("--keys 9 --op-bytes 100000", "reply_bytes_max"),
        ("--keys 9 --reads 101%", "expected 0 to 100"),
    ] {
        let ended = run(twostep(&format!("bench {flags}")));
        assert!(
            !ended.status.success() && ended.stderr.contains(why),
            "{ended:?}"
        );
    }
}

#[test]
fn a_load_on_many_keys_finds_each_of_them_filled() {
    // More reads than a client may have under way. The only writes are those of the fill.
    let report = bench("--keys 3000 --reads 100 --clients 32 --pipeline 64 --for 300ms");
    positive(&report, "/operations");
    assert_eq!(
        (&report["keys"], &report["errors"]),
        (&3000.into(), &0.into())
    );
    let report = bench("--standard --keys 50 --reads 50 --for 300ms");
    positive(&report, "/operations");
    assert_eq!(
        (&report["op_bytes"], &report["errors"]),
        (&512.into(), &0.into())
    );
}

#[test]
fn many_identities_sign_and_each_call_is_executed_once() {
    let report = bench("--identities 20 --clients 2 --rate 1000 --for 500ms");
    crate::support::assert_clean(&report);
    let shape = [&report["identities"], &report["sessions"], &report["rate"]];
    assert_eq!(shape, [20, 40, 1000], "{report}");
    let testnet = crate::support::Testnet::new(4, "--clients 2");
    testnet
        .bench("--identities 3")
        .refused("--identities 3 needs as many client directories");
}

#[test]
#[ignore = "slow"]
fn one_identity_has_hundreds_of_processes_and_one_too_many_gets_an_error() {
    use twostep_engine::client::Client;
    use twostep_engine::node::{ClientFolder, raise_descriptor_limit};

    raise_descriptor_limit();
    let mut testnet = crate::support::Testnet::new(3, "--mode crash");
    (0..3).for_each(|node| testnet.start(node, ""));
    testnet.wait_ready();
    let options = ClientFolder::load(&testnet.client(0))
        .unwrap()
        .options()
        .unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let connect = |_| runtime.block_on(Client::connect(options.clone())).unwrap();
    let has_links = |count: usize| {
        for node in 0..3 {
            testnet.wait_until(node, "all links", |status| status["client_links"] == count);
        }
    };
    let mut clients: Vec<Client> = (0..511).map(connect).collect();
    assert_eq!(testnet.answer("incr calls"), "1\n");
    has_links(511);
    clients.push(connect(511));
    has_links(512);
    let refused = crate::support::client(&testnet.client(0), "2s", "get calls");
    refused.refused("too-many-links");
}
