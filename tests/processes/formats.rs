//! The folders that releases wrote still open (docs/upgrading.md).
//!
//! `formats/README.md` says what each archive holds. No test writes an archive.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::thread;

use serde_json::Value;
use tempfile::TempDir;
use twostep_engine::configuration::PROTOCOL_VERSION;

use crate::clients::administer;
use crate::lasting::files;
use crate::order::follow;
use crate::producer_command::{append, numbers};
use crate::support::{PATIENCE, Testnet, base_port, run, twostep};

/// The output of `sha256sum`. If new code cannot read an archive, mend the code.
const ARCHIVES: &str = "\
6154be2f935d647b508b1767dc9c85a0a2bf798f0eec43ce377b852c9ce43063  0.1.0-all.tar.gz
d57a636ac5d88f69650f60b121c786250c0825301a22b05f5e05c25fcac6b60d  0.1.0.tar.gz
2ca73aaa05321600dbbf5a9024c45c6cc4be08935970e6525c96eaa8a9c34037  0.2.0.tar.gz
24ccdadce75a58ffc38ad34bd922e46f21b0b3a0eb22a6ce8089b4eb60148566  0.3.0.tar.gz
be67b7679570dafda39d0e4dedfec0c4ff7bc729c09a3aacf4616068c36705ed  0.4.0.tar.gz
70bf7b4cb80fbabd580ab085b2755f01de69ee740fa28c81eacb24c478c0e5fd  687b014.tar.gz
";
/// The fencing number of the lock in `0.1.0-all/first`.
const FENCE: u64 = 1_798_270_575_056_985;
/// Where the last page of entries begins in the journal of `0.4.0/log/node-0`.
const LAST_PAGE: u64 = 167_936;

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/processes/formats")
}

/// Unpacks what is within one folder of an archive.
pub fn unpack(archive: &str, folder: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["xzf", &format!("{archive}.tar.gz"), "--no-same-owner"]);
    tar.args(["--strip-components=1", "-C"]).arg(dir.path());
    tar.arg(folder).current_dir(archives());
    assert!(tar.status().unwrap().success());
    // Tests that share an archive must not share its operations ports.
    for folder in dir.path().read_dir().unwrap() {
        let file = folder.unwrap().path().join("config.toml");
        if let Ok(text) = fs::read_to_string(&file) {
            fs::write(file, text.replace("\nops = ", "\n# ops = ")).unwrap();
        }
    }
    dir
}

fn run_in(dir: &TempDir, arguments: &str) -> String {
    let mut command = twostep(arguments);
    command.current_dir(dir.path());
    run(command).ok().stdout.clone()
}

fn read(testnet: &Testnet, file: &str) -> String {
    fs::read_to_string(testnet.dir.path().join(file)).unwrap()
}

/// Gives the nodes of a first epoch free ports.
fn change_addresses(testnet: &Testnet) {
    let base = base_port(4);
    for folder in testnet.dir.path().read_dir().unwrap() {
        let file = folder.unwrap().path().join("cluster.toml");
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        let mut ports = base..;
        let change = |line: &str| match line.starts_with("address = ") {
            true => format!("address = \"127.0.0.1:{}\"\n", ports.next().unwrap()),
            false => format!("{line}\n"),
        };
        fs::write(file, text.lines().map(change).collect::<String>()).unwrap();
    }
}

/// A new cluster that runs from a backup.
pub fn restored(backup: &Path) -> Testnet {
    restored_from(&backup.display().to_string())
}

pub fn restored_from(backups: &str) -> Testnet {
    let mut testnet = Testnet::open(TempDir::new().unwrap(), 4);
    let port = base_port(4);
    let restore = format!("restore {backups} --dir . --base-port {port} --t0-ms 200");
    run_in(&testnet.dir, &restore);
    testnet.restart(0..4);
    testnet
}

/// Checks what the cluster had stored by the end of the step `name`.
fn assert_has_keys(testnet: &Testnet, name: &str) {
    for key in [name, &format!("{name}-for-a-century")] {
        assert_eq!(testnet.answer(&format!("get {key}")), "kept\n");
    }
    for key in ["for-a-moment", "expired"] {
        let read = testnet.call(&testnet.client(0), &format!("get {name}-{key}"));
        read.refused("the key has no value");
    }
}

#[test]
fn no_archive_has_changed() {
    let mut sums = Command::new("sh");
    sums.args(["-c", "sha256sum *.tar.gz"]).env("LC_ALL", "C");
    let sums = sums.current_dir(archives()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&sums.stdout), ARCHIVES);
}

