//! Backups, and clusters that begin with one.

use std::fs;
use std::path::Path;

use crate::members::change;
use crate::support::{Testnet, base_port, edit, run, twostep};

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
    in_old("backup copy --dir node-1").refused("no certified snapshot");
    change(&old, "set window=64");
    (0..20).for_each(|_| drop(old.answer("incr n")));
    in_old("cluster snapshot --cluster client-0").refused("no admin");
    let decree = in_old("cluster snapshot --cluster admin-0")
        .ok()
        .stdout
        .clone();
    in_old(&format!("backup copy --dir node-1 --decree {decree}")).ok();
    in_old("backup copy --dir node-1").refused("exists already");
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
