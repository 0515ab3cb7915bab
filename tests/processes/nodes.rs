//! Clusters as their operators run them: `testnet`, `node`, `status`, `client`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::support::{PATIENCE, Testnet, edit, end_of, eventually, run, signal, twostep};

#[test]
fn clients_read_what_others_wrote_and_all_learners_have_it() {
    let testnet = Testnet::running(6, "--clients 2");
    let client = testnet.client(0);
    testnet.answer("put hello world");
    let read = testnet.call(&testnet.client(1), "get hello");
    assert_eq!(read.ok().stdout, "world\n");
    assert_eq!(testnet.answer("incr n 5"), "5\n");
    assert_eq!(testnet.answer("incr n -7"), "-2\n");
    testnet
        .call(&client, "incr hello")
        .refused("the value is not a decimal number");
    testnet.answer("del hello");
    testnet
        .call(&client, "get hello")
        .refused("the key has no value");
    let status = testnet.wait_learners_equal();
    assert!(status["digests"]["decree"].as_u64() >= Some(7), "{status}");
    testnet.wait_shown("--details", |shown| {
        let (words, first) = (&shown.stdout, "orders: yes, 6 of 6 acceptors, 5 needed\n");
        let named = words.starts_with(first) && words.contains("node 5 (acceptor): ready");
        named && shown.status.success()
    });
}

#[test]
fn a_restarted_node_without_a_journal_abstains_reports_it_and_rejoins() {
    let mut testnet = Testnet::running(6, "--durability memory");
    testnet.answer("put a 1");
    testnet.kill(3);
    testnet.answer("put b 2");
    // The folder knows that the node has run, although the flag says otherwise.
    testnet.start(3, "--first-start");
    testnet.wait_status(3);
    testnet.wait_log(3, "abstaining: lost disk");
    assert_eq!(testnet.answer("incr n"), "1\n");
    // It learns what was decided meanwhile, and what is decided now.
    testnet.wait_equal(3);
    // No client calls: the idle cluster heals by itself.
    testnet.wait_until(3, "takes part again", |status| {
        status["abstaining"].is_null() && status["abstains_until"].is_null()
    });
    testnet.wait_log(3, "takes part again after a lost disk");
    let votes = |status: &Value| status["counters"]["votes"].as_u64();
    let before = votes(&testnet.wait_status(3));
    assert_eq!(testnet.answer("incr n"), "2\n");
    testnet.wait_until(3, "votes", |status| votes(status) > before);
}

#[test]
fn a_signal_ends_a_node_cleanly() {
    let mut testnet = Testnet::new(6, "");
    for (by, name) in [(Signal::TERM, "SIGTERM"), (Signal::INT, "SIGINT")] {
        testnet.start(0, "--first-start");
        testnet.wait_status(0);
        let child = testnet.take(0);
        signal(&child, by);
        end_of(child, PATIENCE).ok();
        let log = testnet.log(0);
        assert!(log.contains(&format!("{name}: ending")), "{log}");
        assert!(!testnet.node(0).join("control.sock").exists());
    }
    let dir = testnet.node(0);
    let missing = run(twostep(&format!("status --dir {}", dir.display())));
    let named = missing.stdout.contains("no node runs from this directory");
    assert!(named, "{missing:?}");
}

#[test]
fn a_missing_peer_is_named_with_the_reason() {
    let mut testnet = Testnet::new(6, "");
    for node in 0..4 {
        testnet.start(node, "--first-start");
    }
    eventually("node 0 names node 5", || {
        let status = testnet.status(0)?;
        assert_eq!(status["ready"], false, "five acceptors are needed");
        let mut missing = status["missing"].as_array()?.iter();
        let why = missing.find(|one| one["node"] == 5)?["why"].as_str()?;
        (why.contains("not connected: cannot connect to 127.0.0.1:") && why.contains("refused"))
            .then_some(())
    });
    testnet.wait_log(0, "waiting for node 5");
    testnet.wait_shown("", |shown| {
        let first = "orders: NO, 4 of 6 acceptors, 5 needed; node 4: ";
        shown.stdout.starts_with(first) && !shown.status.success()
    });
    // An old reason would be read as the present one.
    testnet.start(5, "--first-start");
    testnet.wait_until(0, "reaches node 5", |status| {
        let mut peers = status["peers"].as_array().unwrap().iter();
        let peer = peers.find(|peer| peer["node"] == 5).unwrap();
        assert!(peer["up"] == false || peer["why"].is_null(), "{peer}");
        peer["up"] == true
    });
}

