//! Backups, and clusters that begin with one.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::lasting::{figure, files, flip};
use crate::members::change;
use crate::order::{SMALL, executed, fill, follow, lines};
use crate::support::{Ended, Testnet, base_port, edit, run, twostep};

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_backup_from_a_later_epoch_is_checked_and_gives_a_new_cluster_its_state() {
    let old = Testnet::running(4, "--window 32 --checkpoint-every 8");
    let in_old = |arguments: &str| {
        let mut command = twostep(arguments);
        command.current_dir(old.dir.path());
        run(command)
    };
    change(&old, "set window=64");
    (0..20).for_each(|_| drop(old.answer("incr n")));
    in_old("cluster snapshot --cluster client-0").refused("is not an admin");
    let decree = in_old("cluster snapshot --cluster admin-0")
        .ok()
        .stdout
        .clone();
    in_old(&format!("backup copy --dir node-1 --decree {decree}")).ok();
    in_old("backup copy --dir node-1").refused("exists already");
    in_old("backup late --dir node-1 --decree 99999 --wait 3s").refused("waiting up to 3 s");
    let copy = old.dir.path().join("copy");
    assert!(!copy.join("identity").exists());
    let files = copy
        .join("snapshots")
        .read_dir()
        .unwrap()
        .map(|file| file.unwrap().path());
    for file in files.chain([copy.join("epoch-1/birth")]) {
        flip_a_bit(&file);
        in_old("restore copy --dir never").refused("copy");
        flip_a_bit(&file);
    }
    assert!(!old.dir.path().join("never").exists());

    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    in_old(&format!(
        "restore copy --dir {dir} --base-port {port} --t0-ms 200"
    ))
    .ok();
    let (own, file) = (new.node(0).join("backup"), new.node(0).join("cluster.toml"));
    fs::remove_dir_all(&own).unwrap();
    run(new.node_command(0, "")).refused("expected the backup that this cluster began with");
    edit(&file, "backup =", "# backup =");
    run(new.node_command(0, "")).refused("something that all nodes share was changed");
    edit(&file, "# backup =", "backup =");
    fs::rename(&copy, own).unwrap();
    new.restart(0..4);
    let state = |cluster: &Testnet| {
        cluster.wait_learners_equal()["digests"]["application"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(state(&new), state(&old));
    assert_eq!(new.answer("incr n"), "21\n");
    (0..4).for_each(|node| new.kill(node));
    new.restart(0..4);
    assert_eq!(new.answer("incr n"), "22\n");
}

#[test]
#[ignore = "in .ci/run"]
fn consumers_continue_from_their_cursors_after_a_restore() {
    let old = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    let in_old = |arguments: &str| {
        let mut command = twostep(arguments);
        command.current_dir(old.dir.path());
        run(command)
    };
    let back_up = |arguments: &str| {
        fill(&old);
        let decree = in_old("cluster snapshot --cluster admin-0")
            .ok()
            .stdout
            .clone();
        in_old(&format!(
            "backup {arguments} --dir node-1 --decree {decree}"
        ))
        .ok();
    };
    back_up("first");
    back_up("second --previous first");
    let oldest =
        |backup: &str| files(&old.dir.path().join(backup).join("order"), ".bodies").remove(0);
    let inode = |backup| oldest(backup).metadata().unwrap().ino();
    assert_eq!(inode("first"), inode("second"));
    fs::remove_dir_all(old.dir.path().join("first")).unwrap();
    flip(&oldest("second"), 1000);
    in_old("backup second").refused("is damaged or missing");
    flip(&oldest("second"), 1000);
    old.answer("put lost 1");
    let mut order = lines(&follow(
        &old,
        &format!("--from 1 --until {}", executed(&old, 1)),
    ));
    let lost = order.pop().unwrap();

    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    in_old(&format!(
        "restore second --dir {dir} --base-port {port} --t0-ms 200"
    ))
    .ok();
    new.restart(0..4);
    (0..3).for_each(|_| drop(new.answer("put new 1")));
    let after = |one: &Value| {
        let (cursor, end) = (one["cursor"].as_str().unwrap(), executed(&new, 1));
        follow(&new, &format!("--from {cursor} --until {end}"))
    };
    let rest = lines(&after(&order[9]));
    assert!(rest.len() == 113 && rest[..110] == order[10..]);
    after(&lost).refused("beyond the backup");
}

#[test]
fn a_client_keeps_the_keys_of_its_appends_through_a_restore() {
    let old = Testnet::running(4, "--window 32 --checkpoint-every 8");
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (from, to) = (
        old.dir.path().display(),
        new.dir.path().display().to_string(),
    );
    let says = |arguments: &str| run(twostep(arguments)).ok().stdout.trim().to_owned();
    let payer = says(&format!(
        "keygen {from}/payer --cluster {from}/client-0/cluster.toml"
    ));
    says(&format!(
        "cluster clients add {payer} --cluster {from}/admin-0"
    ));
    fs::write(format!("{from}/lines"), "pay 100\n").unwrap();
    let is_repeat = || {
        let mut append = twostep(&format!(
            "client append --json --key payment --cluster {from}/payer"
        ));
        append.stdin(fs::File::open(format!("{from}/lines")).unwrap());
        run(append).ok().json()["repeat"].as_bool().unwrap()
    };
    assert!(!is_repeat());
    let decree = says(&format!("cluster snapshot --cluster {from}/admin-0"));
    says(&format!(
        "backup {from}/saved --dir {from}/node-1 --decree {decree}"
    ));
    says(&format!(
        "restore {from}/saved --dir {to} --base-port {}",
        base_port(4)
    ));
    new.restart(0..4);
    says(&format!(
        "cluster clients add {payer} --cluster {to}/admin-0"
    ));
    fs::copy(
        format!("{to}/client-0/cluster.toml"),
        format!("{from}/payer/cluster.toml"),
    )
    .unwrap();
    assert!(is_repeat());
}

/// Runs a command in the folder of the cluster.
fn within(testnet: &Testnet, arguments: &str) -> Ended {
    let mut command = twostep(arguments);
    command.current_dir(testnet.dir.path());
    run(command)
}

/// Fills the order, and backs up node 1 at a snapshot.
fn fill_and_back_up(testnet: &Testnet, arguments: &str) -> Ended {
    fill(testnet);
    let snapshot = within(testnet, "cluster snapshot --cluster admin-0");
    let decree = &snapshot.ok().stdout;
    within(
        testnet,
        &format!("backup {arguments} --dir node-1 --decree {decree}"),
    )
}

#[test]
fn an_increment_vouches_only_for_what_it_read() {
    let testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    fill_and_back_up(&testnet, "first").ok();
    let shared = files(&testnet.dir.path().join("first/order"), ".bodies").remove(0);
    flip(&shared, 1000);
    let second = fill_and_back_up(&testnet, "second --previous first");
    assert!(second.ok().stderr.contains("Only the new part was read"));
    within(&testnet, "backup second").refused("corrupt, or was changed");
    flip(&shared, 1000);
    within(&testnet, "backup second").ok();
    fs::remove_file(&shared).unwrap();
    fill_and_back_up(&testnet, "third --previous first").refused("lacks this file");
}

#[test]
fn a_backup_at_a_decree_fails_for_a_gap_and_stays() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    fill(&testnet);
    testnet.kill(1);
    let value = "v".repeat(60_000);
    (0..60).for_each(|key| drop(testnet.answer(&format!("put key{key} {value}"))));
    // The node installs a snapshot, and no other node is left to fill its gap.
    for node in [0, 2, 3] {
        testnet.wait_equal(node);
        testnet.kill(node);
        fs::remove_dir_all(testnet.node(node).join("order")).unwrap();
        testnet.start(node, "");
    }
    testnet.start(1, "");
    testnet.wait_until(1, "lacks decrees", |status| {
        figure(status, "lost") > Some(0)
    });
    fill_and_back_up(&testnet, "exact").refused("the order lacks decrees");
    assert!(testnet.dir.path().join("exact/manifest").exists());
    within(&testnet, "backup salvage --dir node-1").ok();
}

#[test]
fn a_restore_can_be_repeated_and_its_nodes_share_one_copy() {
    let old = Testnet::running(4, &format!("{SMALL} --order-bytes 0"));
    fill_and_back_up(&old, "saved").ok();
    let restore = || {
        let new = Testnet::open(tempfile::tempdir().unwrap(), 4);
        let dir = new.dir.path();
        // An interrupted restore leaves this behind.
        fs::create_dir_all(dir.join("restore.new/order")).unwrap();
        let (dir, port) = (dir.display(), base_port(4));
        within(
            &old,
            &format!("restore saved --dir {dir} --base-port {port} --t0-ms 200"),
        )
        .ok();
        within(
            &old,
            &format!("join client-0 --cluster {dir}/client-0/cluster.toml"),
        )
        .ok();
        new
    };
    drop(restore());
    let mut new = restore();
    let oldest = |node: PathBuf| files(&node.join("order"), ".notes").remove(0);
    let links = |file: PathBuf| file.metadata().unwrap().nlink();
    assert_eq!(links(oldest(new.node(0).join("backup"))), 4);
    assert_eq!(links(oldest(old.dir.path().join("saved"))), 1);
    new.restart(0..4);
    assert_eq!(new.call(&old.client(0), "incr n").ok().stdout, "1\n");
}
