//! The common path allocates nothing once it is warm. The allocator counts while a whole cluster
//! runs in one thread: from the client's call through the codec to its f+1 equal replies.

#[path = "../../net/tests/counting/mod.rs"]
mod counting;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::client::{
    CallOutcome, ClientCore, ClientEffects, ClientSetup, OpenError, SessionHandle,
};
use twostep_engine::configuration::{Configuration, Tuning};
use twostep_engine::execution::executor::Executor;
use twostep_engine::machine::{Effects, Event, Input, Machine, Question, Record, To};
use twostep_engine::message::Message;
use twostep_engine::message::batch::Batch;
use twostep_engine::message::wire::{self, Bounds};
use twostep_engine::protocol::Replica;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, RecordSeq, SessionId, Time};
use twostep_net::pool::{Body, Pool};
use twostep_sim::factory::replica;
use twostep_sim::testing::{limits, setup};
use twostep_sim::topology::{Topology, client_identity, configuration};
use twostep_sim::workload;

/// K: as many decrees pass between two checkpoints, which may allocate: they sign and collect.
const CHECKPOINT_EVERY: u64 = 64;
/// Calls per decree, all of one session.
const CALLS: u64 = 16;

/// Messages that are sent and not delivered yet, and the memory that encodes them.
struct Links {
    pool: Pool,
    scratch: Vec<u8>,
    waiting: VecDeque<(Party, Party, Body)>,
}

impl Links {
    fn send(&mut self, from: Party, to: impl Iterator<Item = Party>, message: &Message<'_>) {
        self.scratch.clear();
        wire::encode(message, &mut self.scratch);
        let body = self.pool.copy(&self.scratch);
        self.waiting.extend(to.map(|to| (from, to, body.clone())));
    }
}

struct Node {
    id: NodeId,
    machine: Replica,
    executor: Executor<KeyValue>,
    delivered: VecDeque<(Decree, Batch)>,
    stored: Option<RecordSeq>,
}

struct Sink<'a> {
    id: NodeId,
    links: &'a mut Links,
    delivered: &'a mut VecDeque<(Decree, Batch)>,
    stored: &'a mut Option<RecordSeq>,
}

impl Effects for Sink<'_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        let from = Party::Node(self.id);
        match to {
            To::Nodes(nodes) => self
                .links
                .send(from, nodes.iter().map(Party::Node), message),
            To::Client(client) => {
                let client = std::iter::once(Party::Client(client));
                self.links.send(from, client, message);
            }
        }
    }

    fn store(&mut self, seq: RecordSeq, _record: &Record) {
        *self.stored = Some(seq);
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        self.delivered.push_back((decree, batch.clone()));
    }

    fn ask(&mut self, _question: Question) {
        panic!("nobody retries");
    }

    fn observe(&mut self, event: Event) {
        let calm = !matches!(event, Event::Refused { .. } | Event::Retransmitted(_));
        assert!(calm, "{event:?}");
    }
}

impl Node {
    /// Steps the machine, and stores and executes at once what follows.
    fn take(&mut self, input: Input<'_>, links: &mut Links) {
        let Node {
            id,
            machine,
            executor,
            delivered,
            stored,
        } = self;
        let now = Time(1);
        let mut sink = Sink {
            id: *id,
            links,
            delivered,
            stored,
        };
        machine.step(now, input, &mut sink);
        loop {
            if let Some(seq) = sink.stored.take() {
                machine.step(now, Input::Stored(seq), &mut sink);
            } else if let Some((decree, batch)) = sink.delivered.pop_front() {
                let executed = executor.execute(decree, &batch);
                executed.feed(decree, |input| {
                    machine.step(now, input, &mut sink);
                });
            } else {
                return;
            }
        }
    }
}

#[derive(Default)]
struct Caller {
    opened: Option<SessionHandle>,
    committed: u64,
}

struct ClientSink<'a> {
    party: Party,
    links: &'a mut Links,
    caller: &'a mut Caller,
}

impl ClientEffects for ClientSink<'_> {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        let nodes = to.iter().map(Party::Node);
        self.links.send(self.party, nodes, message);
    }

    fn opened(
        &mut self,
        session: SessionHandle,
        _token: u64,
        result: Result<SessionId, OpenError>,
    ) {
        result.expect("nothing stands in the way of a session");
        self.caller.opened = Some(session);
    }

    fn done(&mut self, _session: SessionHandle, _token: u64, outcome: CallOutcome<'_>) {
        let committed = matches!(outcome, CallOutcome::Committed { .. });
        assert!(committed, "{outcome:?}");
        self.caller.committed += 1;
    }
}

struct Cluster {
    nodes: Vec<Node>,
    client: ClientCore,
    caller: Caller,
    bounds: Bounds,
    links: Links,
    operation: Vec<u8>,
}