#[test]
fn a_node_that_cannot_start_says_why() {
    let mut testnet = Testnet::new(6, "--durability memory");
    testnet.start(0, "--first-start");
    testnet.wait_status(0);
    // The same folder twice.
    run(testnet.node_command(0, "")).refused("another process runs this node; stop it first");
    // A taken port.
    let taken = format!("127.0.0.1:{}", testnet.base_port);
    let ended = run(testnet.node_command(1, &format!("--first-start --listen {taken}")));
    ended.refused(&format!(
        "cannot listen on {taken}: the address is in use; stop the process that"
    ));
    assert_eq!(ended.status.code(), Some(98));
    let started = testnet.node(1).join("started").exists();
    assert!(!started, "a start that failed is no start");
    // A bad flag, which an unknown variable does not hide, and a bad variable.
    let mut command = testnet.node_command(1, "--in-flight 0");
    command.env("TWOSTEP_TO_MS", "100");
    run(command)
        .refused("WARNING: the environment has an unknown variable `TWOSTEP_TO_MS`; did you mean `TWOSTEP_T0_MS`?")
        .refused("in_flight = 0: expected 1 to 256");
    let mut command = testnet.node_command(1, "");
    command.env("TWOSTEP_T0_MS", "soon");
    run(command).refused("TWOSTEP_T0_MS: expected a whole number, found \"soon\"");
    // An unknown key names file, line and the nearest key.
    edit(&testnet.node(1).join("config.toml"), "t0_ms", "t0ms");
    let ended = run(testnet.node_command(1, ""));
    ended
        .refused("config.toml line ")
        .refused("unknown key `t0ms`; did you mean `t0_ms`?");
    // A changed cluster file.
    edit(
        &testnet.node(2).join("cluster.toml"),
        "window = 256",
        "window = 512",
    );
    run(testnet.node_command(2, "")).refused("something that all nodes share was changed");
    // Keys that others can read, and keys of somebody else.
    let identity = testnet.node(3).join("identity");
    fs::set_permissions(&identity, fs::Permissions::from_mode(0o644)).unwrap();
    run(testnet.node_command(3, "")).refused("run: chmod 600");
    fs::remove_file(&identity).unwrap();
    fs::copy(testnet.node(4).join("identity"), &identity).unwrap();
    run(testnet.node_command(3, "")).refused("is not the one of node 3");
    fs::write(&identity, "hello\n").unwrap();
    run(testnet.node_command(3, "")).refused("identity");
    fs::remove_file(&identity).unwrap();
    run(testnet.node_command(3, "")).refused("there is no such file; copy it from");
    // An address of another machine (RFC 5737).
    let foreign = "--listen 192.0.2.1:27100";
    run(testnet.node_command(4, foreign))
        .refused("or set the option `listen` (config.toml, or `node --listen`) to an address that");
    // No file at all.
    fs::remove_file(testnet.node(5).join("config.toml")).unwrap();
    run(testnet.node_command(5, "")).refused("config.toml: cannot read: No such file");
}

/// The folders of the other nodes are on this machine as well, but these run elsewhere.
#[test]
fn a_cluster_that_is_spread_over_machines_has_a_status() {
    let mut testnet = Testnet::running(6, "");
    let machine = tempfile::tempdir().unwrap();
    symlink(testnet.node(0), machine.path().join("node-0")).unwrap();
    (1..6).for_each(|node| fs::create_dir(machine.path().join(format!("node-{node}"))).unwrap());
    let status = || {
        run(twostep(&format!(
            "status --dir {}",
            machine.path().display()
        )))
    };
    let words = eventually("all six take part", || {
        let (shown, first) = (status(), "orders: yes, 6 of 6 acceptors, 5 needed\n");
        (shown.stdout.starts_with(first) && shown.status.success()).then_some(shown.stdout)
    });
    let elsewhere = format!(
        "node-5: it runs on another machine, at 127.0.0.1:{}",
        testnet.base_port + 5
    );
    assert!(words.contains(&elsewhere), "{words}");
    testnet.kill(5);
    testnet.wait_until(0, "misses node 5", |status| {
        status["missing"][0]["node"] == 5
    });
    assert!(!status().status.success(), "a node is missing");
}

