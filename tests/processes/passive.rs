//! `twostep passive` on three folders.

use std::fs;

use crate::support::{PATIENCE, end_of, run, twostep};

#[test]
fn concurrent_leaders_share_a_log_and_a_lock_and_tolerate_one_emptied_store() {
    let dir = tempfile::tempdir().unwrap();
    let passive = |arguments: &str| {
        let mut command = twostep(&format!(
            "passive --store a --store b --store c {arguments}"
        ));
        command.current_dir(dir.path());
        command
    };
    let empty = |store: &str| {
        drop(fs::remove_dir_all(dir.path().join(store)));
        fs::create_dir(dir.path().join(store)).unwrap();
    };
    ["a", "b", "c"].into_iter().for_each(empty);
    run(passive("tail")).refused("run `twostep passive` with the same stores and `init`");
    run(passive("init")).ok();
    let leaders =
        [1, 2, 3, 4, 5].map(|entry| (entry, passive(&format!("append {entry}")).spawn().unwrap()));
    let mut told = leaders.map(|(entry, leader)| {
        format!("{} {entry}\n", end_of(leader, PATIENCE).ok().stdout.trim())
    });
    told.sort();
    empty("a");
    run(passive("init")).refused("store 2 is in use");
    let tail = run(passive("tail"));
    assert_eq!(tail.ok().stdout, told.concat());
    assert!(tail.stderr.contains("store 1 does not work"), "{tail:?}");
    for last in [4, 6] {
        run(passive(&format!("append x --after {last}"))).refused("is not the last one");
    }
    assert_eq!(run(passive("append x --after 5")).ok().stdout, "6\n");
    for holder in [(); 3].map(|()| {
        passive("lock job -- sh -c")
            .arg("mkdir held && sleep 0.2 && rmdir held")
            .spawn()
    }) {
        end_of(holder.unwrap(), PATIENCE).ok();
    }
    empty("b");
    let mut twice = twostep("passive --store c --store c --store c tail");
    twice.current_dir(dir.path());
    run(twice).refused("name the stores in their first order");
    run(passive("tail")).refused("too few stores work");
}

/// Whoever opens a named pipe waits for ever, as on a hard mount whose server is gone.
#[test]
#[ignore = "in .ci/run"]
fn a_directory_that_hangs_holds_up_no_long_tail() {
    let dir = tempfile::tempdir().unwrap();
    let passive = |arguments: &str| {
        let mut command = twostep(&format!(
            "passive --store a --store b --store c {arguments}"
        ));
        command.current_dir(dir.path());
        run(command)
    };
    let stores = ["a", "b", "c"].map(|store| dir.path().join(store));
    stores
        .iter()
        .for_each(|store| fs::create_dir(store).unwrap());
    passive("init").ok();
    fs::remove_file(stores[1].join("member.1")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, stores[1].join("member.1"), 0o600.into()).unwrap();
    passive("append first").ok();
    for store in [&stores[0], &stores[2]] {
        let entry = |number: u64, version| store.join(format!("logs/log/{number:020}.{version}"));
        (2..=700).for_each(|number| fs::hard_link(entry(1, 2), entry(number, 1)).unwrap());
    }
    assert_eq!(passive("tail -n 700").ok().stdout.lines().count(), 700);
}
