//! What our errors and pages advise is done here, and it works.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use twostep_crypto::__private::quoted;

use crate::support::{Ended, SMALL, Testnet, control, dev, edit, eventually, run, twostep};

fn status(testnet: &Testnet) -> Ended {
    run(twostep(&format!(
        "status --dir {}",
        testnet.dir.path().display()
    )))
}

pub fn copy_folder(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.arg("-a").args([from, to]);
    run(command).ok();
}

#[test]
fn a_node_with_a_damaged_or_foreign_journal_comes_back_as_its_error_says() {
    let mut testnet = Testnet::running(6, SMALL);
    testnet.answer("incr n");
    let journal = testnet.node(3).join("journal");
    let file = journal.join("segment-0000000001");

    // "Put back the journal of this node."
    testnet.kill(3);
    let sound = fs::read(&file).unwrap();
    fs::copy(testnet.node(4).join("journal/segment-0000000001"), &file).unwrap();
    run(testnet.node_command(3, ""))
        .refused("the journal of node 4 of cluster")
        .refused("Put back the journal of this node. If it is lost, move the directory");
    fs::write(&file, &sound).unwrap();
    testnet.restart(3..4);

    // "Move the directory away and start the node."
    testnet.kill(3);
    let mut damaged = fs::read(&file).unwrap();
    // A start would repair one page of the last write.
    damaged[4096 + 100] ^= 1;
    damaged[2 * 4096 + 132] ^= 2;
    fs::write(&file, &damaged).unwrap();
    let advice = format!("move the directory {} away and start", journal.display());
    run(testnet.node_command(3, ""))
        .refused("segment-0000000001: damaged at byte 41")
        .refused(&advice);
    fs::rename(&journal, testnet.dir.path().join("away")).unwrap();
    testnet.start(3, "");
    testnet.wait_until(3, "takes part again", |status| {
        status["abstaining"].is_null() && status["ready"] == true
    });
    testnet.wait_log(3, "no journal, so this node has lost its disk");
    assert_eq!(testnet.answer("incr n"), "2\n");
    testnet.wait_equal(3);
}

#[test]
fn a_node_with_other_files_than_its_cluster_comes_back_as_its_errors_say() {
    let mut testnet = Testnet::running(6, "--clients 2");
    let [config, cluster, identity] =
        ["config.toml", "cluster.toml", "identity"].map(|name| testnet.node(5).join(name));
    let backup = testnet.dir.path().join("backup");
    fs::copy(&identity, &backup).unwrap();
    run(testnet.node_command(5, "")).refused("another process runs this node; stop it first");
    testnet.kill(5);
    let other = testnet.node(4).join("cluster.toml");
    let copy_cluster = || assert!(fs::copy(&other, &cluster).unwrap() > 0);
    let start = || run(testnet.node_command(5, ""));

    let stopped = status(&testnet);
    assert!(stopped.stdout.contains("no node runs from this directory"));
    edit(&cluster, "window = 256", "window = 512");
    start().refused("copy the file of another node or client, or make a new cluster");
    copy_cluster();

    fs::set_permissions(&identity, Permissions::from_mode(0o644)).unwrap();
    start().refused(&format!("run: chmod 600 {}", quoted(&identity)));
    fs::set_permissions(&identity, Permissions::from_mode(0o600)).unwrap();
    fs::write(&identity, "hello\n").unwrap();
    start().refused("copy the file again from the directory that `twostep testnet` made, or from");
    fs::remove_file(&identity).unwrap();
    start().refused("copy it from the directory that `twostep testnet` made, or from its backup");
    fs::copy(&backup, &identity).unwrap();
    edit(&config, "node = 5", "node = 4");
    start().refused("use the identity that was made with this cluster, or correct `node`");
    edit(&config, "node = 4", "node = 5");
    testnet.restart(5..6);
}

/// The public keys in a cluster file: those of the clients, then those of the nodes.
fn public_keys(testnet: &Testnet) -> Vec<String> {
    let text = fs::read_to_string(testnet.node(0).join("cluster.toml")).unwrap();
    let quoted = text.split('"').filter(|part| part.len() == 128);
    quoted.map(str::to_owned).collect()
}