/// Its second epoch has fixed addresses, which no other test uses.
#[test]
fn a_cluster_with_a_rekeyed_node_opens() {
    let mut testnet = Testnet::open(unpack("0.1.0", "."), 4);
    // Node 2 got new keys, so its later folder is that of node 3.
    for node in [0, 1, 3] {
        testnet.start(node, "");
    }
    testnet.wait_ready();
    for (key, value) in [("before", "1\n"), ("after", "2\n")] {
        assert_eq!(testnet.answer(&format!("get {key}")), value);
    }
    testnet.answer("put now 3");
    testnet.wait_equal(3);
}

#[test]
fn each_journal_replays_to_the_replies_and_the_state_of_the_release() {
    assert_journals_replay(&[
        ("0.1.0-all", "first"),
        ("0.1.0-all", "later"),
        ("0.2.0", "store"),
        ("0.3.0", "store"),
        ("0.3.0", "restored"),
    ]);
}

#[test]
#[ignore = "in .ci/run"]
fn each_journal_of_the_fourth_release_replays_to_its_replies_and_state() {
    let clusters = ["store", "restored", "log", "salvaged"];
    assert_journals_replay(&clusters.map(|cluster| ("0.4.0", cluster)));
}

/// A node alone orders nothing, so today's date changes neither leases nor open transactions.
fn assert_journals_replay(clusters: &[(&str, &str)]) {
    for &(archive, cluster) in clusters {
        let mut testnet = Testnet::open(unpack(archive, cluster), 2);
        for node in 0..2 {
            replay(&mut testnet, node, cluster);
            if (cluster, node) == ("store", 1) {
                testnet.wait_log(node, "the state begins on disk");
            }
            testnet.kill(node);
        }
    }
}

/// Starts a node alone, and compares its digests with those that the release showed.
fn replay(testnet: &mut Testnet, node: usize, cluster: &str) {
    let digests: Value = serde_json::from_str(&read(testnet, "digests.json")).unwrap();
    let digests = &digests[node];
    testnet.start(node, &format!("--listen 127.0.0.1:{}", base_port(1)));
    let is_through = |status: &Value| status["digests"]["decree"] == digests["decree"];
    let status = testnet.wait_until(node, "has replayed its journal", is_through);
    assert_eq!(status["digests"], *digests, "node {node} of {cluster}");
}

#[test]
fn a_cluster_of_the_release_serves_and_switches_to_the_newest_version() {
    let mut testnet = Testnet::open(unpack("0.1.0-all", "first"), 4);
    change_addresses(&testnet);
    testnet.restart(0..4);
    assert_has_keys(&testnet, "first");
    assert_eq!(testnet.answer("incr counter"), "22\n");
    let switch = format!("set version={PROTOCOL_VERSION} --yes --timeout 20s");
    administer(&testnet, 0, &switch).ok();
    assert_has_keys(&testnet, "first");
    assert_eq!(testnet.answer("incr counter"), "23\n");
    let lock = "lock other --cluster client-0 -- printenv FENCING_NUMBER";
    let fence: u64 = run_in(&testnet.dir, lock).trim().parse().unwrap();
    assert!(
        fence > FENCE,
        "the holder in the archive has a higher number"
    );
    testnet.wait_learners_equal();
}

#[test]
fn a_backup_of_the_release_gives_a_new_cluster_its_state() {
    let testnet = restored(unpack("0.1.0-all", "backup").path());
    assert_has_keys(&testnet, "first");
    assert_has_keys(&testnet, "later");
    assert_eq!(testnet.answer("incr counter"), "42\n");
}

#[test]
fn a_passive_log_of_the_release_continues() {
    let stores = unpack("0.1.0-all", "passive");
    let passive = |words| {
        run_in(
            &stores,
            &format!("passive --store a --store b --store c {words}"),
        )
    };
    assert_eq!(passive("tail"), "1 one\n2 two\n3 three\n");
    assert_eq!(passive("append four --after 3"), "4\n");
    let fence = passive("lock job -- printenv FENCING_NUMBER");
    assert!(fence.trim().parse::<u64>().unwrap() > 1, "{fence}");
}

#[test]
fn the_order_and_a_proof_of_the_second_release_read_as_they_did() {
    reads_as_it_did("0.2.0", "store");
}

#[test]
fn the_order_and_a_proof_of_the_third_release_read_as_they_did() {
    reads_as_it_did("0.3.0", "store");
}

#[test]
fn a_cluster_that_the_third_release_restored_reads_as_it_did() {
    reads_as_it_did("0.3.0", "restored");
}

#[test]
#[ignore = "in .ci/run"]
fn the_order_and_a_proof_of_the_fourth_release_read_as_they_did() {
    reads_as_it_did("0.4.0", "store");
}