impl Cluster {
    fn new(model: FaultModel) -> Cluster {
        // Snapshots have a cost of their own, which this test does not measure.
        let limits = limits(
            2 * CHECKPOINT_EVERY,
            CHECKPOINT_EVERY,
            1024 * CHECKPOINT_EVERY,
        );
        let configuration =
            Arc::new(configuration(model, 1, Topology::Shared, limits).expect("sound limits"));
        let pool = Pool::default();
        let nodes = configuration
            .nodes()
            .iter()
            .map(|id| node(&configuration, &pool, id))
            .collect();
        let setup = ClientSetup::new(Arc::clone(&configuration), client_identity(0), 1)
            .expect("sound keys");
        let mut client = ClientCore::new(setup);
        for node in configuration.nodes().iter() {
            client.link_up(node);
        }
        Cluster {
            nodes,
            client,
            caller: Caller::default(),
            bounds: Bounds::of(&configuration),
            links: Links {
                pool,
                scratch: Vec::with_capacity(1 << 16),
                waiting: VecDeque::with_capacity(1024),
            },
            operation: workload::increment(1),
        }
    }

    /// Sends what the client has to send, and delivers messages until there are none left.
    fn settle(&mut self) {
        let Cluster {
            nodes,
            client,
            caller,
            bounds,
            links,
            ..
        } = self;
        let party = Party::Client(client.client());
        let mut sink = ClientSink {
            party,
            links,
            caller,
        };
        client.flush(Time(1), &mut sink);
        while !sink.links.waiting.is_empty() {
            while let Some((from, to, bytes)) = sink.links.waiting.pop_front() {
                let pool = sink.links.pool.clone();
                let message = wire::decode(&bytes, &pool, bounds).expect("what was encoded");
                match (from, to) {
                    (from, Party::Node(node)) => {
                        let input = Input::Message { from, message };
                        nodes[usize::from(node.0)].take(input, sink.links);
                    }
                    (Party::Node(node), Party::Client(_)) => {
                        client.on_message(Time(1), node, &message, &mut sink);
                    }
                    (Party::Client(_), Party::Client(_)) => {
                        unreachable!("clients do not talk to each other")
                    }
                }
            }
            for node in nodes.iter_mut() {
                node.take(Input::Tick, sink.links);
            }
        }
    }

    /// One decree: a bundle of calls, ordered, executed, answered.
    fn round(&mut self) {
        let session = self.caller.opened.expect("the session is open");
        let before = self.caller.committed;
        for call in 0..CALLS {
            self.client
                .call(session, &self.operation, call, Time(1))
                .expect("there is room");
        }
        self.settle();
        let committed = self.caller.committed - before;
        assert_eq!(committed, CALLS, "every call is committed at once");
    }

    fn executed(&self) -> Decree {
        self.nodes[0].executor.executed()
    }
}

fn node(configuration: &Arc<Configuration>, pool: &Pool, id: NodeId) -> Node {
    // T0 is an hour and time stands still, so nothing is retransmitted. The log is short, so it is
    // full soon.
    let tuning = Tuning {
        t0: Duration::from_secs(3600),
        log_bytes_max: 64 << 10,
        ..Tuning::default()
    };
    Node {
        id,
        machine: replica(setup(configuration, id, tuning, pool)),
        executor: Executor::new(configuration, KeyValue::new()),
        delivered: VecDeque::with_capacity(64),
        stored: None,
    }
}

fn common_path_allocates_nothing(model: FaultModel) {
    let mut cluster = Cluster::new(model);
    cluster
        .client
        .open_session(0, Time(1))
        .expect("the first session");
    cluster.settle();
    while cluster.executed() < Decree(4 * CHECKPOINT_EVERY + 1) {
        cluster.round();
    }
    let before = counting::allocations();
    while cluster.executed() < Decree(5 * CHECKPOINT_EVERY - 1) {
        cluster.round();
    }
    let allocations = counting::allocations() - before;
    assert_eq!(allocations, 0, "{model}: between two checkpoints");

    // Checkpoints are signed, sent and collected: a bounded amount of work every K decrees.
    while cluster.executed() < Decree(6 * CHECKPOINT_EVERY - 1) {
        cluster.round();
    }
    let per_checkpoint = counting::allocations() - before;
    println!("{model}: {per_checkpoint} allocations per checkpoint");
    assert!((1..1000).contains(&per_checkpoint), "{model}");
}

/// One test for both modes: the counter is one for the whole process.
#[test]
fn the_common_path_allocates_nothing_once_warm() {
    common_path_allocates_nothing(FaultModel::Fab);
    common_path_allocates_nothing(FaultModel::Crash);
}
