//! `chaos` passes sound clusters, finds broken ones, and leaves nothing behind. Also clocks that
//! jump in real nodes.

use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{
    Ended, Testnet, control, end_of, eventually, in_folder, nothing_is_left, processes_of, run,
    signal, twostep,
};

/// How long a small run may take. Each round may wait 45 s for a cluster that does not come back.
const LASTS_MAX: Duration = Duration::from_secs(180);

fn chaos(more: &str) -> Ended {
    let (mut command, folder) = in_folder(&format!("chaos --json {more}"));
    let ended = end_of(command.spawn().unwrap(), LASTS_MAX);
    nothing_is_left(&folder);
    ended
}

fn assert_sound(verdict: &Value) {
    let found = json!([verdict["problems"], verdict["history"]["told"]]);
    let (seed, faults) = (&verdict["seed"], &verdict["faults"]);
    assert_eq!(found, json!([[], []]), "seed {seed}, {faults}");
    for name in ["violations", "lost", "duplicates"] {
        assert_eq!(verdict[name], 0, "{name} in {verdict}");
    }
    assert_eq!(verdict["linearizable"], true, "{verdict}");
    assert_eq!(verdict["learners_agree"], true, "{verdict}");
    assert_eq!(verdict["order"]["guarantees_hold"], true, "{verdict}");
}

/// A run that must pass.
fn sound_run(more: &str) -> (Ended, Value) {
    let ended = chaos(more);
    let verdict = ended.ok().json();
    assert_sound(&verdict);
    (ended, verdict)
}

/// A run that must find something.
fn failed_run(more: &str) -> Value {
    let ended = chaos(more);
    assert!(!ended.status.success(), "{more:?}: {ended:?}");
    ended.json()
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_under_any_fault() {
    let (ended, verdict) = sound_run("--rounds 6 --seed 11");
    assert_eq!(verdict["seed"], 11);
    assert_eq!(verdict["rounds"], 6);
    for counted in ["operations", "longest_unavailability_ms"] {
        assert!(verdict[counted].as_u64() > Some(100), "{verdict}");
    }
    assert!(ended.stdout.starts_with("seed 11: repeat with --seed 11\n"));
}

#[test]
#[ignore = "slow"]
fn users_of_one_directory_get_right_answers_around_idle_spells() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users");
    let flags = "--only kill-one --rounds 2 --idle-every 1 --seed 1 --users-history";
    let (_, verdict) = sound_run(&format!("{flags} {}", file.display()));
    let users = &verdict["users"];
    for counted in ["gateway_calls", "commands", "locks", "with_ttl"] {
        assert!(users[counted].as_u64() > Some(0), "{counted}: {verdict}");
    }
    let order = &verdict["order"];
    for way in [
        "/order",
        "/order/batch",
        "/order/producers/NAME/append",
        "client append",
    ] {
        assert!(order["calls"][way].as_u64() > Some(0), "{way}: {order}");
    }
    for counted in ["appended", "repeats", "resumptions"] {
        assert!(order[counted].as_u64() > Some(0), "{counted}: {order}");
    }
    assert_eq!(users["idle_spells"], 2);
    assert_eq!(users["clocks_right"], true);
    let history = std::fs::read_to_string(file).unwrap();
    let head: Value = serde_json::from_str(history.lines().next().unwrap()).unwrap();
    assert_eq!(head["calls"], history.lines().count() - 1);
}

