//! `dev` ends with a verdict, also when nodes or `dev` itself are killed, and leaves nothing
//! behind.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use serde_json::json;
use tempfile::TempDir;

use crate::members::{change, under_load};
use crate::order_http::{open, request};
use crate::support::{
    PATIENCE, Testnet, dev, end_of, eventually, in_folder, nothing_is_left, positive, processes_of,
    run, signal,
};

/// Starts `dev` and reads its output until it is ready, and the rest in the background so that it
/// never blocks.
fn running() -> (Child, TempDir) {
    let (mut command, folder) = in_folder("dev");
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut read = lines.by_ref().map_while(Result::ok);
    let ready = read.any(|line| line.starts_with("READY"));
    assert!(ready, "it ended before it was ready");
    thread::spawn(move || lines.count());
    (child, folder)
}

#[test]
fn a_run_ends_with_a_clean_verdict_in_json() {
    let (ended, verdict) = dev("--for 3s");
    let ready = ended.stdout.lines().any(|line| line.starts_with("READY"));
    assert!(ready, "{ended:?}");
    assert_eq!(verdict["mode"], "lean");
    assert_eq!((&verdict["f"], &verdict["nodes"]), (&1.into(), &4.into()));
    assert_eq!(verdict["learners_compared"], json!([0, 1, 2, 3]));
    for path in [
        "/ready_ms",
        "/operations",
        "/ops_per_s",
        "/longest_stall_ms",
        "/p50_us",
        "/p99_us",
        "/p999_us",
        "/cpu_us_per_op",
    ] {
        positive(&verdict, path);
    }
}

/// A line with a path stays whole, however long that is.
fn assert_fits(line: &str, folder: &TempDir) {
    let has_path = line.contains(folder.path().to_str().unwrap());
    assert!(has_path || line.trim_end().chars().count() <= 80, "{line}");
}

#[test]
fn the_printed_requests_append_and_follow_in_lines_that_fit() {
    let (mut command, folder) = in_folder("dev --rate 500");
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut lines = lines
        .map(Result::unwrap)
        .inspect(|line| assert_fits(line, &folder));
    let follow = lines.find(|line| line.starts_with("follow: ")).unwrap();
    let (url, client) = follow.split_once("/order | grep ").unwrap();
    let port: u16 = url
        .strip_prefix("follow: curl -sN 127.0.0.1:")
        .unwrap()
        .parse()
        .unwrap();
    assert_eq!(
        lines.next().unwrap(),
        format!("append: curl -d hello 127.0.0.1:{port}/order")
    );
    let (_, stream) = open(port, "GET /order", "", b"").unwrap();
    assert_eq!(request(port, "POST /order", "", b"hello").unwrap().0, 200);
    let found = stream
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains(client));
    assert!(found.unwrap().contains("aGVsbG8="));
    lines.find(|line| line.contains("ops/s")).unwrap();
    signal(&child, Signal::INT);
    assert!(Vec::from_iter(lines).contains(&"verdict: CLEAN".to_owned()));
    end_of(child, PATIENCE).ok();
    nothing_is_left(&folder);
}

#[test]
fn crash_mode_runs_the_same_way() {
    let (_, verdict) = dev("--mode crash --for 2s");
    assert_eq!(verdict["mode"], "crash");
    assert_eq!(verdict["nodes"], 3);
}

/// The load of the first epoch goes on. `simulated/pauses.rs` bounds its pause, and those of the
/// next two tests.
#[test]
#[ignore = "slow"]
fn the_nodes_may_change_under_load() {
    for (flags, nodes, f) in [
        (
            "--for 7s --kill-at 500ms=2 --reconfigure-at 1s=replace --reconfigure-at 2s=rekey",
            4,
            1,
        ),
        ("--for 5s --reconfigure-at 1s=add", 5, 1),
        ("--for 6s --reconfigure-at 1s=remove", 4, 1),
        (
            "--mode crash --for 5s --reconfigure-at 1s=crash-to-fab",
            6,
            1,
        ),
        ("--for 5s --reconfigure-at 1s=f2", 9, 2),
    ] {
        let (_, verdict) = dev(&format!("{flags} --rate 500"));
        assert_eq!(verdict["unknown"], 0, "{verdict}");
        assert_eq!(
            (&verdict["nodes"], &verdict["f"]),
            (&nodes.into(), &f.into())
        );
    }
}

