//! The order lasts on disk, and mirrors run from it.

use std::fs;
use std::process::Child;

use rustix::process::Signal;
use serde_json::Value;
use twostep_engine::execution::null::Null;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::{
    Client, ClientFolder, Decree, Mirror, MirrorError, ReplayError, StateMachine, StreamStart,
};

use crate::members::change;
use crate::order_http::request;
use crate::support::{
    Ended, PATIENCE, Testnet, base_port, end_of, eventually, run, signal, twostep,
};

/// Segments of 1 MiB, and a snapshot every 16 decrees. Followers get nothing from memory.
pub const SMALL: &str = "--window 16 --checkpoint-every 8 --snapshot-every 16 --journal-segment-bytes 1048576 --stream-bytes 0";

pub fn executed(testnet: &Testnet, node: usize) -> u64 {
    testnet.wait_equal(node)["executed"].as_u64().unwrap()
}

pub fn follow(testnet: &Testnet, arguments: &str) -> Ended {
    testnet.call(&testnet.client(0), &format!("follow --json {arguments}"))
}

pub fn lines(ended: &Ended) -> Vec<Value> {
    ended
        .ok()
        .stdout
        .lines()
        .map(|line| line.parse().unwrap())
        .collect()
}

/// Orders some segments of the journal. Returns the number of operations.
pub fn fill(testnet: &Testnet) -> u64 {
    let before = testnet.wait_equal(1)["operations"].as_u64().unwrap();
    let value = "v".repeat(60_000);
    (0..60).for_each(|key| drop(testnet.answer(&format!("put key{key} {value}"))));
    testnet.wait_equal(1)["operations"].as_u64().unwrap() - before
}

/// A process of `twostep mirror`.
pub struct Running(Option<Child>, pub u16);

impl Running {
    pub fn start(testnet: &Testnet) -> Running {
        let (client, port, dir) = (
            testnet.client(0),
            base_port(1),
            testnet.dir.path().join("mirror"),
        );
        let arguments = format!(
            "mirror --cluster {} --dir {} --ops 127.0.0.1:{port}",
            client.display(),
            dir.display()
        );
        Running(Some(twostep(&arguments).spawn().unwrap()), port)
    }

    pub fn get(&self, path: &str) -> Option<Value> {
        request(self.1, &format!("GET {path}"), "", b"")?
            .1
            .parse()
            .ok()
    }

    pub fn wait_equal(&self, testnet: &Testnet, node: usize) {
        // Both move: nobody waits for the decree that closes the last session.
        let (own, digests) = eventually("the mirror is current", || {
            let digests = testnet.wait_equal(node)["digests"].take();
            let own = self.get("/digest")?;
            (own["decree"] == digests["decree"]).then_some((own, digests))
        });
        assert_eq!(own["application"], digests["application"]);
    }

    pub fn end(&mut self, by: Signal) -> Ended {
        let child = self.0.take().unwrap();
        signal(&child, by);
        end_of(child, PATIENCE)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.0.is_some() {
            self.end(Signal::KILL);
        }
    }
}

#[test]
#[ignore = "in .ci/run"]
fn the_order_outlasts_snapshots_epochs_a_kill_of_all_nodes_and_two_nodes_that_lack_it() {
    let mut testnet = Testnet::running(4, SMALL);
    let mut operations = fill(&testnet);
    for limit in [101, 102, 103] {
        change(&testnet, &format!("set sessions_per_client_max={limit}"));
    }
    operations += fill(&testnet);
    let until = format!("--from 1 --until {}", executed(&testnet, 1));
    let before = lines(&follow(&testnet, &until));
    assert_eq!(before.len() as u64, operations);

    (0..4).for_each(|node| testnet.kill(node));
    for node in [1, 2] {
        fs::remove_dir_all(testnet.node(node).join("order")).unwrap();
    }
    (0..4).for_each(|node| testnet.start(node, ""));
    testnet.wait_ready();
    assert!(lines(&follow(&testnet, &until)) == before);
    assert_eq!(testnet.wait_status(0)["oldest_decree"], 1);
    let after = until.replace(
        "--from 1",
        &format!("--from {}", before[70]["cursor"].as_str().unwrap()),
    );
    assert!(lines(&follow(&testnet, &after)) == before[71..]);
    follow(&testnet, "--from 999999").refused("beyond the end");
    follow(&testnet, "--from 00000000-1.0").refused("another cluster");
}

