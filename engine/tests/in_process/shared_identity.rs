//! Several processes with one client identity read from real nodes at the same time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use twostep_engine::client::Client;
use twostep_engine::client::ClientOptions;
use twostep_engine::message::Message;
use twostep_engine::message::wire::{self, Bounds};
use twostep_engine::node::NodeOptions;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::store::recipes::Store;
use twostep_engine::types::{Decree, NodeId, Party};
use twostep_net::pool::Pool;
use twostep_net::{LinkDown, LinkId, Net, Reactor, ReactorConfig, RemoteEnd, Service};

use crate::cluster::{Cluster, in_memory};

const PROCESSES: u8 = 6;
const READS: u64 = 40;
const PATIENCE: Duration = Duration::from_secs(60);

/// Reads its own key at one node, and counts its reads from 1, as a client of release 0.1 does.
struct CountingReader {
    key: [u8; 1],
    bounds: Bounds,
    until: Instant,
    answers: u64,
    frontiers: u64,
}

impl CountingReader {
    fn run(options: &ClientOptions, key: u8) {
        let configuration = Arc::clone(&options.setup.configuration);
        let identity = Arc::clone(&options.setup.identity);
        let mut reader = CountingReader {
            key: [key],
            bounds: Bounds::of(&configuration),
            until: Instant::now() + PATIENCE,
            answers: 0,
            frontiers: 0,
        };
        let mut config = ReactorConfig::default();
        options.tuning.carrier.apply(&mut config);
        let me = Party::Client(identity.public().client_id());
        let (scope, node) = (configuration.shared_scope(), NodeId(1));
        let public = configuration.member(node).unwrap().public;
        let mut reactor = Reactor::new(config, scope, identity, me, move |_| Some(public)).unwrap();
        let address = options.nodes[usize::from(node.0)].1.clone();
        reactor.net().dial(Party::Node(node), address);
        reactor.run(&mut reader).unwrap();
        assert_eq!(reader.answers, READS);
    }

    fn ask(&self, net: &mut Net, link: LinkId) {
        let (mut question, mut bytes) = (Vec::new(), Vec::new());
        Operation::Get { key: &self.key }.encode(&mut question);
        let query = Message::Query {
            number: self.answers + 1,
            floor: Decree::NONE,
            fresh: true,
            question: &question,
        };
        wire::encode(&query, &mut bytes);
        let _ = net.send(link, &bytes);
    }
}

impl Service for CountingReader {
    fn message(&mut self, net: &mut Net, link: LinkId, _from: Party, bytes: &[u8]) {
        let (_, bytes) = wire::split_epoch(bytes);
        match wire::decode(bytes, &Pool::new(0), &self.bounds).unwrap() {
            Message::Frontier { number, .. } => {
                assert!(self.frontiers < number && number <= self.answers + 1);
                self.frontiers = number;
            }
            Message::Answer { number, reply, .. } => {
                self.answers += 1;
                assert_eq!(number, self.answers);
                // A node that has not got the write yet has no value.
                if let KeyValueReply::Value(value) = KeyValueReply::decode(reply.unwrap()).unwrap()
                {
                    assert_eq!(value, self.key);
                }
                if self.answers < READS {
                    self.ask(net, link);
                }
            }
            _ => {}
        }
    }

    fn link_up(&mut self, net: &mut Net, link: LinkId, _party: Party) {
        self.ask(net, link);
    }

    fn link_down(&mut self, _net: &mut Net, _link: LinkId, _end: RemoteEnd, _why: &LinkDown) {}

    fn turn(&mut self, _net: &mut Net, _now: Instant) {}

    fn deadline(&self) -> Option<Instant> {
        Some(self.until)
    }

    fn stopping(&self) -> bool {
        self.answers == READS || Instant::now() >= self.until
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, future).await.unwrap() })
}

async fn store(options: &ClientOptions) -> Store {
    Store::new(Client::connect(options.clone()).await.unwrap(), PATIENCE)
}

#[test]
fn each_process_gets_the_answers_to_its_own_questions() {
    for lanes in [1, 2] {
        let options = NodeOptions {
            lanes,
            ..in_memory()
        };
        let cluster = Cluster::start_with(FaultModel::Lean, options);
        let mut options = cluster.client().options().unwrap();
        options.connect_timeout = Duration::from_secs(20);
        let options = &options;
        block_on(async {
            let store = store(options).await;
            for key in 0..PROCESSES {
                store.put(&[key], &[key]).await.unwrap();
            }
        });
        std::thread::scope(|scope| {
            for key in 0..PROCESSES {
                scope.spawn(move || CountingReader::run(options, key));
                scope.spawn(move || {
                    block_on(async {
                        let store = store(options).await;
                        for _ in 0..READS {
                            assert_eq!(store.get(&[key]).await.unwrap(), Some(vec![key]));
                        }
                    });
                });
            }
        });
    }
}
