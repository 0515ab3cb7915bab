//! Nodes with journals that are killed, one or all at once, on disks that lose what was not synced,
//! are full, or hang.

use std::fs;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::{PATIENCE, Testnet, client, control, end_of, eventually, positive, signal};

/// When a process ends, its disk loses what was not synced.
const LOSSY: &str = "--faults true --disk-faults lose-unsynced";

#[test]
fn a_killed_node_comes_back_as_what_it_was() {
    let mut testnet = Testnet::running(6, LOSSY);
    for _ in 0..5 {
        testnet.answer("incr n");
    }
    // The leader, then a learner, then one that only accepts.
    for node in [0, 3, 5] {
        testnet.kill(node);
        let begun = Instant::now();
        testnet.restart(node..node + 1);
        println!("node {node} was ready after {:?}", begun.elapsed());
        let status = testnet.wait_status(node);
        assert!(status["abstaining"].is_null(), "{status}");
        assert_eq!(status["durability"], "sync");
        testnet.answer("incr n");
    }
    assert_eq!(testnet.answer("get n"), "8\n");
    for node in [0, 3, 5] {
        testnet.wait_until(node, "votes again", |status| {
            status["counters"]["votes"].as_u64() > Some(0)
        });
    }
    testnet.wait_journal(0, "ok");
    let status = testnet.wait_status(0);
    for path in ["/journal/records", "/journal/bytes", "/stages/sync/count"] {
        positive(&status, path);
    }
}

/// Calls `incr` until the power fails at all nodes at once. Returns the highest answer.
fn power_cut(testnet: &mut Testnet) -> Option<u64> {
    thread::scope(|scope| {
        let folder = testnet.client(0);
        let (sender, answered) = mpsc::channel();
        scope.spawn(move || {
            loop {
                let ended = client(&folder, "2s", "incr n");
                if !ended.status.success() {
                    return;
                }
                let answer: u64 = ended.stdout.trim().parse().unwrap();
                sender.send(answer).unwrap();
            }
        });
        // Beside a busy disk, one command can take longer than the time below.
        let mut answers: Vec<u64> = answered.iter().take(2).collect();
        thread::sleep(Duration::from_millis(700));
        (0..6).for_each(|node| testnet.kill(node));
        answers.extend(answered);
        assert!(answers.is_sorted_by(|one, next| one < next), "{answers:?}");
        answers.last().copied()
    })
}

#[test]
#[ignore = "slow"]
fn acknowledged_calls_survive_a_power_cut_of_all_nodes() {
    for lanes in ["1", "2"] {
        let mut testnet = Testnet::running(6, &format!("{LOSSY} --lanes {lanes}"));
        let mut acknowledged = 0;
        for _ in 0..4 {
            acknowledged = power_cut(&mut testnet).unwrap_or(acknowledged);
            testnet.restart(0..6);
            let found: u64 = testnet.answer("get n").trim().parse().unwrap();
            // The last call of each round may or may not have been executed.
            let right = (acknowledged..=acknowledged + 1).contains(&found);
            assert!(right, "acknowledged {acknowledged}, found {found}");
            acknowledged = found;
        }
        assert!(acknowledged > 4, "something was done");
    }
}

/// Otherwise the test above could not fail.
#[test]
#[ignore = "in .ci/run"]
fn journals_that_do_not_sync_or_report_too_early_lose_acknowledged_calls() {
    for bugs in [
        r#""lose_unsynced":true,"ignored_syncs":true"#,
        r#""lose_unsynced":true,"told_early":true,"hung":true"#,
    ] {
        let mut testnet = Testnet::running(6, LOSSY);
        testnet.answer("incr n");
        testnet.control(0..6, &format!(r#"{{"request":"disk-fault",{bugs}}}"#));
        let acknowledged = power_cut(&mut testnet).expect("calls are acknowledged too early");
        assert!(acknowledged > 1, "{bugs}");
        testnet.restart(0..6);
        let found = testnet.call(&testnet.client(0), "get n");
        let found: u64 = found.stdout.trim().parse().unwrap_or(0);
        assert!(found < acknowledged, "{bugs}: {found} of {acknowledged}");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_full_disk_reports_it_and_comes_back() {
    let mut testnet = Testnet::running(6, "--faults true");
    testnet.answer("incr n");
    let full = r#"{"request":"disk-fault","full":true}"#;
    let sound = r#"{"request":"disk-fault"}"#;
    testnet.control([0], full);
    // The leader's disk: others go on without it.
    for _ in 0..3 {
        testnet.answer("incr n");
    }
    testnet.wait_journal(0, "full");
    testnet.control([0], sound);
    testnet.wait_equal(1);
    testnet.wait_journal(0, "ok");
    // A disk that hangs does not keep a node from ending.
    let hung = r#"{"request":"disk-fault","hung":true}"#;
    testnet.control([3], hung);
    testnet.answer("incr n");
    testnet.wait_journal(3, "failed");
    let child = testnet.take(3);
    signal(&child, Signal::TERM);
    end_of(child, PATIENCE).ok();
    testnet.restart(3..4);
    assert_eq!(testnet.answer("get n"), "5\n");
}

#[test]
fn memory_and_journal_do_not_mix() {
    let mut testnet = Testnet::running(6, "");
    testnet.answer("put a 1");
    // It has promised with its journal, so without it it knows nothing.
    testnet.kill(5);
    testnet.start(5, "--first-start --durability memory");
    let status = testnet.wait_status(5);
    assert_eq!(
        (&status["durability"], &status["abstaining"]),
        (&"memory".into(), &"lost disk".into())
    );
    assert!(status["journal"].is_null());
    let refused = control(&testnet, 5, r#"{"request":"disk-fault"}"#);
    assert!(refused.contains("takes no faults"), "{refused}");
    // Its journal lacks the promises that it made without it.
    testnet.kill(5);
    testnet.start(5, "");
    testnet.wait_until(5, "rejoins", |status| status["abstaining"].is_null());
    testnet.wait_log(5, "takes part again after a lost disk");
}

/// An old copy is a sound journal, but the node has voted since.
#[test]
fn a_node_with_an_old_copy_of_its_journal_has_lost_its_disk() {
    for (nodes, mode) in [(6, ""), (3, "--mode crash")] {
        let mut testnet = Testnet::running(nodes, mode);
        testnet.answer("put x old");
        testnet.kill(1);
        let journal = testnet.node(1).join("journal");
        let copied: Vec<_> = fs::read_dir(&journal)
            .unwrap()
            .map(|file| file.unwrap().path())
            .collect();
        let copied: Vec<_> = copied
            .into_iter()
            .map(|file| (fs::read(&file).unwrap(), file))
            .collect();
        testnet.restart(1..2);
        testnet.answer("put x new");
        testnet.wait_equal(1);
        testnet.kill(1);
        fs::remove_dir_all(&journal).unwrap();
        fs::create_dir(&journal).unwrap();
        for (bytes, file) in copied {
            fs::write(file, bytes).unwrap();
        }
        testnet.start(1, "");
        eventually("the node notices it and rejoins", || {
            let log = testnet.log(1);
            let noticed = log.split_once("The journal is an old copy")?.1;
            noticed
                .contains("takes part again after a lost disk")
                .then_some(())
        });
        assert_eq!(testnet.answer("get x"), "new\n");
    }
}
