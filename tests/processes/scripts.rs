//! What shell scripts rely on: exit statuses, input and output, waiting, and files as people save them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::json;

use crate::support::{Ended, PATIENCE, Testnet, end_of, eventually, run, signal, twostep};

fn as_client(net: &Testnet, arguments: &str) -> Command {
    let mut command = twostep(arguments);
    command.env("TWOSTEP_CLUSTER", net.client(0));
    command
}

#[track_caller]
fn ends_with(status: i32, command: Command) -> Ended {
    let ended = run(command);
    assert_eq!(ended.status.code(), Some(status), "{ended:?}");
    ended
}

#[test]
#[ignore = "in .ci/run"]
fn statuses_tell_absent_refused_and_busy_apart() {
    let mut net = Testnet::running(4, "");
    for (status, arguments) in [
        (1, "client get a"),
        (
            0,
            "client put a text --if-absent --ttl 1h30m --timeout 9.5s",
        ),
        (65, "client put a other --if-absent"),
        (65, "client put a other --if-value wrong"),
        (65, "client incr a"),
        (0, "client put a -1 --if-value text"),
        (1, "client get b --prefix"),
        (1, "elect nobody --show"),
        (78, "client get a --cluster nowhere"),
    ] {
        ends_with(status, as_client(&net, arguments));
    }
    net.kill(2);
    net.kill(3);
    for arguments in [
        "client get a",
        "lock job",
        "lock job --wait 1h",
        "elect job",
        "barrier start 1",
        "watch a",
    ] {
        ends_with(69, as_client(&net, &format!("{arguments} --timeout 1s")));
    }
}

#[test]
fn a_put_without_a_value_changes_nothing_and_an_empty_value_is_stored() {
    let net = Testnet::running(4, "");
    net.answer("put primary 10.0.0.7");
    let mut put = as_client(&net, "client put primary");
    put.stdin(Stdio::null());
    assert!(ends_with(2, put).stderr.contains("put KEY ''"));
    assert_eq!(net.answer("get primary"), "10.0.0.7\n");
    let mut put = as_client(&net, "client put primary");
    put.arg("");
    ends_with(0, put);
    assert_eq!(net.answer("get primary"), "\n");
}

#[test]
fn keys_by_prefix_values_from_the_input_and_no_keys_of_bench() {
    let net = Testnet::running(4, "");
    let input = net.dir.path().join("value");
    fs::write(&input, b"\xff\n").unwrap();
    let mut put = as_client(&net, "client put app/binary");
    put.stdin(File::open(input).unwrap());
    ends_with(0, put);
    net.answer("put app/text é");
    net.answer("put other 1");
    net.bench("--for 200ms --clients 2").ok();
    net.bench("--for 200ms --keys 5000").ok();
    ends_with(1, as_client(&net, "client get bench/ --prefix"));
    let listed = net.answer("get app/ --prefix --json");
    let expected = [
        json!({"key": "app/binary", "value_hex": "ff0a"}),
        json!({"key": "app/text", "value": "é"}),
    ];
    assert_eq!(listed, format!("{}\n{}\n", expected[0], expected[1]));
    assert_eq!(
        [net.answer("del app/ --prefix"), net.answer("get other")],
        ["2\n", "1\n"]
    );
    let admin = net.dir.path().join("admin-0");
    let shown = run(twostep(&format!(
        "cluster show --json --cluster {}",
        admin.display()
    )));
    assert_eq!(shown.ok().json()["nodes"][3]["answers"], true);
}

#[test]
#[ignore = "in .ci/run"]
fn a_standby_a_barrier_and_a_watch_outlast_an_outage() {
    let mut net = Testnet::running(4, "");
    let start = |arguments: &str| {
        as_client(&net, &format!("{arguments} --timeout 1s"))
            .spawn()
            .unwrap()
    };
    let mut winner = start("lock job --ttl 60s");
    BufReader::new(winner.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    ends_with(69, as_client(&net, "lock job --wait 0 -- true"));
    let (standby, barrier, mut watch) = (
        start("elect job --ttl 60s --wait 5m"),
        start("barrier both 2 --ttl 60s"),
        start("watch locks/"),
    );
    let mut changes = BufReader::new(watch.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(
        changes
            .next()
            .unwrap()
            .ends_with(&format!("process {}", winner.id()))
    );
    changes.next().unwrap();
    eventually("it waits at the barrier", || {
        net.call(&net.client(0), "get barriers/ --prefix")
            .status
            .success()
            .then_some(())
    });
    let all = [winner, standby, barrier, watch].map(|process| net.adopt(process));
    // Two learners can hold a watch's question. It meets the outage only if it must read a change then.
    let watcher = all[3];
    net.signal(watcher, Signal::STOP);
    net.answer("put locks/other 1");
    (2..4).for_each(|node| net.kill(node));
    net.signal(watcher, Signal::CONT);
    std::thread::sleep(std::time::Duration::from_secs(4));
    (2..4).for_each(|node| net.start(node, ""));
    ends_with(0, as_client(&net, "barrier both 2 --ttl 60s"));
    let [winner, mut standby, barrier, mut watch] = all.map(|place| net.take(place));
    end_of(barrier, PATIENCE).ok();
    assert!(changes.any(|line| line == "put locks/other 1"));
    signal(&winner, Signal::TERM);
    assert!(changes.any(|line| line.starts_with("del locks/job/")));
    watch.kill().unwrap();
    assert!(end_of(watch, PATIENCE).stderr.contains("still waiting"));
    end_of(winner, PATIENCE).ok();
    BufReader::new(standby.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    signal(&standby, Signal::TERM);
    end_of(standby, PATIENCE).ok();
}

#[test]
fn a_file_apart_from_the_data_needs_data_dir_and_a_typo_silences_no_log() {
    let mut net = Testnet::new(4, "");
    let (config, node) = (net.dir.path().join("apart.toml"), net.node(0));
    let command = || twostep(&format!("node --config {}", config.display()));
    fs::write(
        &config,
        "cluster = 'node-0/cluster.toml'\nidentity = 'node-0/identity'",
    )
    .unwrap();
    run(command()).refused("set data_dir");
    fs::write(
        &config,
        "\u{feff}data_dir = 'node-0'\r\nlog_filter = 'warning '\r\norder_bytes = '1GiB'",
    )
    .unwrap();
    let process = command().spawn().unwrap();
    let place = net.adopt(process);
    assert!(net.wait_status(0)["abstaining"].is_null());
    let process = net.take(place);
    signal(&process, Signal::TERM);
    assert!(
        end_of(process, PATIENCE)
            .stderr
            .contains("`warning` is not one of")
    );
    fs::remove_file(node.join("cluster.toml")).unwrap();
    std::os::unix::fs::symlink("gone", node.join("cluster.toml")).unwrap();
    let refusal = run(command());
    assert_eq!(
        refusal
            .refused("a link to gone")
            .stderr
            .matches("No such file")
            .count(),
        1
    );
}

#[test]
fn printed_commands_can_be_pasted() {
    let dir = tempfile::tempdir().unwrap();
    let mut testnet = twostep("testnet --dir");
    testnet.arg("ann's net").current_dir(dir.path());
    assert!(
        run(testnet)
            .ok()
            .stdout
            .contains(r"twostep status --dir 'ann'\''s net'")
    );
}
