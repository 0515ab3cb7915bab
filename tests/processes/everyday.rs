//! Printed commands can be pasted, advice works, waits end, and `status` says only what it knows.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use twostep_engine::node::control;

use crate::support::{Ended, PATIENCE, Testnet, end_of, eventually, run, signal, twostep};

fn run_in(folder: &Path, arguments: &str) -> Ended {
    let mut command = twostep(arguments);
    command.current_dir(folder);
    run(command)
}

/// Gives the shell the rest of the line that has `start`.
fn paste(folder: &Path, printed: &str, start: &str) -> Ended {
    let line = printed[printed.find(start).expect(printed)..]
        .lines()
        .next()
        .unwrap();
    let mut shell = twostep_bench::__private::command("sh");
    shell.args(["-c", &format!("twostep() {{ \"$0\" \"$@\"; }}; {line}")]);
    shell.arg(twostep("").get_program()).current_dir(folder);
    run(shell)
}

#[test]
fn the_advice_for_a_key_that_others_can_read_works_in_any_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut testnet = twostep("testnet --dir");
    testnet.arg("ann's $net").current_dir(dir.path());
    run(testnet).ok();
    let key = dir.path().join("ann's $net/client-0/identity");
    fs::set_permissions(&key, Permissions::from_mode(0o644)).unwrap();
    let mut get = twostep("client get a --cluster");
    get.arg("ann's $net/client-0").current_dir(dir.path());
    paste(dir.path(), &run(get).stderr, "chmod 600").ok();
    assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_change_gets_its_signatures_as_the_errors_say_and_a_read_only_client_reads() {
    let net = Testnet::running(4, "--admins 2 --admins-needed 2");
    let dir = net.dir.path();
    net.answer("put greeting hello");
    let keys = run_in(dir, "keygen reader --cluster client-0/cluster.toml").stdout;
    run_in(
        dir,
        &format!("cluster clients add {keys} --read-only --out change.toml --cluster admin-0"),
    )
    .ok();
    run_in(dir, "cluster sign change.toml --cluster client-0").refused("is not an admin");
    let early = run_in(dir, "cluster submit change.toml --cluster admin-1");
    assert_eq!(
        early.refused("has 1 of 2 signatures").status.code(),
        Some(65)
    );
    paste(
        dir,
        &early.stderr.replace("ADMIN-DIR", "admin-1"),
        "twostep cluster sign",
    )
    .ok();
    run_in(dir, "cluster submit change.toml --cluster admin-1").ok();
    assert_eq!(
        run_in(dir, "client get greeting --cluster reader")
            .ok()
            .stdout,
        "hello\n"
    );
    run_in(dir, "client put greeting bye --cluster reader").refused("this client is read-only");
}

#[test]
fn status_knows_too_little_of_nodes_that_have_left_their_directories() {
    let net = Testnet::running(4, "");
    let stale = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(net.node(3), stale.path().join("node-3")).unwrap();
    for node in [0, 1, 2, 7] {
        let folder = stale.path().join(format!("node-{node}"));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join(twostep_engine::node::folder::LOCK_FILE), "").unwrap();
    }
    let shown = eventually("node 3 hears all", || {
        Some(run_in(stale.path(), "status --dir ."))
            .filter(|it| it.stdout.matches("do not start it").count() == 3)
    });
    assert_eq!(shown.status.code(), Some(1));
    assert!(
        shown.stdout.starts_with("orders: unknown, only 1 of 5"),
        "{shown:?}"
    );
    assert!(shown.stdout.contains("epoch 0 has no node 7"), "{shown:?}");
}

#[test]
fn a_control_socket_with_a_full_backlog_holds_nobody_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join(control::SOCKET_FILE)).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    for _ in 0..3 {
        let error = control::status(dir.path(), false, Duration::from_millis(10)).unwrap_err();
        assert!(
            error.to_string().contains("nothing came within 10ms"),
            "{error}"
        );
    }
}

#[test]
fn waits_end_without_a_quorum() {
    let mut net = Testnet::running(4, "");
    let dir = net.dir.path().to_owned();
    let mut lock = twostep("lock job --ttl 1h --timeout 1h --cluster client-0");
    let mut holder = lock.current_dir(&dir).spawn().unwrap();
    BufReader::new(holder.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    let holder = net.adopt(holder);
    (2..4).for_each(|node| net.kill(node));
    net.signal(holder, Signal::TERM);
    run_in(
        &dir,
        "client follow --proof proof --timeout 1s --cluster client-0",
    )
    .refused("no proof was written");
    run_in(&dir, "barrier start 1 --wait 200ms --cluster client-0").refused("has not answered");
    let mut holder = net.take(holder);
    eventually("a further signal ends the release", || {
        signal(&holder, Signal::TERM);
        holder.try_wait().unwrap()
    });
    assert!(end_of(holder, PATIENCE).stderr.contains("was not released"));
    (0..2).for_each(|node| net.kill(node));
    let late = run_in(&dir, "lock job --wait 0 --timeout 1h --cluster client-0");
    assert_eq!(late.status.code(), Some(69), "{late:?}");
}

/// Whoever opens a named pipe waits for ever, as on a hard mount whose server is gone.
#[test]
fn a_passive_lock_ends_when_its_stores_hang() {
    const PASSIVE: &str = "passive --store a --store b --store c";
    let dir = tempfile::tempdir().unwrap();
    let stores = ["a", "b", "c"].map(|store| dir.path().join(store));
    stores
        .iter()
        .for_each(|store| fs::create_dir(store).unwrap());
    run_in(dir.path(), &format!("{PASSIVE} init")).ok();
    let mut lock = twostep(&format!("{PASSIVE} lock job --ttl 2s"));
    let mut holder = lock.current_dir(dir.path()).spawn().unwrap();
    BufReader::new(holder.stdout.take().unwrap())
        .lines()
        .next()
        .unwrap()
        .unwrap();
    for store in &stores[1..] {
        rustix::fs::mkfifoat(rustix::fs::CWD, store.join("pipe"), 0o600.into()).unwrap();
        fs::rename(store.join("pipe"), store.join("member.1")).unwrap();
    }
    assert_eq!(end_of(holder, PATIENCE).status.code(), Some(75));
}
