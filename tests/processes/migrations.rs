//! `twostep migrate` on the folders of commit 687b014 (docs/migrating.md). `formats/README.md` says
//! what they hold.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::SystemTime;

use tempfile::TempDir;

use crate::formats::unpack;
use crate::support::{Ended, Testnet, base_port, run, twostep};

fn migrate(old: &TempDir, arguments: &str) -> (Ended, Testnet) {
    let new = TempDir::new().unwrap();
    let (from, dir, port) = (old.path().display(), new.path().display(), base_port(4));
    let command = format!("migrate --from {from} --dir {dir} --base-port {port} {arguments}");
    (run(twostep(&command)), Testnet::open(new, 4))
}

fn assert_has_all(new: &mut Testnet, counter: u32) {
    new.restart(0..4);
    assert_eq!(new.answer("get early"), "kept\n");
    assert_eq!(new.call(&new.client(1), "get late").ok().stdout, "kept\n");
    assert_eq!(new.answer("get big"), format!("{:050000}\n", counter - 1));
    new.call(&new.client(0), "get gone")
        .refused("the key has no value");
    // The last increment is in votes alone.
    assert_eq!(new.answer("incr counter"), format!("{}\n", counter + 1));
}

/// The names, times and bytes of all files.
fn listing(folder: &TempDir) -> BTreeMap<PathBuf, (SystemTime, Option<Vec<u8>>)> {
    let (mut all, mut paths) = (BTreeMap::new(), vec![folder.path().to_owned()]);
    while let Some(path) = paths.pop() {
        let below = path.read_dir().into_iter().flatten();
        paths.extend(below.map(|entry| entry.unwrap().path()));
        let time = path.metadata().unwrap().modified().unwrap();
        all.insert(path.clone(), (time, fs::read(path).ok()));
    }
    all
}

fn damage(old: &TempDir, file: &str, at: u64) {
    let file = File::options().write(true).open(old.path().join(file));
    file.unwrap().write_all_at(b"damage", at).unwrap();
}

#[test]
fn the_new_cluster_has_all_state_and_the_keys_of_the_clients() {
    let old = unpack("687b014", "fab");
    let before = listing(&old);
    let (ended, mut new) = migrate(&old, "--state disk");
    let told = "the snapshot of decree 160, and 11 operations from the journals";
    assert!(ended.ok().stdout.contains(told), "{ended:?}");
    assert_eq!(listing(&old), before);
    let keys = |folder: &TempDir| fs::read(folder.path().join("client-1/identity")).unwrap();
    assert_eq!(keys(&new.dir), keys(&old));
    assert_has_all(&mut new, 44);
    (0..4).for_each(|node| new.kill(node));
    new.restart(0..4);
    assert_eq!(new.answer("get counter"), "45\n");
}

#[test]
fn f_directories_may_be_missing_and_no_snapshot_is_needed() {
    let old = unpack("687b014", "crash");
    fs::remove_dir_all(old.path().join("node-0")).unwrap();
    let (ended, mut new) = migrate(&old, "");
    ended.ok();
    assert_has_all(&mut new, 4);
    fs::remove_dir_all(old.path().join("node-1")).unwrap();
    let (ended, new) = migrate(&old, "");
    ended.refused("too few directories to be sure");
    assert_eq!(new.dir.path().read_dir().unwrap().count(), 0);
}

#[test]
fn what_is_damaged_is_left_out_until_too_little_is_left() {
    let old = unpack("687b014", "fab");
    damage(
        &old,
        "node-0/snapshots/snapshot-00000000000000000160.chunks",
        20_000,
    );
    damage(&old, "node-1/journal/segment-0000000002", 100_000);
    let (ended, mut new) = migrate(&old, "");
    assert_eq!(
        ended.ok().stderr.matches("is left out").count(),
        2,
        "{ended:?}"
    );
    assert_has_all(&mut new, 44);
    damage(&old, "node-2/journal/segment-0000000002", 100_000);
    migrate(&old, "")
        .0
        .refused("4 of the 6 acceptors know it, and 5 are needed");
}

#[test]
fn it_writes_nothing_into_the_old_directory_and_reads_no_running_node() {
    let old = unpack("687b014", "crash");
    let from = old.path().display();
    run(twostep(&format!("migrate --from {from} --dir {from}/new"))).refused("lies within it");
    let lock = File::open(old.path().join("node-2/lock")).unwrap();
    lock.lock().unwrap();
    migrate(&old, "").0.refused("stop all nodes first");
}

#[test]
fn a_node_begins_with_no_other_state() {
    let (ended, new) = migrate(&unpack("687b014", "crash"), "");
    ended.ok();
    damage(&new.dir, "node-0/backup/migrated", 1000);
    run(new.node_command(0, "")).refused("not the file that the cluster began with");
}

#[test]
fn nodes_and_clients_on_old_directories_name_the_command() {
    let old = Testnet::open(unpack("687b014", "fab"), 6);
    let advice = "`twostep migrate --from OLD --dir NEW`";
    run(old.node_command(0, "")).refused(advice);
    run(twostep(&format!(
        "status --dir {}",
        old.dir.path().display()
    )))
    .refused(advice);
    old.call(&old.client(0), "get early").refused(advice);
}

#[test]
fn the_option_session_table_only_warns() {
    let mut testnet = Testnet::new(4, "");
    let config = testnet.node(0).join("config.toml");
    fs::write(
        &config,
        fs::read_to_string(&config).unwrap() + "session_table = false\n",
    )
    .unwrap();
    testnet.start(0, "--session-table false");
    testnet.wait_status(0);
    assert_eq!(
        testnet
            .log(0)
            .matches("session_table: it has no effect")
            .count(),
        1
    );
    assert!(testnet.log(0).contains("--session-table: it has no effect"));
    let mut command = twostep("testnet --dir");
    command
        .arg(testnet.dir.path().join("other"))
        .env("TWOSTEP_SESSION_TABLE", "true");
    assert!(
        run(command)
            .ok()
            .stderr
            .contains("TWOSTEP_SESSION_TABLE: it has no effect")
    );
}
