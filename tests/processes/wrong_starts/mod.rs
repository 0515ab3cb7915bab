//! A start that cannot use a file says so, and destroys nothing: for each kind of file and each cause,
//! at one node and at all. `tests/interop/test_starts.py` has the files of ABCI applications.

mod causes;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use self::causes::{CAUSES, Cause, Saboteur, has_format};
use crate::members::change;
use crate::order::{Running, SMALL, fill};
use crate::support::{Testnet, eventually, run, twostep};

const RECORD: &str = "state-machine.toml";

/// Whether a node was still making this file when it ended, so that nothing depends on it.
fn is_unfinished(path: &Path) -> bool {
    let bytes_of = |ending| Some(path.with_extension(ending).metadata().ok()?.len());
    match path.extension().and_then(OsStr::to_str) {
        Some("new" | "part") => true,
        Some("notes" | "bodies") => bytes_of("notes").unwrap_or(0) == 0,
        Some("certificate" | "manifest") => bytes_of("chunks").is_none(),
        _ => path.ends_with("journal/next"),
    }
}

/// All finished files below a folder. A start adds a mark to a journal, so only the length counts there.
fn stored(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if is_unfinished(&path) {
            continue;
        }
        if path.is_dir() {
            files.extend(stored(&path));
        } else if folder.ends_with("journal") || name.ends_with(".bodies") {
            let length = path.metadata().unwrap().len();
            files.insert(path, length.to_le_bytes().into());
        } else if !["log", "lock", "control.sock"].contains(&name) {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

/// Runs `start`, after which each certified or kept file must be as it was.
fn assert_untouched<T>(folder: &Path, start: impl FnOnce() -> T) -> T {
    let before = stored(folder);
    let ended = start();
    let after = stored(folder);
    for (path, bytes) in before {
        // The node may save notes that it had not saved when it ended.
        let is_kept = |now: &Vec<u8>| now.starts_with(&bytes);
        assert!(after.get(&path).is_some_and(is_kept), "{}", path.display());
    }
    ended
}

/// The last file below `folder` whose path has `part`.
fn newest(folder: &Path, part: &str) -> PathBuf {
    if let Some(ending) = part.strip_prefix("snapshot.") {
        return newest(folder, ".chunks").with_extension(ending);
    }
    let has_part = |path: &PathBuf| {
        let path = path.strip_prefix(folder).unwrap().to_str().unwrap();
        path.contains(part)
    };
    let found = stored(folder).into_keys().filter(has_part);
    let in_last_epoch = |path: &PathBuf| path.starts_with(folder.join("epoch-1"));
    found
        .max_by_key(|path| (in_last_epoch(path), path.clone()))
        .unwrap_or_else(|| panic!("no {part} in {}", folder.display()))
}

/// A cluster in its second epoch, whose journals do not reach back to its first key.
fn filled(flags: &str) -> Testnet {
    let testnet = Testnet::running(4, &format!("{SMALL} {flags}"));
    testnet.answer("put first kept");
    change(&testnet, "set sessions_per_client_max=100");
    (0..20).for_each(|_| drop(testnet.answer("incr n")));
    for node in 0..4 {
        testnet.wait_until(node, "has a snapshot", |it| {
            it["snapshot"].as_u64() >= Some(32)
        });
    }
    testnet
}

fn assert_has_all(testnet: &Testnet) {
    assert_eq!(testnet.answer("get first"), "kept\n");
    assert_eq!(testnet.answer("get n"), "20\n");
    let order = testnet.answer("follow --json --from 1 --until 8");
    assert!(order.contains(&hex::encode("first")), "{order}");
    testnet.wait_learners_equal();
}

/// Lets `fail` start one node while the others serve, and then each node while all are down.
fn at_one_and_at_all(testnet: &mut Testnet, fail: impl Fn(&Testnet, usize)) {
    for down in [3..4, 0..4] {
        down.clone().for_each(|node| testnet.kill(node));
        down.clone().for_each(|node| fail(testnet, node));
        testnet.restart(down);
        assert_has_all(testnet);
    }
}

fn refuses_each(testnet: &mut Testnet, kinds: &[&str]) {
    let saboteur = Saboteur::new();
    for cause in CAUSES {
        at_one_and_at_all(testnet, |testnet, node| {
            let folder = testnet.node(node);
            for file in kinds.iter().map(|kind| newest(&folder, kind)) {
                if cause == Cause::NewerFormat && !has_format(&file) {
                    continue;
                }
                assert_untouched(&folder, || {
                    let ended = saboteur.refuses(testnet.node_command(node, ""), &file, cause);
                    ended.refused(file.with_extension("").to_str().unwrap());
                });
            }
        });
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_that_cannot_use_a_file_names_it_and_keeps_all() {
    let kinds = [
        "config.toml",
        "cluster.toml",
        "identity",
        RECORD,
        "birth",
        "journal/manifest",
        "journal/segment",
        "snapshot.certificate",
        "snapshot.manifest",
        "snapshot.chunks",
        ".notes",
    ];
    refuses_each(&mut filled(""), &kinds);
}

#[test]
#[ignore = "in .ci/run"]
fn a_refused_start_keeps_all_but_a_part_that_a_killed_node_has_only_begun() {
    let mut testnet = filled("");
    let saboteur = Saboteur::new();
    testnet.kill(3);
    let folder = testnet.node(3);
    let begun = folder.join(format!("order/{:020}", 1_000_000));
    for kind in [".notes", "journal/manifest"] {
        fs::write(begun.with_extension("notes"), "").unwrap();
        fs::write(begun.with_extension("bodies"), "").unwrap();
        let file = newest(&folder, kind);
        assert_untouched(&folder, || {
            saboteur.refuses(testnet.node_command(3, ""), &file, Cause::ReadError);
        });
    }
    for ending in ["notes", "bodies", "notes.damaged", "bodies.damaged"] {
        assert!(!begun.with_extension(ending).exists(), "{ending}");
    }
    testnet.restart(3..4);
    assert_has_all(&testnet);
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_that_cannot_use_its_database_names_it_and_keeps_it() {
    let mut testnet = filled("--state disk");
    refuses_each(&mut testnet, &["key-value.sums", "key-value.redb"]);
}

#[test]
#[ignore = "in .ci/run"]
fn a_wrong_program_keeps_all_also_in_directories_that_record_nothing() {
    for flags in ["", "--state disk"] {
        at_one_and_at_all(&mut filled(flags), |testnet, node| {
            let (folder, wrong) = (testnet.node(node), "--state memory --state-machine null");
            let start = || assert_untouched(&folder, || run(testnet.node_command(node, wrong)));
            start().refused("state-machine.toml: the cluster runs the key-value store");
            fs::remove_file(folder.join(RECORD)).unwrap();
            let by_cluster = "the cluster runs the key-value store";
            let by_snapshot = ".chunks: this snapshot is intact, but this program cannot read it";
            if testnet.status(0).is_none() {
                start().refused(by_snapshot);
            } else {
                // A start waits only briefly for the other nodes, and then relies on its snapshot.
                eventually("the cluster answers a start in time", || {
                    let ended = start();
                    let is_told = ended.stderr.contains(by_cluster);
                    ended.refused(if is_told { by_cluster } else { by_snapshot });
                    is_told.then_some(())
                });
            }
            assert!(!folder.join(RECORD).exists());
        });
    }
}

/// Leaves the folders as release 0.2.0 would.
fn forget(testnet: &mut Testnet) {
    for node in 0..4 {
        testnet.kill(node);
        fs::remove_file(testnet.node(node).join(RECORD)).unwrap();
    }
}

fn start_by_mistake(testnet: &mut Testnet) {
    // A client does not wait for the request that closes its session. The wrong program would execute it.
    for node in 0..4 {
        testnet.wait_until(node, "has ordered all that it got", |it| {
            let has_learned = it["proposed"].as_u64() <= it["learned"].as_u64();
            it["client_links"] == 0 && it["waiting"] == 0 && has_learned
        });
    }
    testnet.wait_learners_equal();
    forget(testnet);
    (0..4).for_each(|node| testnet.start(node, "--state-machine null"));
    testnet.wait_ready();
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
}

#[test]
fn a_wrong_program_with_equal_first_results_binds_nobody() {
    let mut testnet = Testnet::running(4, "--window 32 --checkpoint-every 16");
    let input = testnet.dir.path().join("input");
    fs::write(&input, "tea").unwrap();
    // The results of a batch lack the answers of the state machine.
    for _ in 0..10 {
        let client = testnet.client(0);
        let mut append = twostep(&format!("client append --cluster {}", client.display()));
        append.stdin(fs::File::open(&input).unwrap());
        run(append).ok();
    }
    (0..4).for_each(|node| drop(testnet.wait_until(node, "checks", |it| it["low"] != 0)));
    start_by_mistake(&mut testnet);
    assert_eq!(testnet.answer("incr n"), "1\n");
}

#[test]
fn a_wrong_program_on_an_old_directory_without_snapshots_binds_nobody() {
    let mut testnet = Testnet::running(4, "--window 32 --checkpoint-every 16");
    testnet.answer("put first kept");
    start_by_mistake(&mut testnet);
    assert_eq!(testnet.answer("get first"), "kept\n");

    (0..10).for_each(|_| drop(testnet.answer("incr n")));
    (0..4).for_each(|node| drop(testnet.wait_until(node, "checks", |it| it["low"] != 0)));
    forget(&mut testnet);
    run(testnet.node_command(0, "--state-machine null")).refused("gives other results");
    testnet.restart(0..4);
    assert_eq!(testnet.answer("get n"), "10\n");
}

#[test]
fn files_of_another_cluster_and_a_lost_birth_end_the_start() {
    let (mut testnet, mut other) = (filled(""), filled(""));
    testnet.kill(3);
    other.kill(3);
    let (own, aside) = (testnet.node(3), testnet.dir.path().join("aside"));
    for (part, words) in [
        ("order", "the order of another cluster"),
        (
            "epoch-1/snapshots",
            "belongs to another cluster, epoch or release",
        ),
    ] {
        fs::rename(own.join(part), &aside).unwrap();
        fs::rename(other.node(3).join(part), own.join(part)).unwrap();
        assert_untouched(&own, || {
            run(testnet.node_command(3, "")).refused(words);
        });
        fs::remove_dir_all(own.join(part)).unwrap();
        fs::rename(&aside, own.join(part)).unwrap();
    }
    fs::rename(own.join("epoch-1/birth"), &aside).unwrap();
    assert_untouched(&own, || {
        run(testnet.node_command(3, "")).refused("epoch");
    });
    fs::rename(&aside, own.join("epoch-1/birth")).unwrap();
    testnet.restart(3..4);
    assert_has_all(&testnet);
}

#[test]
fn damaged_snapshots_stay_until_the_node_has_an_intact_one() {
    let mut testnet = Testnet::running(4, SMALL);
    fill(&testnet);
    (0..4).for_each(|node| testnet.kill(node));
    let folder = testnet.node(3);
    let ending = |end: &str| {
        let files = folder.join("snapshots").read_dir().unwrap();
        let files = files.map(|file| file.unwrap().path());
        Vec::from_iter(files.filter(|file| file.extension().unwrap() == end))
    };
    let sealed = ending("chunks");
    for file in &sealed {
        let mut bytes = fs::read(file).unwrap();
        bytes[20] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    testnet.start(3, "");
    assert_eq!(testnet.wait_status(3)["lacks_state"], true);
    assert_eq!(ending("damaged").len(), 3 * sealed.len());
    testnet.restart(0..3);
    testnet.wait_equal(3);
    eventually("they go", || ending("damaged").is_empty().then_some(()));
}

#[test]
#[ignore = "in .ci/run"]
fn a_mirror_and_a_restore_that_cannot_use_a_file_name_it_and_keep_all() {
    let (testnet, saboteur) = (filled(""), Saboteur::new());
    let mut mirror = Running::start(&testnet);
    mirror.wait_equal(&testnet, 1);
    mirror.end(Signal::TERM).ok();
    let (root, dir) = (testnet.dir.path(), testnet.dir.path().display());
    run(twostep(&format!("backup {dir}/saved --dir {dir}/node-1"))).ok();
    let mirror = format!("mirror --cluster {dir}/client-0 --dir {dir}/mirror");
    let restore = format!("restore {dir}/saved --dir {dir}/never");
    for (command, folder, kinds) in [
        (&mirror, "mirror", &["snapshot", RECORD][..]),
        (
            &restore,
            "saved",
            &[
                "cluster.toml",
                RECORD,
                "birth",
                "snapshot.certificate",
                "snapshot.manifest",
                "snapshot.chunks",
            ],
        ),
    ] {
        let folder = root.join(folder);
        for (file, cause) in kinds
            .iter()
            .flat_map(|kind| CAUSES.map(|cause| (newest(&folder, kind), cause)))
        {
            if cause != Cause::NewerFormat || has_format(&file) {
                assert_untouched(&folder, || {
                    let ended = saboteur.refuses(twostep(command), &file, cause);
                    ended.refused(file.to_str().unwrap());
                });
            }
        }
    }
    run(twostep(&format!("{restore} --state-machine null")))
        .refused("a backup of the key-value store");
    assert!(!root.join("never").exists());
    run(twostep(&restore)).ok();
    Running::start(&testnet).wait_equal(&testnet, 1);
}