/// Node 3 learns, node 5 only accepts.
#[test]
#[ignore = "slow"]
fn a_killed_node_is_not_noticed_by_clients() {
    for node in [3, 5] {
        let (_, verdict) = dev(&format!("--mode fab --for 4s --kill-at 1s={node}"));
        for name in ["unknown", "busy"] {
            assert_eq!(verdict[name], 0, "{name} in {verdict}");
        }
        assert_eq!(verdict["killed"], json!([node]));
        let left_out = verdict["learners_left_out"].as_array().unwrap();
        let left_out: Vec<_> = left_out.iter().map(|one| one["node"].clone()).collect();
        let expected = if node == 3 { json!([3]) } else { json!([]) };
        assert_eq!(json!(left_out), expected);
    }
}

/// Another leader takes over, and nothing is lost, reordered or executed twice.
#[test]
#[ignore = "slow"]
fn the_leader_may_be_killed_as_any_other() {
    for mode in ["fab", "lean", "crash"] {
        let flags = format!("--mode {mode} --for 5s --kill-leader-at 2s");
        let (ended, verdict) = dev(&flags);
        let killed = verdict["killed"].as_array().unwrap();
        assert_eq!(killed.len(), 1, "one leader: {verdict}");
        let number = |name: &str| verdict[name].as_u64().unwrap();
        assert!(number("regency_changes") >= 1, "{verdict}");
        assert!(number("regency") >= number("regency_changes"), "{verdict}");
        assert!(number("longest_stall_ms") > 0, "{verdict}");
        assert_eq!(number("unknown"), 0, "the next leader answers: {verdict}");
        let named = |line: &str| line.starts_with("regency ") && line.ends_with(" leads");
        assert!(ended.stdout.lines().any(named), "{ended:?}");
    }
}

#[test]
fn ctrl_c_ends_it_cleanly() {
    let (child, folder) = running();
    thread::sleep(Duration::from_millis(500));
    signal(&child, Signal::INT);
    end_of(child, PATIENCE).ok();
    nothing_is_left(&folder);
}

#[test]
fn ctrl_c_twice_ends_it_and_leaves_nothing_either() {
    let (child, folder) = running();
    signal(&child, Signal::INT);
    thread::sleep(Duration::from_millis(310));
    // It may have ended in order meanwhile.
    let _ = kill_process(Pid::from_child(&child), Signal::INT);
    let ended = end_of(child, PATIENCE);
    assert!(matches!(ended.status.code(), Some(0 | 130)), "{ended:?}");
    nothing_is_left(&folder);
}

/// Starts a command in a terminal of 80 columns. Returns that terminal and its `TMPDIR`, too.
pub fn in_terminal(arguments: &str) -> (Child, File, TempDir) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let keys = File::from(openpt(flags).unwrap());
    unlockpt(&keys).unwrap();
    let (ws_row, ws_col, ws_xpixel, ws_ypixel) = (24, 80, 0, 0);
    tcsetwinsize(
        &keys,
        Winsize {
            ws_row,
            ws_col,
            ws_xpixel,
            ws_ypixel,
        },
    )
    .unwrap();
    let (dev, folder) = in_folder(arguments);
    let terminal = || ioctl_tiocgptpeer(&keys, flags).unwrap();
    let child = Command::new("setsid")
        .arg("-c")
        .arg(dev.get_program())
        .args(dev.get_args())
        .env("TMPDIR", folder.path())
        .stdin(terminal())
        .stdout(terminal())
        .stderr(terminal())
        .spawn()
        .unwrap();
    (child, keys, folder)
}

/// Runs `dev`, and presses each key after the line before it. Returns the lines after the last key.
fn press(keys_after: &[(&str, &str)]) -> String {
    let (child, mut keys, folder) = in_terminal("dev --no-browser --rate 200 --for 90s");
    let mut lines = BufReader::new(keys.try_clone().unwrap()).lines();
    for (expected, key) in keys_after {
        let mut read = lines.by_ref().map_while(Result::ok);
        let shown = read.any(|line| {
            println!("{line}");
            assert_fits(&line, &folder);
            line.contains(expected)
        });
        assert!(shown, "it ended before \"{expected}\"");
        keys.write_all(key.as_bytes()).unwrap();
    }
    let rest = thread::spawn(move || lines.map_while(Result::ok).collect::<Vec<_>>().join("\n"));
    let ended = end_of(child, PATIENCE);
    let rest = rest.join().unwrap();
    assert!(ended.status.success(), "{rest}");
    nothing_is_left(&folder);
    rest
}