#[test]
#[ignore = "in .ci/run"]
fn a_cluster_that_the_fourth_release_restored_reads_as_it_did() {
    reads_as_it_did("0.4.0", "restored");
}

fn reads_as_it_did(archive: &str, cluster: &str) {
    let mut testnet = Testnet::open(unpack(archive, cluster), 4);
    let file = |name| fs::read_to_string(testnet.dir.path().join(name)).unwrap();
    let (order, id, proved) = (file("order.jsonl"), file("id"), file("proof.txt"));
    let check = format!("check proof --id {id} --list");
    assert_eq!(run_in(&testnet.dir, &check), proved);

    change_addresses(&testnet);
    testnet.restart(0..4);
    let switch = format!("set version={PROTOCOL_VERSION} --yes --timeout 20s");
    administer(&testnet, 0, &switch).ok();
    assert_eq!(testnet.answer("incr counter"), "152\n");
    testnet.wait_learners_equal();
    assert_order_begins_with(&testnet, &order);
}

fn assert_order_begins_with(testnet: &Testnet, order: &str) {
    let mut follow = twostep("client follow --from oldest --json --cluster client-0");
    let mut follower = follow.current_dir(testnet.dir.path()).spawn().unwrap();
    let lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let count = order.lines().count();
    let (sender, read) = mpsc::channel::<Vec<_>>();
    thread::spawn(move || sender.send(lines.map_while(Result::ok).take(count).collect()));
    let read = read.recv_timeout(PATIENCE);
    follower.kill().unwrap();
    follower.wait().unwrap();
    assert!(read.unwrap() == Vec::from_iter(order.lines()));
}

#[test]
fn a_backup_of_the_second_release_gives_a_new_cluster_its_state() {
    let testnet = restored(&unpack("0.2.0", "store").path().join("backup"));
    assert_eq!(testnet.answer("get first-for-a-century"), "kept\n");
    assert_eq!(testnet.answer("incr counter"), "151\n");
}

#[test]
fn an_incremental_backup_of_the_third_release_gives_a_new_cluster_its_order() {
    assert_incremental_backup_restores("0.3.0");
}

#[test]
#[ignore = "in .ci/run"]
fn an_incremental_backup_of_the_fourth_release_gives_a_new_cluster_its_order() {
    assert_incremental_backup_restores("0.4.0");
}

fn assert_incremental_backup_restores(archive: &str) {
    let store = unpack(archive, "store");
    run_in(&store, "backup earlier-backup");
    let testnet = restored(&store.path().join("backup"));
    assert_eq!(testnet.answer("incr counter"), "151\n");
    let order = fs::read_to_string(store.path().join("backup.jsonl")).unwrap();
    assert_order_begins_with(&testnet, &order);
}

#[test]
fn the_order_that_the_third_release_repaired_is_whole() {
    assert_repaired_order_is_whole("0.3.0");
}

#[test]
fn the_order_that_the_fourth_release_repaired_is_whole() {
    assert_repaired_order_is_whole("0.4.0");
}

/// A backup reads each decree from the one node, and compares it with the certificate.
fn assert_repaired_order_is_whole(archive: &str) {
    let store = unpack(archive, "store");
    for target in ["whole", "incremental --previous earlier-backup"] {
        let mut backup = twostep(&format!("backup {target} --dir node-3"));
        backup.current_dir(store.path());
        let said = run(backup).ok().stderr.clone();
        assert!(said.contains("the order from decree 1 to"), "{said}");
        assert!(!said.contains("LACKS"), "{said}");
    }
}

/// Only the manifest covers `state-machine.toml`, and only it knows that there was a `tail`.
#[test]
fn a_manifest_of_the_fourth_release_reveals_a_changed_and_a_missing_file() {
    let survivors = unpack("0.4.0", "survivors");
    let check = |backup: &str| {
        let mut command = twostep(&format!("backup {backup}"));
        command.current_dir(survivors.path());
        run(command)
    };
    check("saved-1").ok();
    check("saved-2").ok();
    let record = survivors.path().join("saved-1/state-machine.toml");
    let text = fs::read_to_string(&record).unwrap();
    fs::write(record, text + "# A comment changes no setting.\n").unwrap();
    check("saved-1").refused("state-machine.toml");
    fs::remove_file(survivors.path().join("saved-2/tail")).unwrap();
    check("saved-2").refused("tail");
}