#[test]
#[ignore = "in .ci/run"]
fn all_nodes_lose_their_power_repeatedly() {
    let (_, verdict) = sound_run("--only kill-all --rounds 3 --disk-fault lose-unsynced");
    assert_eq!(verdict["kills"], 3 * 4);
    assert_eq!(verdict["faults"]["kill-all"]["times"], 3);
    let order = &verdict["order"];
    assert_eq!(order["overruns"], 0, "{order}");
    let consumed = &order["consumed"];
    for consumer in ["GET /order", "client follow", "final read"] {
        assert!(consumed[consumer].as_u64() > Some(0), "{order}");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_away_for_rounds_comes_back_far_behind() {
    let (_, verdict) = sound_run("--only away --rounds 5");
    // Only one node at a time is away.
    let kills = verdict["kills"].as_u64().unwrap();
    assert!((1..5).contains(&kills), "{verdict}");
}

#[test]
#[ignore = "slow"]
fn nodes_tolerate_old_copies_greedy_clients_and_bad_environments() {
    // This seed has no missing names.
    let kinds = "old-copy,greedy-client,lying-client,log,missing-name,few-files";
    let (_, verdict) = sound_run(&format!("--only {kinds} --rounds 8 --seed 3"));
    let faults = verdict["faults"].as_object().unwrap();
    assert_eq!(faults.len(), 5, "{verdict}");
}

/// With this seed node 2 sends false votes, loses its link to node 0, and restarts.
#[test]
#[ignore = "slow"]
fn a_former_liar_that_lacks_a_link_need_not_become_ready() {
    sound_run("--mode lean --only lie,missing-name,few-files --rounds 3 --seed 181");
}

/// Otherwise the tests above could not fail. With `told-early`, a cut loses a call only if commits
/// are faster than syncs. So `measure_speeds.py` has that run, and `durable.rs` shows the loss on
/// hung disks.
#[test]
#[ignore = "slow"]
fn nodes_that_break_their_promises_are_found() {
    let power_cuts = "--only kill-all --rounds 3 --seed 23197 --rate 200";
    let verdict = failed_run(&format!(
        "{power_cuts} --disk-fault lose-unsynced,ignored-syncs"
    ));
    assert!(verdict["lost"].as_u64() > Some(0), "{verdict}");
    assert_eq!(verdict["linearizable"], false, "{verdict}");
}

#[test]
fn an_interrupt_ends_it_and_leaves_nothing_behind() {
    let (mut command, folder) = in_folder("chaos --json");
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut lines = lines.map_while(Result::ok);
    assert!(lines.any(|line| line.contains("round 1: ")));
    signal(&child, Signal::INT);
    let verdict: Value = serde_json::from_str(&lines.last().unwrap()).unwrap();
    assert_sound(&verdict);
    end_of(child, LASTS_MAX).ok();
    nothing_is_left(&folder);
}

/// With this seed node 3 lies, so the comparison of the learners needs all others.
#[test]
#[ignore = "slow"]
fn an_interrupted_run_waits_for_a_learner_that_answers_late() {
    let (mut command, folder) = in_folder("chaos --json --only lie --seed 1");
    let mut child = command.spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut lines = lines.map_while(Result::ok);
    assert!(lines.any(|line| line.contains("round 1: lie  node 3")));
    let cluster = folder.path().read_dir().unwrap().next().unwrap().unwrap();
    let node = processes_of(&cluster.path().join("node-2"))[0];
    let node = Pid::from_raw(node.cast_signed()).unwrap();
    signal(&child, Signal::INT);
    // The users end after the first healing, which needs all nodes.
    let users = cluster.path().join("users-history");
    eventually("the users have ended", || {
        (users.metadata().ok()?.len() > 0).then_some(())
    });
    kill_process(node, Signal::STOP).unwrap();
    // Longer than two requests for its status take to time out.
    std::thread::sleep(Duration::from_secs(8));
    let _ = kill_process(node, Signal::CONT);
    assert_sound(&serde_json::from_str(&lines.last().unwrap()).unwrap());
    end_of(child, LASTS_MAX).ok();
    nothing_is_left(&folder);
}

/// With this seed node 3 is replaced. `chaos` stands still meanwhile, and then heals a node that has ended.
#[test]
#[ignore = "slow"]
fn a_replaced_node_may_end_just_before_the_healing() {
    let (mut command, folder) = in_folder("chaos --json --only reconfigure --rounds 1 --seed 1");
    let child = command.spawn().unwrap();
    let cluster = eventually("the admin has begun", || {
        let all = folder.path().read_dir().unwrap().flatten();
        all.map(|entry| entry.path())
            .find(|path| std::fs::read(path.join("admin-0/log")).is_ok_and(|log| !log.is_empty()))
    });
    signal(&child, Signal::STOP);
    let longest_round = Instant::now() + Duration::from_millis(2500);
    let socket = cluster.join("node-3/control.sock");
    let has_ended = || !socket.exists() && Instant::now() > longest_round;
    let waited =
        std::panic::catch_unwind(|| eventually("node 3 ends", || has_ended().then_some(())));
    signal(&child, Signal::CONT);
    assert_sound(&end_of(child, LASTS_MAX).ok().json());
    waited.unwrap();
    nothing_is_left(&folder);
}

#[test]
fn impossible_flags_are_refused() {
    let refused = |more: &str, expected: &str| {
        run(twostep(&format!("chaos {more}"))).refused(expected);
    };
    refused(
        "--only kill-all --durability memory",
        "nodes without journals cannot all tolerate it",
    );
    refused(
        "--disk-fault lose-unsynced --durability memory",
        "--disk-fault: nodes with --durability memory have no disks",
    );
    for lie in ["lie", "lying-client"] {
        let refusal = "mode crash tolerates nodes that stop, not nodes or clients that lie";
        refused(&format!("--only {lie} --mode crash"), refusal);
    }
    refused("--examples nowhere", "it has no producer.py");
    refused("--rate 1000000", "expected 1 to 50000 calls per second");
    refused("--disk-fault lose", "expected some of lose-unsynced");
}

#[test]
#[ignore = "slow"]
fn clocks_that_jump_stop_nothing() {
    let jump = |ms: i64| format!(r#"{{"request":"clock-offset","ms":{ms}}}"#);
    for lanes in ["1", "2"] {
        let testnet = Testnet::running(6, &format!("--faults true --lanes {lanes}"));
        let mut calls = 0;
        for (even, odd) in [(60_000, -60_000), (-3_600_000, 3_600_000), (0, 0)] {
            testnet.control([0, 2, 4], &jump(even));
            testnet.control([1, 3, 5], &jump(odd));
            for _ in 0..3 {
                testnet.answer("incr n");
                calls += 1;
            }
        }
        assert_eq!(testnet.answer("get n"), format!("{calls}\n"));
        testnet.wait_ready();
        // The loops are an hour ahead of the journal's thread now. By their clocks, each write has hung.
        testnet.control([5], r#"{"request":"disk-fault","slow_ms":600}"#);
        eventually("node 5 finds its disk slow, and not failed", || {
            testnet.answer("incr n");
            (testnet.status(5)?["journal"]["state"] == "slow").then_some(())
        });
        testnet.control([5], r#"{"request":"disk-fault"}"#);
        (0..6).for_each(|node| testnet.wait_journal(node, "ok"));
        let refused = control(&testnet, 0, &jump(86_400_001));
        let named = refused.contains("expected -86400000 to 86400000 ms");
        assert!(named, "{refused}");
    }
    let testnet = Testnet::running(6, "");
    let refused = control(&testnet, 0, &jump(1));
    assert!(refused.contains("takes no faults"), "{refused}");
}
