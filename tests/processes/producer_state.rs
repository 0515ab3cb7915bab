//! The names of producers are state of the cluster: they pass through all that the state does.

use std::fs;
use std::path::Path;

use twostep_engine::__private::producers::{Form, Generation, NamedAppend, Names, Produced};
use twostep_engine::__private::records::Content;
use twostep_engine::store::key_value::Operation;
use twostep_engine::{Client, ClientFolder, ProducerError, SessionPool, proof};

use crate::clients::administer;
use crate::formats::{restored, unpack};
use crate::members::change;
use crate::order::{Running, SMALL, follow};
use crate::producer_command::{RESUME, append, assert_fails, numbers, order};
use crate::proofs::{id, prove};
use crate::recipes::block_on;
use crate::support::{PATIENCE, Testnet, base_port, eventually, run, twostep};

/// Holds the name `p`, and sends single requests as a gateway does.
struct Writer {
    sessions: SessionPool,
    generation: Generation,
}

impl Writer {
    fn open(client: &Path) -> Writer {
        let sessions = connect(client);
        let generation = block_on(Names::of(&sessions).open("p")).unwrap().generation;
        Writer {
            sessions,
            generation,
        }
    }

    /// Appends an operation that adds to the key `n`.
    fn add(&self, sequence: u64, by: i64) -> Result<Produced, ProducerError> {
        let head = NamedAppend {
            name: "p",
            generation: self.generation,
            sequence,
            form: Form::Batch,
        };
        let operations = [increment(by)];
        block_on(Names::of(&self.sessions).append(head, &Content::of_operations(&operations)))
    }
}

pub fn connect(client: &Path) -> SessionPool {
    let options = ClientFolder::load(client).unwrap().options().unwrap();
    SessionPool::new(block_on(Client::connect(options)).unwrap(), PATIENCE)
}

fn increment(by: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    Operation::Increment {
        key: b"n",
        by,
        padding: &[],
    }
    .encode(&mut bytes);
    bytes
}

/// Returns the decree of a new snapshot, once all nodes have it.
pub fn snapshot(testnet: &Testnet) -> u64 {
    let decree = administer(testnet, 0, "snapshot")
        .ok()
        .stdout
        .trim()
        .parse()
        .unwrap();
    for node in 0..4 {
        testnet.wait_until(node, "has the snapshot", |status| {
            status["snapshot"].as_u64() >= Some(decree)
        });
    }
    decree
}

#[test]
fn a_name_outlasts_a_restart_from_a_snapshot_and_from_a_database() {
    let mut testnet = Testnet::new(4, SMALL);
    let start = |testnet: &mut Testnet| {
        for (node, state) in ["memory", "memory", "disk", "disk"].iter().enumerate() {
            testnet.start(node, &format!("--state {state}"));
        }
        testnet.wait_ready();
    };
    start(&mut testnet);
    let writer = Writer::open(&testnet.client(0));
    let first = writer.add(0, 1).unwrap().first;
    (0..4).for_each(|_| _ = snapshot(&testnet));
    writer.add(1, 10).unwrap();
    (0..4).for_each(|node| testnet.kill(node));
    start(&mut testnet);
    testnet.wait_log(0, "the state begins at");
    testnet.wait_log(2, "the state begins on disk");
    assert_eq!(writer.add(0, 1).unwrap().first, first);
    writer.add(2, 100).unwrap();
    assert_eq!(testnet.answer("get n"), "111\n");
    testnet.wait_learners_equal();
}

#[test]
#[ignore = "in .ci/run"]
fn a_producer_continues_through_a_switch_to_version_4_and_a_replaced_node() {
    let mut testnet = restored(&unpack("0.3.0", "store").path().join("backup"));
    let client = testnet.client(0);
    let sessions = connect(&client);
    assert_fails(
        &append(&client, RESUME, "tea\n"),
        65,
        "cluster set version=4",
    );
    change(&testnet, "set version=4");
    append(&client, RESUME, "tea\n").ok();
    let producer = block_on(sessions.client().producer("p")).unwrap();
    assert_eq!(producer.next_sequence(), 1);
    let add = |by| {
        let appended = async { producer.send(increment(by)).await?.await };
        block_on(async { tokio::time::timeout(PATIENCE, appended).await })
            .unwrap()
            .unwrap();
    };
    add(1);
    testnet.kill(2);
    let (new, member) = testnet.newcomer();
    change(&testnet, &format!("replace 2 {member}"));
    add(10);
    assert_eq!(testnet.answer("get n"), "11\n");
    testnet.wait_equal(new);
}

