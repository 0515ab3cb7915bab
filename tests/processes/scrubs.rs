//! The options of the scrub, the bytes that it trusts, and the way back of a node that has diverged.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::clients::administer;
use crate::lasting::{figure, files, flip};
use crate::members::change;
use crate::support::{PATIENCE, Testnet, edit, end_of, eventually, run, twostep};

const FOR_EVER: &str = "--window 16 --checkpoint-every 8 --order-bytes 0";
/// Only the start makes a pass, so a repair must not need another one.
const RARELY: &str = "--scrub-period-s 1day";
/// A byte of the first signature in a birth.
const SIGNATURE_AT: u64 = 140;

#[test]
fn a_wrong_option_of_the_scrub_is_refused_with_its_source() {
    let testnet = Testnet::new(4, "");
    run(testnet.node_command(0, "--scrub-bytes-per-s 0"))
        .refused("--scrub-bytes-per-s: expected 64KiB to");
    let mut node = testnet.node_command(0, "");
    node.env("TWOSTEP_SCRUB_PERIOD_S", "500ms");
    run(node).refused("TWOSTEP_SCRUB_PERIOD_S: expected a multiple of 1s");
    edit(
        &testnet.node(0).join("config.toml"),
        "# scrub_period_s = 0",
        "scrub_period_s = -1",
    );
    run(testnet.node_command(0, "")).refused("scrub_period_s: expected a whole number");
}

#[test]
fn a_birth_with_a_corrupt_signature_never_becomes_the_reference() {
    let mut testnet = Testnet::running(4, FOR_EVER);
    change(&testnet, "set sessions_per_client_max=100");
    let [sound, birth] = [0, 1].map(|node| testnet.node(node).join("epoch-1/birth"));
    eventually("both have the birth", || {
        (sound.exists() && birth.exists()).then_some(())
    });
    testnet.kill(1);
    flip(&birth, SIGNATURE_AT);
    run(testnet.node_command(1, ""))
        .refused("birth: its certificate does not verify; copy the file from another node");
    fs::copy(sound, birth).unwrap();
    testnet.restart(1..2);
}

#[test]
#[ignore = "in .ci/run"]
fn a_manifest_that_is_cut_or_missing_is_written_again() {
    let mut testnet = Testnet::new(4, FOR_EVER);
    (0..4).for_each(|node| testnet.start(node, "--scrub-period-s 1"));
    testnet.wait_ready();
    testnet.answer("put a 1");
    fs::remove_file(testnet.node(1).join("journal/manifest")).unwrap();
    fs::write(testnet.node(2).join("journal/manifest"), []).unwrap();
    for node in 1..3 {
        testnet.wait_log(node, "manifest: the node has written it again");
        testnet.kill(node);
    }
    testnet.restart(1..3);
    assert_eq!(testnet.answer("get a"), "1\n");
    assert_eq!(figure(&testnet.wait_status(0), "damage_found"), Some(0));
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_that_ran_a_wrong_program_recovers_with_its_order() {
    for state in ["memory", "disk"] {
        let mut testnet = Testnet::running(4, &format!("{FOR_EVER} --state {state}"));
        testnet.answer("incr n");
        testnet.wait_equal(2);
        testnet.kill(2);
        let record = testnet.node(2).join("state-machine.toml");
        fs::write(&record, "state_machine = \"null\"").unwrap();
        testnet.start(2, "--state memory --state-machine null");
        testnet.wait_ready();
        diverge(&testnet);
        fs::remove_file(record).unwrap();
        recover(&mut testnet);
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_whose_database_has_a_wrong_value_recovers_with_its_order() {
    let mut testnet = Testnet::running(4, &format!("{FOR_EVER} --state disk"));
    testnet.answer("put n 1000000007");
    let sums = testnet.node(2).join("state/key-value.sums");
    let empty = fs::read(&sums).unwrap();
    administer(&testnet, 0, "snapshot").ok();
    eventually("a start from the falsified database", || {
        // A start rebuilds a database whose snapshot is not sealed.
        files(&testnet.node(2).join("snapshots"), ".chunks").first()?;
        (fs::read(&sums).ok()? != empty).then_some(())?;
        testnet.kill(2);
        falsify(&testnet.node(2).join("state"), b"1000000007");
        testnet.start(2, RARELY);
        testnet.wait_ready();
        testnet.log(2).contains("begins on disk").then_some(())
    });
    diverge(&testnet);
    recover(&mut testnet);
}

/// Changes a value together with its checksums, as bad memory would.
fn falsify(state: &Path, value: &[u8]) {
    let paths = ["key-value.redb", "key-value.sums"].map(|name| state.join(name));
    let [mut pages, mut sums] = paths.each_ref().map(|path| fs::read(path).unwrap());
    let (covered, check) = sums.split_last_chunk_mut().unwrap();
    let of_pages = covered[8 + 4096..].as_chunks_mut().0;
    for ((number, page), sum) in (0..).zip(pages.chunks_mut(4096)).zip(of_pages) {
        if let Some(at) = page.windows(value.len()).position(|it| it == value) {
            page[at] += 1;
            *sum = xxh3_64_with_seed(page, number).to_le_bytes();
        }
    }
    *check = xxh3_64_with_seed(covered, 0).to_le_bytes();
    fs::write(&paths[0], pages).unwrap();
    fs::write(&paths[1], sums).unwrap();
}

fn diverge(testnet: &Testnet) {
    eventually("node 2 says what to do", || {
        testnet.answer("incr n");
        testnet
            .log(2)
            .contains("restart the node, and run `twostep cluster snapshot`")
            .then_some(())
    });
}

/// Follows the advice of the log. Then a backup of the node must pass its check, with all decrees.
fn recover(testnet: &mut Testnet) {
    // Unlike a kill, this lets the node save all its wrong links.
    testnet.signal(2, Signal::TERM);
    end_of(testnet.take(2), PATIENCE);
    testnet.start(2, RARELY);
    administer(testnet, 0, "snapshot").ok();
    testnet.wait_ready();
    testnet.wait_equal(2);
    let decree = administer(testnet, 0, "snapshot").ok().stdout.clone();
    testnet.wait_log(2, "the node had diverged when it saved decrees");
    eventually("its backup is verified", || {
        (figure(&testnet.status(2)?, "lacking") == Some(0)).then_some(())?;
        let (to, node) = (tempfile::tempdir().unwrap(), testnet.node(2));
        let (to_path, node, decree) = (to.path().display(), node.display(), decree.trim());
        let ended = run(twostep(&format!(
            "backup {to_path}/saved --dir {node} --decree {decree}"
        )));
        ended.status.success().then_some(())
    });
    testnet.kill(2);
    testnet.restart(2..3);
    testnet.wait_equal(2);
    for node in [0, 1, 3] {
        assert_eq!(figure(&testnet.wait_status(node), "damage_found"), Some(0));
    }
}
