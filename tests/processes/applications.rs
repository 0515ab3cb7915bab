//! An `Application` survives its second release, and one that cannot read its own state loses nothing.
//!
//! The nodes run on threads of the test.

use std::io::{self, Cursor};

use serde::{Deserialize, Serialize};
use twostep_engine::execution::state_machine::{ChunkSource, SnapshotReader};
use twostep_engine::{
    Application, Client, ClientFolder, Context, Digest, Node, NodeConfig, Releases, Replicated,
    StateMachine, StreamStart, decode, encode,
};

use crate::members::change;
use crate::support::{SMALL, Testnet};
use crate::upgrades::Embedded;

/// Keeps the operations. A reply is their number.
#[derive(Default, Serialize, Deserialize)]
struct List<T>(Vec<T>);

impl<T: Serialize + for<'a> Deserialize<'a> + Send + From<u8>> Application for List<T> {
    type Operation = u8;
    type Question = ();
    type Reply = usize;

    fn execute(&mut self, _: &Context, operation: u8) -> usize {
        self.0.push(operation.into());
        self.0.len()
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

fn start_all<S: StateMachine + 'static>(net: &Testnet, make: impl Fn() -> S) -> Vec<Embedded> {
    let nodes = (0..4)
        .map(|node| Embedded::spawn(net, node, make()))
        .collect();
    (0..4).for_each(|node| Embedded::wait_ready(net, node));
    nodes
}

/// On the runtime of the front page, which has no timers.
fn with_client<T>(net: &Testnet, work: impl AsyncFnOnce(Client) -> T) -> T {
    let options = ClientFolder::load(&net.client(0))
        .unwrap()
        .options()
        .unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime
        .unwrap()
        .block_on(async { work(Client::connect(options).await.unwrap()).await })
}

/// Returns the last reply.
fn push(net: &Testnet, count: usize) -> usize {
    with_client(net, async |client| {
        let (session, mut reply) = (client.session().await.unwrap(), Vec::new());
        for _ in 0..count {
            reply = session.call(encode(&7_u8)).await.unwrap().reply;
        }
        decode::<List<u8>>(&reply).unwrap()
    })
}

#[test]
fn a_state_gets_a_new_type_at_the_switch_and_outlasts_restarts_before_and_after() {
    let net = Testnet::new(4, SMALL);
    let old = || Replicated(List::<u8>::default());
    let new = || {
        let twice = |old: List<u8>| List(old.0.repeat(2).into_iter().map(f64::from).collect());
        Releases::new(List::<u8>::default()).then::<List<f64>>(twice)
    };
    let mut nodes = start_all(&net, old);
    net.call(&net.client(0), "put a 1")
        .refused("this needs the key-value store");
    assert_eq!(push(&net, 20), 20);
    nodes.truncate(2);
    nodes.extend((2..4).map(|node| Embedded::spawn(&net, node, new())));
    assert_eq!(push(&net, 20), 40);
    net.wait_learners_equal();
    drop(nodes);
    let nodes = start_all(&net, old);
    assert_eq!(push(&net, 1), 41, "the old program returns");
    drop(nodes);
    let nodes = start_all(&net, new);
    change(&net, "set release=1");
    assert_eq!(push(&net, 1), 83);
    drop(nodes);
    let nodes = start_all(&net, new);
    assert_eq!(push(&net, 40), 123);
    drop(nodes);
    let _nodes = start_all(&net, new);
    assert_eq!(push(&net, 1), 124);
    net.wait_learners_equal();
    let first = with_client(&net, async |client| {
        let mut follower = client.follow(StreamStart::Oldest).await.unwrap();
        follower.next().await.unwrap()
    });
    assert_eq!(first[0].operation, [7]);
}

#[test]
fn a_new_cluster_refuses_a_field_that_may_be_left_out() {
    #[derive(Default, Serialize, Deserialize)]
    struct Guest {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        wish: Option<u8>,
    }
    impl From<u8> for Guest {
        fn from(_: u8) -> Guest {
            Guest::default()
        }
    }
    let net = Testnet::new(4, SMALL);
    let config = NodeConfig::load(&net.node(0).join("config.toml"), &[]).unwrap();
    let built = Node::builder(config).build(Replicated(List::<Guest>::default()));
    let why = built.err().unwrap().to_string();
    assert!(why.contains("the field `wish` of `Guest`"), "{why}");
}

/// Writes 7, and accepts only what is below `LIMIT`.
#[derive(Default, Serialize)]
struct Picky<const LIMIT: u8>(u8);

impl<const LIMIT: u8> From<u8> for Picky<LIMIT> {
    fn from(number: u8) -> Self {
        Picky(number)
    }
}

impl<'de, const LIMIT: u8> Deserialize<'de> for Picky<LIMIT> {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let number = Some(u8::deserialize(from)?).filter(|number| *number < LIMIT);
        number
            .map(Picky)
            .ok_or_else(|| serde::de::Error::custom("too large"))
    }
}

/// A state machine on bytes whose snapshots are empty.
struct Mute(Replicated<List<u8>>);

impl StateMachine for Mute {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        self.0.execute(context, operation, reply);
    }

    fn digest(&self) -> Digest {
        self.0.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Cursor::new(Vec::new()))
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.0.restore(chunks)
    }
}

#[test]
fn a_snapshot_that_cannot_be_read_back_replaces_no_journal() {
    let net = Testnet::new(4, SMALL);
    let nodes = start_all(&net, || Mute(Replicated::default()));
    assert_eq!(push(&net, 50), 50);
    drop(nodes);
    let _nodes = start_all(&net, Replicated::<List<u8>>::default);
    assert_eq!(push(&net, 1), 51);
}

#[test]
fn an_application_that_cannot_read_its_state_restarts_from_its_journal() {
    let (net, faulty) = (
        Testnet::new(4, SMALL),
        Replicated::<List<Picky<7>>>::default,
    );
    let nodes = start_all(&net, faulty);
    assert_eq!(push(&net, 50), 50);
    drop(nodes);
    let _nodes = start_all(&net, faulty);
    assert_eq!(push(&net, 1), 51);
}