#[test]
#[ignore = "in .ci/run"]
fn a_name_outlasts_the_retention_of_its_operations() {
    let testnet = Testnet::running(4, &format!("{SMALL} --state-machine null --order-bytes 1"));
    let client = testnet.client(0);
    let early = append(&client, RESUME, "a\n");
    let cursor = early.ok().stdout.split_whitespace().last().unwrap();
    let filler = ("x".repeat(200_000) + "\n").repeat(20);
    eventually("retention has removed the first line", || {
        append(&client, "", &filler).ok();
        let read = follow(&testnet, &format!("--from {cursor} --until 1"));
        read.stderr.contains("do not keep decree").then_some(())
    });
    let resumed = append(&client, RESUME, "a\nb\n");
    let printed = Vec::from_iter(resumed.ok().stdout.split_whitespace());
    assert!(matches!(printed[..], ["1", _, _]), "{resumed:?}");
}

#[test]
fn a_mirror_and_a_proof_have_exactly_the_executed_operations() {
    let testnet = Testnet::running(4, SMALL);
    let zombie = Writer::open(&testnet.client(0));
    zombie.add(0, 1).unwrap();
    let writer = Writer::open(&testnet.client(0));
    snapshot(&testnet);
    let mut mirror = Running::start(&testnet);
    mirror.wait_equal(&testnet, 1);
    assert_eq!(zombie.add(1, 2), Err(ProducerError::Fenced));
    assert_eq!(writer.add(2, 3), Err(ProducerError::Gap { next: 1 }));
    assert!(!writer.add(1, 10).unwrap().is_repeat);
    assert!(writer.add(1, 10).unwrap().is_repeat);
    assert_eq!(writer.add(1, 4), Err(ProducerError::Reused { next: 2 }));
    mirror.wait_equal(&testnet, 1);
    let asked = run(twostep(&format!(
        "client get n --mirror 127.0.0.1:{}",
        mirror.1
    )));
    assert_eq!(asked.ok().stdout, "11\n");
    let log = mirror.end(rustix::process::Signal::TERM).stderr;
    assert!(log.contains("begins at the snapshot"), "{log}");

    let mut executed = Vec::new();
    let proven = proof::check(&prove(&testnet, "")[..], id(&testnet), |one| {
        if one.is_executed == Some(true) {
            executed.push(one.operation.to_vec());
        }
    });
    assert_eq!(executed, [increment(1), increment(10)]);
    assert_eq!(proven.unwrap().not_executed, 4);
}

#[test]
#[ignore = "in .ci/run"]
fn a_restore_has_the_names_of_its_backup_and_fences_their_holders() {
    let old = Testnet::running(4, &format!("{SMALL} --state-machine null"));
    let (client, from) = (old.client(0), old.dir.path().display());
    append(&client, RESUME, numbers(0..3)).ok();
    let generation = Writer::open(&client).generation;
    let decree = snapshot(&old);
    run(twostep(&format!(
        "backup {from}/saved --dir {from}/node-1 --decree {decree}"
    )))
    .ok();
    append(&client, RESUME, numbers(0..5)).ok();

    for (flag, expected) in [("", 0..7), ("--new-order", 3..7)] {
        let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
        let (to, port) = (new.dir.path().display(), base_port(4));
        let made = run(twostep(&format!(
            "restore {from}/saved --dir {to} --base-port {port} --t0-ms 200 {flag}"
        )));
        assert!(made.ok().stderr.contains("twostep join"), "{made:?}");
        new.restart(0..4);
        fs::copy(
            new.client(0).join("cluster.toml"),
            client.join("cluster.toml"),
        )
        .unwrap();
        let holder = Writer {
            sessions: connect(&client),
            generation,
        };
        assert_eq!(holder.add(3, 1), Err(ProducerError::Fenced));
        append(&client, RESUME, numbers(0..7)).ok();
        assert_eq!(order(&new), numbers(expected));
        let stranger = append(&new.client(0), RESUME, numbers(0..7));
        assert!(
            stranger.stderr.contains("Use the old client's directory"),
            "{stranger:?}"
        );
    }
}