/// A killed leader uses up f, so no acceptor may lie.
#[test]
fn keys_say_what_they_did_in_lines_that_fit() {
    press(&[
        ("quit", ""),
        ("ops/s", "k"),
        ("is killed (SIGKILL)", "l"),
        ("at most f = 1 nodes may be faulty, and 0 is down", "q"),
    ]);
}

#[test]
#[ignore = "in .ci/run"]
fn a_tour_of_the_keys_ends_clean() {
    let rest = press(&[
        ("quit", ""),
        ("ops/s", "k"),
        ("regency 1", "e"),
        // Node 0 is down, so no other one may lie. Once it runs again, it may rejoin at any moment.
        ("at most f = 1 nodes may be faulty", "h"),
        ("runs again", ""),
        ("nodes 4/4", "p"),
        ("PARTITION", "h"),
        ("all links are up again", "r"),
        ("epoch 1 has begun", ""),
        ("ops/s", "e"),
        ("lies from now on", "a"),
        ("epoch 2 has begun", "a"),
        ("has no work for", "f"),
        ("epoch 3 has begun", "q"),
    ]);
    assert!(rest.contains("verdict: CLEAN"), "{rest}");
}

#[test]
fn a_liar_keeps_lying_in_the_next_epoch() {
    let mut testnet = Testnet::running(4, "--allow-misbehaviour");
    testnet.control([2], r#"{"request":"misbehave","strategy":"double-voter"}"#);
    under_load(&mut testnet, |testnet| {
        change(testnet, "set window=512");
        testnet.wait_log(2, "epoch 1 begins");
        let before = testnet.wait_status(2);
        let lies = |status: &serde_json::Value| status["misbehaviour"]["lies"].as_u64();
        assert_eq!(before["misbehaviour"]["strategy"], "double-voter");
        testnet.wait_until(2, "lies again", |status| lies(status) > lies(&before));
        testnet.control([2], r#"{"request":"misbehave","strategy":null}"#);
    });
}

#[test]
fn nodes_end_with_their_parent() {
    let (mut child, folder) = running();
    assert_eq!(processes_of(folder.path()).len(), 5, "with the gateway");
    child.kill().unwrap();
    child.wait().unwrap();
    eventually("the nodes end", || {
        processes_of(folder.path()).is_empty().then_some(())
    });
}

/// Flags, and a part of the error that each must give.
const REFUSED: &str = r#"
--for soon => expected a time such as 500ms, 1.5s or 1h30m, found "soon"
--kill-at 3 => expected TIME=NODE such as 3s=4, found "3"
--kill-at 3s=4 => there is no node 4, only 0 to 3
--kill-at 1s=1 --kill-at 1s=2 => at most f = 1 nodes may be faulty
--kill-at 1s=1 --kill-leader-at 2s => at most f = 1 nodes may be faulty
--kill-leader-at 0=1 => expected a time such as 500ms, 1.5s or 1h30m, found "0=1"
--kill-at 1s=1 --misbehave silent => at most f = 1 nodes may be faulty
--misbehave liar => there is no strategy `liar`; there are
--misbehave silent@9 => --misbehave: there is no node 9, only 0 to 3
--misbehave-at 2s => --misbehave <STRATEGY[@NODE]>
--mode crash --misbehave silent => --misbehave: mode crash tolerates nodes that stop, not nodes that lie
--rate fast => expected calls per second such as 20000, a share of the peak such as 10% (1% to 200%), half or closed, found "fast"
--f 0 => --f 0: expected 1 to 8
--t0-ms x => --t0-ms: expected a whole number, found "x"
--mod crash => a similar argument exists: '--mode'
"#;

#[test]
fn bad_flags_say_what_was_expected() {
    for case in REFUSED.trim().lines() {
        let (arguments, expected) = case.split_once(" => ").unwrap();
        let (command, folder) = in_folder(&format!("dev {arguments}"));
        run(command).refused(expected);
        nothing_is_left(&folder);
    }
}
