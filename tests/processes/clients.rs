//! Admins add and revoke clients of a running cluster.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use twostep_crypto::Identity;
use twostep_engine::ClientFolder;

use crate::support::{Ended, Testnet, edit, eventually, run, twostep};

/// Runs `twostep cluster` as this admin.
pub fn administer(testnet: &Testnet, admin: usize, arguments: &str) -> Ended {
    let folder = testnet.dir.path().join(format!("admin-{admin}"));
    let folder = folder.display();
    run(twostep(&format!("cluster {arguments} --cluster {folder}")))
}

/// The folder and the public keys of a new client.
pub fn keygen(testnet: &Testnet) -> (PathBuf, String) {
    let folder = testnet.dir.path().join("new");
    let file = testnet.client(0).join("cluster.toml");
    let (dir, file) = (folder.display(), file.display());
    let made = run(twostep(&format!("keygen {dir} --cluster {file}")));
    (folder.clone(), made.ok().stdout.trim().to_owned())
}

fn id_of(folder: &Path, all: &str, before: &str) -> String {
    let new = all.lines().find(|line| !before.contains(line));
    new.unwrap_or_else(|| panic!("no new client like {folder:?} in {all}"))
        .to_owned()
}

#[test]
fn an_admin_takes_the_place_of_another_one() {
    let testnet = Testnet::running(4, "--admins 2 --admins-needed 1");
    let (folder, keys) = keygen(&testnet);
    let before = administer(&testnet, 0, "clients list").ok().stdout.clone();
    let own = Identity::load(&testnet.dir.path().join("admin-1/identity")).unwrap();
    let gone = own.public().client_id();
    assert!(before.contains(&format!("{gone}  admin")), "{before}");
    let change = format!("admins --add {keys} --remove {gone} --yes --timeout 20s");
    administer(&testnet, 0, &change).ok();
    administer(&testnet, 1, &format!("clients revoke {gone}")).refused("is not an admin");
    let new = folder.display();
    let revoke = format!("cluster clients revoke {gone} --timeout 20s --cluster {new}");
    run(twostep(&revoke)).ok();
    let after = administer(&testnet, 0, "clients list").ok().stdout.clone();
    assert_eq!(after.matches("  admin").count(), 2, "{after}");
    assert!(!after.contains(&gone.to_string()), "{after}");
}

#[test]
fn a_reader_changes_nothing() {
    let testnet = Testnet::running(4, "");
    let (folder, keys) = keygen(&testnet);
    testnet.answer("put a 1");
    administer(&testnet, 0, &format!("clients add {keys} --read-only")).ok();
    testnet
        .call(&folder, "put a 2")
        .refused("whether this client may write");
    assert_eq!(testnet.call(&folder, "get a --fresh").ok().stdout, "1\n");
    administer(&testnet, 0, &format!("clients add {keys}")).ok();
    testnet.call(&folder, "put a 2").ok();
}

/// Nodes 4 and 5 do not execute requests: they get the list from others.
#[test]
fn a_client_comes_and_goes_while_the_cluster_runs() {
    let mut testnet = Testnet::running(6, "");
    let (folder, keys) = keygen(&testnet);
    let call = |timeout: &str| {
        let folder = folder.display();
        let words = format!("client --timeout {timeout} --cluster {folder} incr n");
        run(twostep(&words))
    };
    call("1s").refused("an admin has to add this client");
    let before = administer(&testnet, 0, "clients list").ok().stdout.clone();
    assert_eq!(before.lines().count(), 2, "{before}");

    administer(&testnet, 0, &format!("clients add {keys}")).ok();
    assert_eq!(call("20s").ok().stdout, "1\n");
    let after = administer(&testnet, 0, "clients list").ok().stdout.clone();
    let id = id_of(&folder, &after, &before);
    let same = || {
        let digest = |node| Some(testnet.status(node)?["clients_digest"].clone());
        (digest(5)? == digest(0)?).then_some(())
    };
    eventually("node 5 has the list of node 0", same);

    // The list is a part of the state: all nodes have it again after a restart.
    for node in 0..6 {
        testnet.kill(node);
    }
    testnet.restart(0..6);
    assert_eq!(call("20s").ok().stdout, "2\n");

    administer(&testnet, 0, &format!("clients revoke {id}")).ok();
    call("1s").refused("an admin has to add this client");
    assert_eq!(testnet.answer("get n"), "2\n");
    administer(&testnet, 0, &format!("clients revoke {id}")).ok();
    let unknown = administer(
        &testnet,
        0,
        &format!("clients revoke {}", "1".repeat(id.len())),
    );
    unknown.refused("the cluster has no such client");
}

#[test]
fn several_admins_sign_one_change() {
    let testnet = Testnet::running(4, "--admins 3 --admins-needed 2");
    let (_, keys) = keygen(&testnet);
    let file = testnet.dir.path().join("change.toml");
    let file = file.display();
    let add = format!("clients add {keys}");
    administer(&testnet, 0, &add).refused("2 admins must sign a change");
    administer(&testnet, 0, &format!("{add} --out {file}")).ok();
    administer(&testnet, 1, &format!("submit {file}")).refused("has 1 of 2 signatures");
    administer(&testnet, 1, &format!("sign {file}")).ok();
    administer(&testnet, 2, &format!("submit {file}")).ok();
    administer(&testnet, 2, &format!("submit {file}")).ok();
    edit(
        file.to_string().as_ref(),
        "read_only = false",
        "read_only = true",
    );
    let other = administer(&testnet, 2, &format!("submit {file}"));
    other.refused("It gets the number 2, and needs new signatures");

    // An escape sequence in an address would rewrite the lines that the next admin reads.
    administer(&testnet, 0, &format!("move 3 hidden:1 --yes --out {file}")).ok();
    edit(file.to_string().as_ref(), "hidden", "\\u001b[2J");
    administer(&testnet, 1, &format!("sign {file}")).refused("do not sign this change");
}

/// If the learners answer a read of the retention differently, the command orders that read. This
/// takes a second session, which displaces the first one.
#[test]
#[ignore = "in .ci/run"]
fn a_client_with_one_session_shows_a_busy_cluster() {
    let mut testnet = Testnet::running(4, "--clients 2 --faults true");
    let folder = testnet.client(1);
    let keys = ClientFolder::load(&folder).unwrap().identity.public();
    administer(&testnet, 0, &format!("clients add {keys} --sessions 1")).ok();
    // Each node hears its clients at another time, so under load it answers from another state.
    // No sum of two delays equals a third, or a repeated question would find an equal answer.
    for (node, us) in [15_000, 35_000, 60_000, 115_000].into_iter().enumerate() {
        for peer in (0..4).filter(|peer| *peer != node) {
            testnet.control([node], &format!(r#"{{"request":"fault","peer":{peer}}}"#));
        }
        let delay = format!(r#""direction":"in","delay_min_us":{us},"delay_max_us":{us}"#);
        testnet.control([node], &format!(r#"{{"request":"fault",{delay}}}"#));
    }
    let mut load = twostep(&format!(
        "bench --cluster {} --rate 200 --for 60s",
        testnet.client(0).display()
    ));
    testnet.adopt(load.stdout(Stdio::null()).spawn().unwrap());
    testnet.wait_until(0, "executes the load", |status| {
        status["operations"].as_u64() > Some(50)
    });
    let show = format!("cluster show --json --cluster {}", folder.display());
    for _ in 0..2 {
        assert_eq!(run(twostep(&show)).ok().json()["change_waits"], false);
    }
}