/// An operator who puts other keys into a node's folder is led back to the old ones.
#[test]
fn keys_are_replaced_as_the_errors_and_the_operating_guide_say() {
    let mut testnet = Testnet::running(6, "");
    let other = Testnet::new(6, "");
    let (ours, theirs) = (public_keys(&testnet), public_keys(&other));
    testnet.answer("incr n");

    testnet.kill(5);
    let [identity, cluster] = ["identity", "cluster.toml"].map(|name| testnet.node(5).join(name));
    let old = fs::read(&identity).unwrap();
    fs::copy(other.node(5).join("identity"), &identity).unwrap();
    let start = || run(testnet.node_command(5, ""));
    start().refused("use the identity that was made with this cluster");
    edit(&cluster, &ours[6], &theirs[6]);
    start().refused("copy the file of another node or client, or make a new cluster");
    fs::write(&identity, old).unwrap();
    fs::copy(testnet.node(4).join("cluster.toml"), &cluster).unwrap();
    testnet.restart(5..6);
    assert_eq!(testnet.answer("incr n"), "2\n");
}

/// The number that follows these words.
fn number_after(text: &str, words: &str) -> u64 {
    let rest = text.split_once(words).expect(text).1;
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next();
    digits.unwrap().parse().unwrap()
}

#[test]
fn a_node_with_wrong_flags_starts_with_those_that_its_errors_advise() {
    let mut testnet = Testnet::new(6, "");
    let port = testnet.base_port;
    let refused = |testnet: &Testnet, flags: &str, advice: &str| {
        let ended = run(testnet.node_command(0, flags));
        ended.refused(advice).stderr.clone()
    };
    let own = fs::read_to_string("/proc/self/status").unwrap();
    let core = number_after(&own, "Cpus_allowed_list:\t");
    for (wrong, advice, right) in [
        (
            "--log-filter what=ever",
            "write a level such as info, or twostep_net=debug,info",
            "--log-filter twostep_net=debug,info".to_owned(),
        ),
        (
            "--pin 1000",
            "choose a core that this process may use",
            format!("--pin {core}"),
        ),
        (
            "--listen 192.0.2.1:27100",
            "set the option `listen` (config.toml, or `node --listen`) to an address that the machine has, such as 0.0.0.0:27100",
            format!("--listen 0.0.0.0:{port}"),
        ),
    ] {
        refused(&testnet, wrong, advice);
        starts(&mut testnet, &right);
    }
    let smaller = "--window 64 --checkpoint-every 32";
    let fitting = "--journal-quota-bytes 100000000";
    for (wrong, cluster) in [("--pool-bytes 100000000", smaller), (fitting, fitting)] {
        let why = refused(&testnet, wrong, "raise it, or make a cluster");
        let least = number_after(&why, " is below ").to_string();
        starts(&mut testnet, &wrong.replace("100000000", &least));
        starts(&mut Testnet::new(6, cluster), wrong);
    }
}

#[test]
fn a_node_with_few_descriptors_says_which_limit_to_raise() {
    let mut testnet = Testnet::new(6, "");
    for limit in [160, 1024] {
        testnet.start_under(&format!("ulimit -n {limit}"), 0, "");
        testnet.wait_status(0);
        testnet.wait_log(0, "raise `ulimit -Hn`");
        testnet.kill(0);
        let log = testnet.log(0);
        assert_eq!(log.matches("raise `ulimit -Hn`").count(), 1, "{log}");
    }
}

#[test]
fn nodes_without_journals_start_for_the_first_time_as_their_log_says() {
    let mut testnet = Testnet::new(6, "--durability memory");
    (0..6).for_each(|node| testnet.start(node, ""));
    eventually("all count as nodes without disks", || {
        let line =
            "orders: NO, 0 of 6 acceptors, 5 needed; nodes 0, 1, 2, 3, 4, 5 lost their disks";
        status(&testnet).stdout.starts_with(line).then_some(())
    });
    let advice = "if this node has never run, start it with --first-start";
    testnet.wait_log(0, advice);
    (0..6).for_each(|node| testnet.kill(node));
    (0..6).for_each(|node| testnet.start(node, "--first-start"));
    testnet.wait_ready();
    assert_eq!(testnet.answer("incr n"), "1\n");
}

