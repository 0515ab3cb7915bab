//! An application gets a new release: its nodes restart one by one, and then admins switch.
//!
//! The `twostep` command is the old program. The new one runs on threads of the test.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine,
};
use twostep_engine::node::{Node, NodeConfig, Stopper};
use twostep_engine::store::key_value::{KeyValue, Operation};
use twostep_engine::types::{Digest, Timestamp};

use crate::clients::administer;
use crate::members::{change, under_load};
use crate::support::{PATIENCE, Testnet, run};

const SHORT: &str = "--window 32 --checkpoint-every 8";

/// The key-value store. From release 1 on, the key `release` has the release as its value.
struct Upgraded(KeyValue);

impl StateMachine for Upgraded {
    fn release(&self) -> u32 {
        1
    }

    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        if context.release >= 1 {
            let (release, mut put) = (context.release.to_string(), Vec::new());
            let (key, value) = (b"release", release.as_bytes());
            Operation::Put { key, value }.encode(&mut put);
            self.0.execute(context, &put, &mut Vec::new());
        }
        self.0.execute(context, operation, reply);
    }

    fn begin(&mut self, time: Timestamp) {
        self.0.begin(time);
    }

    fn digest(&self) -> Digest {
        self.0.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        self.0.snapshot()
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.0.restore(chunks)
    }
}

/// A node on a thread of the test. It ends when it is dropped.
pub struct Embedded(Stopper, Option<JoinHandle<()>>);

impl Embedded {
    pub fn spawn(testnet: &Testnet, node: usize, machine: impl StateMachine + 'static) -> Embedded {
        let config = NodeConfig::load(&testnet.node(node).join("config.toml"), &[]).unwrap();
        let (started, stopper) = mpsc::channel();
        let thread = thread::spawn(move || {
            let node = Node::builder(config).build(machine).unwrap();
            started.send(node.stopper()).unwrap();
            node.run().unwrap();
        });
        Embedded(stopper.recv_timeout(PATIENCE).unwrap(), Some(thread))
    }

    pub fn wait_ready(testnet: &Testnet, node: usize) {
        testnet.wait_until(node, "is ready", |status| status["ready"] == true);
    }

    /// A node of the new program.
    fn start(testnet: &Testnet, node: usize) -> Embedded {
        let program = Embedded::spawn(testnet, node, Upgraded(KeyValue::new()));
        Embedded::wait_ready(testnet, node);
        program
    }

    fn replace(testnet: &mut Testnet, node: usize) -> Embedded {
        testnet.kill(node);
        Embedded::start(testnet, node)
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.0.stop();
        let ended = self.1.take().is_some_and(|thread| thread.join().is_ok());
        assert!(ended || thread::panicking(), "the node failed");
    }
}

#[test]
fn nodes_restart_one_by_one_and_then_switch_to_the_new_release() {
    let mut testnet = Testnet::running(4, SHORT);
    let mut nodes = Vec::new();
    under_load(&mut testnet, |testnet| {
        nodes.extend((0..4).rev().map(|node| Embedded::replace(testnet, node)));
        let before = testnet.call(&testnet.client(0), "get release");
        before.refused("the key has no value");
        let shown = change(testnet, "set version=5 release=1");
        assert!(shown.contains("version = 5\n  release = 1"), "{shown}");
        assert_eq!(testnet.answer("get release"), "1\n");
    });
    testnet.wait_learners_equal();
    administer(&testnet, 0, "set release=0 --yes").refused("release can only grow");
    administer(&testnet, 0, "set version=0 --yes").refused("version can only grow");
    drop(nodes.pop());
    run(testnet.node_command(0, "")).refused("start this node with a newer program");
    nodes.push(Embedded::start(&testnet, 0));
    testnet.wait_learners_equal();
}

#[test]
#[ignore = "slow"]
fn an_old_program_neither_enters_nor_joins_a_newer_epoch() {
    let mut testnet = Testnet::running(4, SHORT);
    let mut nodes = Vec::new();
    nodes.extend((0..3).map(|node| Embedded::replace(&mut testnet, node)));
    administer(&testnet, 0, "set release=1 --yes").refused("the program of node 3 knows only");
    testnet.kill(3);
    change(&testnet, "set release=1");
    run(testnet.node_command(3, "")).refused("the cluster needs release 1");
    nodes.push(Embedded::start(&testnet, 3));
    testnet.wait_equal(3);

    let (new, member) = testnet.newcomer();
    let waits = administer(&testnet, 0, &format!("add {member} --yes --timeout 3s"));
    waits.refused("the change waits for its new nodes");
    testnet.wait_log(new, "not ready yet: the cluster needs release 1");
    let shown = administer(&testnet, 0, "show").ok().stdout.clone();
    assert!(shown.starts_with("epoch 1"), "{shown}");
}
