//! The command of an admin succeeds only if its change is done, and may be repeated.

use std::process::Child;

use crate::clients::{administer, keygen};
use crate::members::change;
use crate::support::{PATIENCE, Testnet, end_of, eventually, twostep};

/// Starts a command of the first admin, and returns when its change waits.
fn waiting(testnet: &Testnet, arguments: &str) -> Child {
    let folder = testnet.dir.path().join("admin-0");
    let folder = folder.display();
    let command = format!("cluster {arguments} --yes --timeout 25s --cluster {folder}");
    let child = twostep(&command).spawn().unwrap();
    eventually("the change waits", || {
        let shown = administer(testnet, 1, "show");
        shown.ok().stdout.contains("it waits for").then_some(())
    });
    child
}

#[test]
fn a_second_admin_neither_replaces_a_change_unasked_nor_takes_it_back_unnoticed() {
    let mut testnet = Testnet::running(4, "--admins 2 --admins-needed 1");
    let (new, member) = testnet.newcomer();
    testnet.kill(new);
    let replace = format!("replace 2 {member}");
    let first = waiting(&testnet, &replace);
    administer(&testnet, 1, "set window=512 --yes")
        .refused("another membership change is in progress");
    administer(&testnet, 1, "withdraw").ok();
    administer(&testnet, 1, "set window=512 --yes --timeout 20s").ok();
    end_of(first, PATIENCE).refused("another admin has withdrawn or replaced it");

    let first = waiting(&testnet, &replace);
    testnet.start(new, "");
    let ended = end_of(first, PATIENCE);
    assert!(ended.ok().stdout.starts_with("epoch 2"), "{ended:?}");
    administer(&testnet, 1, "withdraw").refused("has begun epoch 2 meanwhile");
}

#[test]
#[ignore = "slow"]
fn each_command_may_be_repeated() {
    let mut testnet = Testnet::running(4, "");
    let (_, keys) = keygen(&testnet);
    let (fifth, added) = testnet.newcomer();
    let (sixth, replacing) = testnet.newcomer();
    let file = testnet.dir.path().join("change.toml");
    let commands = [
        (format!("add {added}"), fifth),
        ("remove 1".to_owned(), fifth),
        (format!("replace 2 {replacing}"), sixth),
        ("set window=512".to_owned(), sixth),
        (format!("admins --add {keys} --needed 1"), sixth),
    ];
    for (epoch, (command, node)) in (1..).zip(&commands) {
        for _ in 0..2 {
            let shown = change(&testnet, command);
            assert!(
                shown.starts_with(&format!("epoch {epoch}")),
                "{command}: {shown}"
            );
        }
        testnet.wait_until(*node, "is ready", |status| status["ready"] == true);
    }
    change(
        &testnet,
        &format!("set session_decrees=5000 --out {}", file.display()),
    );
    for _ in 0..2 {
        let done = administer(
            &testnet,
            0,
            &format!("submit {} --timeout 20s", file.display()),
        );
        assert!(done.ok().stdout.starts_with("epoch 6"), "{done:?}");
    }
    // The nodes have other keys by now.
    for (command, _) in &commands {
        assert!(
            change(&testnet, command).starts_with("epoch 6"),
            "{command}"
        );
    }
    administer(&testnet, 0, "remove 9 --yes").refused("the cluster has no node 9");
    let add = format!("clients add {keys} --sessions 7");
    assert!(
        administer(&testnet, 0, &add)
            .ok()
            .stderr
            .contains("is done")
    );
    assert!(
        administer(&testnet, 0, &add)
            .ok()
            .stderr
            .contains("already")
    );
}
