//! `twostep passive` on three folders.

use std::fs;

use crate::support::{PATIENCE, end_of, run, twostep};

#[test]
fn concurrent_leaders_share_a_log_and_a_lock_and_bear_one_emptied_store() {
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
    run(passive("tail")).refused("run `twostep passive init`");
    run(passive("init")).ok();
    let leaders =
        [1, 2, 3, 4, 5].map(|entry| (entry, passive(&format!("append {entry}")).spawn().unwrap()));
    let mut told = leaders.map(|(entry, leader)| {
        format!("{} {entry}\n", end_of(leader, PATIENCE).ok().stdout.trim())
    });
    told.sort();
    empty("a");
    run(passive("init")).refused("store 2 is in use");
    assert_eq!(run(passive("tail")).ok().stdout, told.concat());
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
