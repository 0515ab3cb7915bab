//! Nodes repair and scrub their files, count the copies of the order, and let it expire.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::clients::administer;
use crate::members::change;
use crate::order::{SMALL, executed, fill, follow, lines};
use crate::support::{Ended, PATIENCE, Testnet, end_of, eventually, run, twostep};

pub fn figure(status: &Value, name: &str) -> Option<u64> {
    status["counters"][format!("storage.{name}")].as_u64()
}

fn status(testnet: &Testnet) -> Ended {
    run(twostep(&format!(
        "status --dir {}",
        testnet.node(0).display()
    )))
}

pub fn wait_copies(testnet: &Testnet, node: usize, copies: u64) {
    testnet.wait_until(node, "has counted the copies", |status| {
        figure(status, "copies") == Some(copies)
    });
}

/// The files of a folder whose names contain this, ascending.
pub fn files(folder: &Path, part: &str) -> Vec<PathBuf> {
    let paths = folder.read_dir().unwrap().map(|file| file.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.file_name().unwrap().to_str().unwrap().contains(part))
        .collect();
    paths.sort();
    paths
}

pub fn flip(file: &Path, offset: u64) {
    let (file, mut byte) = (
        fs::File::options()
            .read(true)
            .write(true)
            .open(file)
            .unwrap(),
        [0],
    );
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

/// With the automatic period, the scrub of a filled cluster would rest for more than a minute.
fn scrubbed_often(flags: &str) -> Testnet {
    let mut testnet = Testnet::new(4, &format!("{SMALL} {flags}"));
    (0..4).for_each(|node| testnet.start(node, "--scrub-period-s 5"));
    testnet.wait_ready();
    testnet
}

/// A cluster in which only node 3 has the first decrees, and is down. Returns how to ask for them, and the answer.
pub fn with_one_copy() -> (Testnet, String, Vec<Value>) {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    fill(&testnet);
    let range = format!("--from 1 --until {}", executed(&testnet, 3));
    let order = lines(&follow(&testnet, &range));
    (0..4).for_each(|node| testnet.kill(node));
    for node in 0..3 {
        fs::remove_dir_all(testnet.node(node).join("order")).unwrap();
        testnet.start(node, "");
    }
    wait_copies(&testnet, 0, 0);
    (testnet, range, order)
}

#[test]
#[ignore = "in .ci/run"]
fn the_last_copy_may_not_leave_and_refills_all_nodes() {
    let (mut testnet, range, order) = with_one_copy();
    let (new, member) = testnet.newcomer();
    let replace = format!("replace 3 {member}");
    administer(&testnet, 0, &format!("{replace} --yes --timeout 2s")).refused("have only 0 copies");
    let shown = status(&testnet);
    assert!(
        !shown.status.success()
            && shown
                .stdout
                .contains("copies of the order: at least 0 of 4"),
        "{}",
        shown.stdout
    );

    testnet.start(3, "");
    change(&testnet, &replace);
    wait_copies(&testnet, new, 4);
    assert!(figure(&testnet.wait_status(new), "repaired") > Some(16));
    testnet.kill(0);
    assert!(lines(&follow(&testnet, &range)) == order);
}

#[test]
#[ignore = "in .ci/run"]
fn a_forced_change_loses_the_last_copy_and_status_says_so() {
    let (mut testnet, range, _) = with_one_copy();
    let (new, member) = testnet.newcomer();
    change(&testnet, &format!("replace 3 {member} --force"));
    for node in [0, 1, 2, new] {
        testnet.wait_until(node, "knows the loss", |status| {
            figure(status, "lost") > Some(0)
        });
    }
    let shown = status(&testnet);
    assert!(shown.stdout.contains("DECREES LOST"), "{}", shown.stdout);
    follow(&testnet, &range).refused("do not keep decree 1");
}

#[test]
#[ignore = "in .ci/run"]
fn a_quiet_cluster_repairs_each_kind_of_file_and_then_survives_a_power_cut() {
    let mut testnet = scrubbed_often("--order-bytes 0");
    change(&testnet, "set sessions_per_client_max=100");
    fill(&testnet);
    let range = format!("--from 1 --until {}", executed(&testnet, 1));
    let order = lines(&follow(&testnet, &range));
    let damage = [
        (1, "order", ".notes", 200),
        (2, "epoch-1/snapshots", ".chunks", 200),
        (2, "epoch-1", "birth", 50),
        (0, "epoch-1/journal", "manifest", 8),
    ];
    for (node, folder, part, offset) in damage {
        let all = files(&testnet.node(node).join(folder), part);
        flip(
            &all[if folder == "order" { 0 } else { all.len() - 1 }],
            offset,
        );
    }
    // The entries of the segment that is being written begin with its preamble.
    let segments = files(&testnet.node(3).join("epoch-1/journal"), "0");
    for segment in &segments {
        flip(segment, 4096 + 40);
    }
    for (node, text) in [
        (1, "repaired the order"),
        (2, "the intact piece of another learner"),
        (2, "birth: the node has written it again"),
        (0, "manifest: the node has written it again"),
        (3, "no start needs its damaged records"),
    ] {
        testnet.wait_log(node, text);
    }
    testnet.wait_until(3, "has mended all", |status| {
        figure(status, "damaged_files") == Some(0)
    });
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    wait_copies(&testnet, 1, 4);
    testnet.kill(3);
    assert!(lines(&follow(&testnet, &range)) == order);
}

#[test]
fn a_database_waits_for_room_on_a_full_disk() {
    let testnet = Testnet::running(4, &format!("{SMALL} --faults true --state disk"));
    testnet.answer("put early 1");
    // It learns a window more, so it passes a snapshot.
    testnet.control(1..2, r#"{"request":"disk-fault","full":true}"#);
    (0..20).for_each(|_| drop(testnet.answer("incr n")));
    testnet.wait_log(1, "the state waits for room");
    testnet.control(1..2, r#"{"request":"disk-fault"}"#);
    testnet.wait_equal(1);
    wait_copies(&testnet, 1, 4);
}

#[test]
fn operations_expire_on_a_quiet_cluster() {
    let testnet = Testnet::running(4, "--order-age-s 3");
    testnet.answer("put secret 1");
    let range = format!("--from 1 --until {}", executed(&testnet, 1));
    eventually("it has expired", || {
        let ended = follow(&testnet, &range);
        ended.stderr.contains("do not keep decree 1").then_some(())
    });
    assert_eq!(testnet.answer("get secret"), "1\n");
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_that_is_not_a_learner_removes_its_ended_epochs() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --learners 3"));
    change(&testnet, "set sessions_per_client_max=100");
    fill(&testnet);
    eventually("all have removed the first journal", || {
        let is_gone = |node| !testnet.node(node).join("journal").exists();
        (0..4).all(is_gone).then_some(())
    });
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    testnet.answer("put later 1");
}

#[test]
#[ignore = "in .ci/run"]
fn the_scrub_of_a_database_needs_no_log_and_no_damage_stops_a_start() {
    let mut testnet = scrubbed_often("--state disk --log-filter off");
    fill(&testnet);
    testnet.wait_learners_equal();
    let damage = |node, testnet: &Testnet| {
        let path = testnet.node(node).join("state/key-value.redb");
        let blocks = path.metadata().unwrap().len() / 4096;
        (1..blocks).for_each(|block| flip(&path, 4096 * block + 100));
    };
    damage(1, &testnet);
    assert!(!end_of(testnet.take(1), PATIENCE).status.success());
    testnet.kill(2);
    damage(2, &testnet);
    testnet.restart(1..3);
    testnet.wait_learners_equal();
}