#[test]
fn the_parity_of_the_fourth_release_repairs_a_page_of_its_journal() {
    let mut testnet = Testnet::open(unpack("0.4.0", "log"), 1);
    let segments = files(&testnet.node(0).join("journal"), "segment");
    let segment = fs::File::options().write(true).open(&segments[0]).unwrap();
    segment.write_all_at(&[0xff; 4096], LAST_PAGE).unwrap();
    replay(&mut testnet, 0, "log");
    testnet.wait_log(0, &format!("the page at byte {LAST_PAGE} was corrupt"));
}

/// Starts a cluster of the archive of 0.4.0, and switches it to the newest version.
fn running(cluster: &str) -> Testnet {
    let mut testnet = Testnet::open(unpack("0.4.0", cluster), 4);
    change_addresses(&testnet);
    testnet.restart(0..4);
    let switch = format!("set version={PROTOCOL_VERSION} --yes --timeout 20s");
    administer(&testnet, 0, &switch).ok();
    testnet
}

/// Each consumer, without the lags, which grow.
fn consumers(listed: &str) -> Vec<[Value; 6]> {
    let fields = [
        "client",
        "name",
        "cursor",
        "digest",
        "is_overrun",
        "is_diverged",
    ];
    let parse = |line| serde_json::from_str::<Value>(line).unwrap();
    let consumers = listed.lines().map(parse);
    Vec::from_iter(consumers.map(|consumer| fields.map(|field| consumer[field].clone())))
}

fn assert_retention(testnet: &Testnet, setting: &str) {
    let shown = administer(testnet, 0, "show");
    assert!(shown.ok().stdout.contains(setting), "{shown:?}");
}

#[test]
#[ignore = "in .ci/run"]
fn the_retention_and_the_consumers_of_the_fourth_release_hold() {
    let testnet = running("log");
    assert_retention(&testnet, "retention = 40kB, consumer_hold = 33kB");
    let listed = run_in(&testnet.dir, "consumers --json --cluster admin-0");
    let stored = consumers(&read(&testnet, "consumers.jsonl"));
    assert_eq!(stored.len(), 5);
    assert_eq!(consumers(&listed), stored);

    // The order begins at the consumer `slow`, which holds more than the retention.
    assert_order_begins_with(&testnet, &read(&testnet, "order.jsonl"));
    let producer: Value = serde_json::from_str(&read(&testnet, "producer.json")).unwrap();
    let operation_after = |sequence: usize| {
        let answers = &producer["answers"];
        let cursor = answers[sequence]["cursor"].as_str().unwrap();
        let until = &answers[sequence + 1]["decree"];
        follow(&testnet, &format!("--from {cursor} --until {until}"))
    };
    assert_eq!(operation_after(17).ok().stdout.lines().count(), 1);
    operation_after(0).refused("To lose nothing");

    run_in(&testnet.dir, "cluster submit change --cluster admin-0");
    assert_retention(&testnet, "retention = forever, consumer_hold = 33kB");
}

/// Resumes the producer `till`, which must skip exactly `appended` lines, and compare the `last` one.
fn assert_producer_continues(testnet: &Testnet, client: &Path, appended: u32, last: &str) {
    let input = format!("{}{last}\nmore\n", numbers(1..appended));
    let resumed = append(client, "--producer till --resume --json", input);
    let range = resumed.ok().json();
    assert_eq!(range["count"], 1, "{resumed:?}");
    testnet.wait_learners_equal();
}

#[test]
#[ignore = "in .ci/run"]
fn a_cluster_that_the_fourth_release_salvaged_serves_its_order() {
    let testnet = running("salvaged");
    assert_order_begins_with(&testnet, &read(&testnet, "order.jsonl"));
    assert_retention(&testnet, "retention = 40kB, consumer_hold = 33kB");
    let client = testnet.dir.path().join("old-client");
    assert_producer_continues(&testnet, &client, 35, "salvaged");
}

/// No survivor has learned the last operation, so only the votes in the backups have it.
#[test]
#[ignore = "in .ci/run"]
fn the_survivors_of_the_fourth_release_give_a_new_cluster_their_votes() {
    let survivors = unpack("0.4.0", "survivors");
    let saved = ["saved-1", "saved-2"].map(|name| survivors.path().join(name));
    let testnet = restored_from(&format!("{} {}", saved[0].display(), saved[1].display()));
    let order = fs::read_to_string(survivors.path().join("order.jsonl")).unwrap();
    assert!(order.contains(&hex::encode("only voted for")));
    assert_order_begins_with(&testnet, &order);

    let client = survivors.path().join("client-0");
    let join = format!("join {} --cluster client-0/cluster.toml", client.display());
    run_in(&testnet.dir, &join);
    assert_producer_continues(&testnet, &client, 34, "only voted for");
}