#[test]
fn an_operator_lets_another_node_lead() {
    // The test counts regencies, so no time-out may add one.
    let mut testnet = Testnet::new(6, "");
    (0..6).for_each(|node| testnet.start(node, "--first-start --t0-ms 2000"));
    testnet.wait_ready();
    testnet.answer("put a 1");
    let dir = testnet.dir.path().display();
    let lead = |node: u16, folder: &str| run(twostep(&format!("lead {node} --dir {dir}{folder}")));
    assert_eq!(lead(2, "").ok().stdout, "node 2 leads, in regency 2\n");
    assert_eq!(lead(2, "").ok().stdout, "node 2 leads already\n");
    // Nobody calls, so the leader fills the order before it hands over what it got in this way.
    assert_eq!(
        lead(1, "/node-2").ok().stdout,
        "node 1 leads, in regency 5\n"
    );
    lead(5, "").refused("node 5 cannot lead; these nodes can: 0, 1, 2, 3");
    lead(0, "/node-3").refused("node 1 leads at 127.0.0.1:");
    assert_eq!(testnet.answer("get a"), "1\n");
    let status = testnet.wait_until(1, "knows how far the others are", |status| {
        status["quorum_ms"].is_number() && status["clients_ms"].is_number()
    });
    assert_eq!(status["leader"], 1);
    // One vote is not enough, and the second one needs no word of the leader.
    testnet.control([3], r#"{"request":"lead","node":0}"#);
    let forced = run(twostep(&format!("lead 0 --dir {dir}/node-2 --force")));
    assert_eq!(forced.ok().stdout, "node 0 leads, in regency 8\n");
    assert_eq!(testnet.answer("get a"), "1\n");
}

#[test]
fn a_node_that_is_cut_off_says_once_that_it_suspects_the_leader() {
    let testnet = Testnet::running(6, "--faults true");
    for peer in [0, 1, 2, 4, 5] {
        let cut = format!(r#"{{"request":"fault","peer":{peer},"cut":true}}"#);
        testnet.control([3], &cut);
    }
    // The leader is late, so the client tells all nodes of its call. Node 3 learns no answer.
    testnet.signal(0, Signal::STOP);
    let suspicions = || testnet.log(3).matches("suspects the leader").count();
    thread::scope(|scope| {
        let call = scope.spawn(|| testnet.answer("incr n"));
        eventually("node 3 suspects the leader", || {
            (suspicions() > 0).then_some(())
        });
        testnet.signal(0, Signal::CONT);
        assert_eq!(call.join().unwrap(), "1\n");
    });
    thread::sleep(Duration::from_secs(2));
    assert_eq!(suspicions(), 1, "T0 is 200 ms");
}

#[test]
fn a_hangup_reloads_what_it_can_and_says_so() {
    let mut testnet = Testnet::new(4, "--log-filter warn");
    testnet.start(0, "");
    testnet.wait_status(0);
    for (old, new, line) in [
        ("# in_flight = 16", "in_flight = 0", "the old options stay"),
        (
            "in_flight = 0",
            "in_flight = 4",
            "in_flight = 4 from now on",
        ),
        (
            "# lanes = 1",
            "lanes = 2",
            "SIGHUP: lanes = 2 needs a restart",
        ),
        ("= \"warn\"", "= \"info\"", "log_filter = info from now on"),
    ] {
        crate::support::edit(&testnet.node(0).join("config.toml"), old, new);
        testnet.signal(0, Signal::HUP);
        testnet.wait_log(0, line);
    }
    testnet.signal(0, Signal::TERM);
    end_of(testnet.take(0), PATIENCE).ok();
    assert!(testnet.log(0).contains("INFO"));
}