#[test]
#[ignore = "slow"]
fn dev_tolerates_as_many_faults_as_its_error_says() {
    let faults = "--for 3s --kill-at 1s=1 --kill-at 1s=2";
    run(twostep(&format!("dev {faults}"))).refused("at most f = 1 nodes may be faulty");
    dev(&format!("{faults} --f 2"));
}

fn starts(testnet: &mut Testnet, flags: &str) {
    testnet.start(0, flags);
    testnet.wait_status(0);
    testnet.kill(0);
}

#[test]
fn a_node_takes_faults_once_it_is_started_as_its_refusals_say() {
    let mut testnet = Testnet::new(6, "");
    let request = r#"{"request":"disk-fault"}"#;
    for (flags, answer) in [
        (
            "--durability memory",
            "takes no faults; start it with --faults true",
        ),
        (
            "--durability memory --faults true",
            "keeps nothing on disk; start it with --durability sync",
        ),
        ("--durability sync --faults true", "\"done\""),
    ] {
        testnet.start(0, flags);
        testnet.wait_status(0);
        let answered = control(&testnet, 0, request);
        assert!(answered.contains(answer), "{answered}");
        testnet.kill(0);
    }
}

/// "More than f lost disks" in docs/disks.md.
#[test]
#[ignore = "slow"]
fn a_cluster_on_old_copies_of_its_directories_is_named_and_continues_with_the_newest() {
    let mut testnet = Testnet::running(6, SMALL);
    let backups = testnet.dir.path().join("backups");
    fs::create_dir(&backups).unwrap();
    // The learners last: they know the votes of the others.
    for node in [4, 5, 0, 1, 2, 3] {
        testnet.kill(node);
        copy_folder(&testnet.node(node), &backups.join(node.to_string()));
        testnet.restart(node..node + 1);
        testnet.answer("incr n");
    }
    (0..6).for_each(|node| testnet.kill(node));
    for node in 0..6 {
        fs::rename(testnet.node(node), backups.join(format!("newest-{node}"))).unwrap();
        fs::rename(backups.join(node.to_string()), testnet.node(node)).unwrap();
        testnet.start(node, "");
    }
    eventually("status names the old copies", || {
        let status = status(&testnet);
        let first = status.stdout.lines().next()?;
        let named = first.starts_with("orders: NO, ")
            && first.contains(" run on old copies of their directories: more than f = 1, ")
            && first.ends_with("See \"More than f lost disks\" in docs/disks.md");
        (named && !status.status.success()).then_some(())
    });
    let old: Vec<usize> = (0..6)
        .filter(|node| testnet.wait_status(*node)["abstaining"] == "old journal")
        .collect();
    assert!(old.len() > 1, "{old:?}");
    testnet.wait_until(3, "names them", |status| {
        let missing = status["missing"].as_array().unwrap().iter();
        let mut named =
            missing.filter(|one| one["why"] == "abstaining: its journal is an old copy");
        old.iter().all(|node| named.any(|one| one["node"] == *node))
    });
    (0..6).for_each(|node| testnet.kill(node));
    for node in 0..6 {
        fs::rename(testnet.node(node), backups.join(node.to_string())).unwrap();
        fs::rename(backups.join(format!("newest-{node}")), testnet.node(node)).unwrap();
    }
    testnet.restart(0..6);
    assert_eq!(testnet.answer("incr n"), "7\n");
}

#[test]
fn the_doctor_finds_an_open_key_file_until_its_advice_is_followed() {
    let testnet = Testnet::running(4, "");
    let (node, path) = (testnet.node(0), testnet.node(0).join("identity"));
    let doctor = || run(twostep(&format!("doctor --dir {}", node.display())));
    fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
    let found = doctor();
    assert!(!found.status.success(), "{found:?}");
    assert!(
        found
            .stdout
            .contains(&format!("chmod 600 {}", quoted(&path))),
        "{found:?}"
    );
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    assert!(doctor().ok().stdout.contains("only its owner can read it"));
}