#[test]
#[ignore = "in .ci/run"]
fn the_oldest_order_goes_and_a_mirror_that_needs_it_takes_a_snapshot() {
    let testnet = Testnet::running(4, &format!("{SMALL} --order-bytes 1"));
    testnet.answer("put early 1");
    let mut mirror = Running::start(&testnet);
    mirror.wait_equal(&testnet, 1);
    let asked = run(twostep(&format!(
        "client get early --mirror 127.0.0.1:{}",
        mirror.1
    )));
    assert_eq!(asked.ok().stdout, "1\n");
    mirror.end(Signal::TERM).ok();

    for _ in 0..3 {
        fill(&testnet);
    }
    for node in 0..4 {
        testnet.wait_until(node, "the order begins later", |status| {
            status["oldest_decree"].as_u64() > Some(20)
        });
    }
    follow(&testnet, "--from 1").refused("do not keep decree 1");
    // Retention may still be removing decrees, and a follower that it overtakes is told so.
    let range = format!("--from oldest --until {}", executed(&testnet, 1));
    let rest = lines(&eventually("retention has come to rest", || {
        Some(follow(&testnet, &range)).filter(|read| !read.stderr.contains("do not keep decree"))
    }));
    assert!(rest.len() < 180 && rest.iter().all(|one| one["decree"].as_u64() > Some(20)));

    let mut mirror = Running::start(&testnet);
    mirror.wait_equal(&testnet, 1);
    change(&testnet, "set sessions_per_client_max=100");
    mirror.wait_equal(&testnet, 1);
    eventually("it has compared results", || {
        mirror
            .get("/status")
            .filter(|status| status["checked"] != 0)
    });
    let log = mirror.end(Signal::KILL).stderr;
    assert!(log.matches("begins at the snapshot").count() >= 2, "{log}");
    testnet.answer("put late 1");
    Running::start(&testnet).wait_equal(&testnet, 1);

    let state = testnet.dir.path().join("mirror/snapshot");
    let mut bytes = fs::read(&state).unwrap();
    bytes[1000] ^= 1;
    fs::write(&state, bytes).unwrap();
    let mut mirror = Running::start(&testnet);
    mirror.wait_equal(&testnet, 1);
    let log = mirror.end(Signal::TERM).stderr;
    assert!(
        log.contains("damaged, so the mirror has set it aside"),
        "{log}"
    );
    assert!(!state.with_extension("damaged").exists());
}

#[test]
fn the_store_refuses_the_directory_of_an_abci_application() {
    let testnet = Testnet::new(4, "");
    let (dir, mirror) = (testnet.dir.path(), testnet.dir.path().join("mirror"));
    fs::create_dir(&mirror).unwrap();
    for file in [
        testnet.node(0).join("blocks.redb"),
        mirror.join("genesis.json"),
    ] {
        fs::write(file, "").unwrap();
    }
    run(testnet.node_command(0, "")).refused("has the blocks of an ABCI application");
    let (dir, mirror) = (dir.display(), mirror.display());
    run(twostep(&format!(
        "mirror --cluster {dir}/client-0 --dir {mirror}"
    )))
    .refused("name its address with --abci");
}

#[test]
fn a_mirror_with_another_state_machine_stops() {
    let testnet = Testnet::running(4, "--window 16 --checkpoint-every 8 --lanes 2");
    (0..10).for_each(|_| drop(testnet.answer("incr counter")));
    let (client, dir) = (
        ClientFolder::load(&testnet.client(0)).unwrap(),
        testnet.dir.path().join("mirror"),
    );
    let mirror = Mirror::open(client, &dir, |_| Ok(Null)).unwrap();
    let (handle, running) = (mirror.handle(), std::thread::spawn(|| mirror.run()));
    eventually("the mirror ends", || running.is_finished().then_some(()));
    let error = running.join().unwrap().unwrap_err();
    assert!(
        matches!(error, MirrorError::Replay(ReplayError::Diverged(_))),
        "{error}"
    );
    assert!(handle.query(b"").is_err() && handle.status().not_ready.is_some());
}

#[test]
fn a_client_begins_at_a_snapshot_and_gets_each_decree_after_it() {
    let testnet = Testnet::running(4, SMALL);
    testnet.answer("put only 1");
    change(&testnet, "set sessions_per_client_max=100");
    let file = testnet.dir.path().join("state");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let options = ClientFolder::load(&testnet.client(0))
        .unwrap()
        .options()
        .unwrap();
    let client = runtime.block_on(Client::connect(options)).unwrap();
    let saved = eventually("a snapshot", || {
        runtime.block_on(client.fetch_snapshot(&file)).unwrap()
    });
    let (decree, mut store) = (saved.decree(), KeyValue::new());
    let time = saved.restore(&mut store).unwrap();
    assert_eq!(
        store.digest().to_string(),
        testnet.wait_equal(1)["digests"]["application"]
    );
    testnet.answer("put more 1");
    let next = runtime.block_on(async {
        let mut follower = client.follow(StreamStart::At(decree.next())).await.unwrap();
        follower.next_decrees().await.unwrap().remove(0)
    });
    assert!(
        next.decree == Decree(decree.0 + 1)
            && next.time > time
            && next.epoch == 1
            && next.operations.is_empty()
    );
}

#[test]
#[ignore = "in .ci/run"]
fn admins_withhold_the_order_and_give_it_back() {
    let mut testnet = Testnet::running(4, SMALL);
    let keys = ClientFolder::load(&testnet.client(0))
        .unwrap()
        .identity
        .public();
    change(&testnet, &format!("clients add {keys} --no-order"));
    fill(&testnet);
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    follow(&testnet, "--from 1").refused("may not read the order");
    end_of(Running::start(&testnet).0.take().unwrap(), PATIENCE).refused("may not read the order");
    let list = crate::clients::administer(&testnet, 0, "clients list");
    assert_eq!(list.ok().stdout.matches("no-order").count(), 1);
    change(&testnet, &format!("clients add {keys}"));
    let until = executed(&testnet, 1);
    assert_eq!(
        lines(&follow(&testnet, &format!("--from 1 --until {until}"))).len(),
        60
    );
}
