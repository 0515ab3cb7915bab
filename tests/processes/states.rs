//! Nodes that keep their state in a database, beside nodes that keep it in memory.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::clients::administer;
use crate::support::{PATIENCE, SMALL, Testnet, end_of, eventually, run};

/// A database with hardly any cache.
const DISK: &str = "--state disk --state-cache-bytes 1048576";

/// What nodes 0 to 3, the learners, are started with; the others execute nothing.
type Forms = [&'static str; 4];

fn start(testnet: &mut Testnet, forms: Forms) {
    for node in 0..6 {
        testnet.start(node, forms.get(node).copied().unwrap_or_default());
    }
    testnet.wait_ready();
    for (node, form) in forms.iter().enumerate() {
        let status = testnet.wait_status(node);
        let on_disk = form.contains("disk");
        let expected = if on_disk { "disk" } else { "memory" };
        assert_eq!(status["state"], expected, "node {node}");
    }
}

/// More than the changes that wait in memory and the cache hold together.
fn fill(testnet: &Testnet, letter: &str) {
    let value = letter.repeat(65_535);
    for key in 0..64 {
        testnet.answer(&format!("put key-{key} {value}"));
    }
    testnet.answer(&format!("put letter {letter}"));
}

fn load(testnet: &Testnet) {
    testnet.bench("--clients 2 --pipeline 4 --for 1s").ok();
}

#[test]
#[ignore = "slow"]
fn both_forms_agree_through_kills_snapshots_and_changes_of_form() {
    let mut testnet = Testnet::new(6, SMALL);
    let lanes = "--state disk --lanes 2";
    start(&mut testnet, [DISK, "", lanes, ""]);
    fill(&testnet, "a");
    testnet.wait_learners_equal();

    // One node of each form misses more than the logs hold. Each installs a snapshot, which the
    // other form may have made.
    for node in [2, 3] {
        testnet.kill(node);
        fill(&testnet, "b");
        load(&testnet);
        testnet.start(node, if node == 2 { lanes } else { "" });
        testnet.wait_learners_equal();
        let status = testnet.wait_status(node);
        let installed = status["counters"]["snapshots.installed"].as_u64();
        assert!(installed > Some(0), "{status}");
    }

    // All restart at once, and each learner changes its form.
    let before = testnet.wait_learners_equal();
    (0..6).for_each(|node| testnet.kill(node));
    start(&mut testnet, ["", DISK, "", lanes]);
    let after = testnet.wait_learners_equal();
    assert!(after["executed"].as_u64() >= before["executed"].as_u64());
    assert_eq!(testnet.answer("get letter"), "b\n");
    load(&testnet);
    testnet.wait_learners_equal();
}

#[test]
#[ignore = "slow"]
fn a_node_whose_database_is_damaged_ends_and_rebuilds_it() {
    let mut testnet = Testnet::new(6, SMALL);
    start(&mut testnet, ["", "", DISK, ""]);
    fill(&testnet, "a");
    testnet.wait_learners_equal();

    let path = testnet.node(2).join("state/key-value.redb");
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let mut bytes = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes.iter_mut().for_each(|byte| *byte ^= 1);
    file.write_all_at(&bytes, 0).unwrap();
    // Digests are made of all of it.
    let status = testnet.status(2);
    assert!(status.is_none_or(|status| status["digests"].is_null()));
    let ended = end_of(testnet.take(2), PATIENCE);
    assert!(!ended.status.success());
    let log = testnet.log(2);
    for part in [
        // The scrub, or a snapshot that is still being read, may find it first.
        "key-value.redb: cannot read ",
        " it: the 4096 bytes at byte",
        "are not those that were written; nothing is lost",
    ] {
        assert!(log.contains(part), "{log}");
    }
    assert!(!log.contains("panicked"), "{log}");

    // The others go on without it. Its next start makes the database anew.
    load(&testnet);
    testnet.start(2, DISK);
    testnet.wait_learners_equal();
    assert_eq!(testnet.answer("get letter"), "a\n");
}

#[test]
fn a_small_database_is_kept_at_a_snapshot() {
    let mut testnet = Testnet::running(4, &format!("--window 16 --checkpoint-every 8 {DISK}"));
    testnet.answer("put first kept");
    let sums = testnet.node(1).join("state/key-value.sums");
    let before = std::fs::read(&sums).unwrap();
    administer(&testnet, 0, "snapshot").ok();
    eventually("a start from the database", || {
        (std::fs::read(&sums).ok()? != before).then_some(())?;
        testnet.kill(1);
        testnet.restart(1..2);
        testnet.log(1).contains("begins on disk").then_some(())
    });
}

#[test]
fn only_the_key_value_store_has_a_form_on_disk() {
    let testnet = Testnet::new(6, "");
    run(testnet.node_command(0, "--state disk --state-machine null"))
        .refused("state = disk: only the key-value store can keep its state on disk");
    run(testnet.node_command(0, "--state tape")).refused("expected memory or disk, found \"tape\"");
}

/// About 20 MB in decrees of at most 64 KB.
fn overwrite(testnet: &Testnet) {
    let keys =
        "--keep-keys --keys 300 --op-bytes 30000 --clients 1 --pipeline 2 --rate 200 --for 2s";
    testnet.bench(keys).ok();
}

#[test]
#[ignore = "slow"]
fn a_node_starts_from_its_database_and_serves_the_decrees_that_it_did_not_read() {
    let segments = "--window 16 --checkpoint-every 8 --journal-segment-bytes 1048576";
    let mut testnet = Testnet::new(4, &format!("{segments} --log-bytes 1048576"));
    (0..4).for_each(|node| testnet.start(node, DISK));
    testnet.wait_ready();
    testnet.kill(3);
    let kept = |testnet: &Testnet, node| testnet.log(node).matches("begins on disk").count();
    // Each start must find a state. The load goes on until all nodes have kept one.
    eventually("a start from the database", || {
        overwrite(&testnet);
        testnet.answer("incr calls");
        (0..3).for_each(|node| testnet.kill(node));
        let before = [0, 1, 2].map(|node| kept(&testnet, node));
        (0..3).for_each(|node| testnet.start(node, DISK));
        testnet.wait_equal(1);
        testnet.wait_equal(2);
        (0..3)
            .all(|node| kept(&testnet, node) > before[node])
            .then_some(())
    });
    // Nobody has a snapshot, so node 3 gets all decrees from segments that the others skipped.
    testnet.start(3, "");
    let status = testnet.wait_equal(3);
    assert_eq!(status["counters"]["snapshots.installed"], 0, "{status}");

    // The database of another cluster is made anew.
    testnet.kill(1);
    let mut other = Testnet::new(4, segments);
    std::fs::rename(testnet.node(1).join("state"), other.node(1).join("state")).unwrap();
    (0..4).for_each(|node| other.start(node, DISK));
    other.wait_log(1, "does not fit the journal");
    other.wait_ready();
    other.wait_equal(1);
}

#[test]
#[ignore = "slow"]
fn a_database_stays_if_it_is_the_only_copy_of_the_state() {
    let small = "--window 16 --checkpoint-every 8 --journal-segment-bytes 1048576";
    let mut testnet = Testnet::new(4, &format!("{small} --snapshot-every 64 {DISK}"));
    testnet.restart(0..4);
    testnet.answer("put first kept");
    // With a quota, a node needs each snapshot that its database has passed.
    let quota = "--journal-quota-bytes 4GiB";
    let kept = |testnet: &Testnet, node| testnet.log(node).matches("begins on disk").count();
    let all_begin_on_disk = |testnet: &mut Testnet, change: fn(PathBuf)| {
        let before = [0, 1, 2, 3].map(|node| kept(testnet, node));
        (0..4).for_each(|node| testnet.kill(node));
        (0..4).for_each(|node| change(testnet.node(node).join("snapshots")));
        (0..4).for_each(|node| testnet.start(node, quota));
        testnet.wait_ready();
        (0..4).all(|node| kept(testnet, node) > before[node])
    };
    eventually("all nodes have kept a state", || {
        overwrite(&testnet);
        let asked = administer(&testnet, 0, "snapshot");
        let decree = asked.ok().stdout.trim().parse().unwrap();
        for node in 0..4 {
            testnet.wait_until(node, "has the last snapshot", |status| {
                status["snapshot"].as_u64() >= Some(decree)
            });
        }
        all_begin_on_disk(&mut testnet, drop).then_some(())
    });
    let remove = |folder| std::fs::remove_dir_all(folder).unwrap();
    assert!(all_begin_on_disk(&mut testnet, remove));
    assert_eq!(testnet.answer("get first"), "kept\n");
}
