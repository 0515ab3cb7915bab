//! A cluster in one thread: replicas, executors and one client, with a queue in place of links.
//!
//! Benchmarks step it, and the [baseline](crate::baseline) records the messages of one operation in
//! it. The code is that of a node; only links, disks and the clock are left out. It has no host, because
//! that needs a folder and owns its state machine, and this one may borrow.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Identity, Party};
use twostep_engine::client::{
    AuthenticatorKeys, CallOutcome, ClientCore, ClientEffects, ClientSetup, ClientTuning,
    OpenError, SessionHandle,
};
use twostep_engine::clients::{Admins, ClientDirectory, ClientEntry};
use twostep_engine::configuration::{
    Admission, Configuration, Limits, Member, PROTOCOL_VERSION, Tuning,
};
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::{Effects, Event, Input, Machine, Question, Record, To};
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Batch, BundleWriter, Malformed, Request, RequestKind};
use twostep_engine::message::wire::{Bounds, decode, encode};
use twostep_engine::node::testnet::roles_of;
use twostep_engine::protocol::client_auth::verifier::RequestVerifier;
use twostep_engine::protocol::{DiskHistory, Replica, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, RecordSeq, Seq, SessionId, Time};
use twostep_net::pool::{Body, Pool};

/// The seed of the client's identity, above those of nodes.
const CLIENT_SEED: u8 = 200;

/// A session for messages that no cluster reads.
pub const SESSION: SessionId = SessionId {
    decree: Decree(1),
    index: 0,
};

/// A node verifies a bounded number of a peer's signatures in a given time. With much shorter turns,
/// the checkpoints would exceed that, and the order would wait for a retransmission.
const TURN: Duration = Duration::from_micros(100);

/// A cluster whose time moves by 100 µs each turn.
pub struct InMemoryCluster<S: StateMachine> {
    client: Party,
    core: ClientCore,
    nodes: Vec<Node<S>>,
    mail: Mail,
    bounds: Bounds,
    pool: Pool,
    now: Time,
    events: ClientEvents,
}

struct Node<S: StateMachine> {
    replica: Replica,
    executor: Executor<S>,
    /// Decrees that wait for their execution.
    learned: VecDeque<(Decree, Batch)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedMessage {
    pub from: Party,
    pub to: Party,
    pub bytes: Vec<u8>,
    /// How many of the recorded messages the sender had received before it sent this one.
    pub received_before: usize,
}

/// The messages of some calls that were made together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    /// In the order of their sending, which is also that of their arrival.
    pub messages: Vec<RecordedMessage>,
    /// How many messages the client had received when the last call ended.
    pub ended_after: usize,
}

/// The identity with this seed; node N has the seed N + 1.
pub fn identity(seed: u8) -> Identity {
    Identity::from_seed([seed; 32])
}

pub(crate) fn node_identity(node: usize) -> Identity {
    identity(u8::try_from(node + 1).expect("fewer nodes than the client's seed"))
}

pub(crate) fn client_identity() -> Identity {
    identity(CLIENT_SEED)
}

/// The members of the production layout.
pub fn members(model: FaultModel, f: usize) -> Vec<Member> {
    let member = |node: usize| Member {
        roles: roles_of(model, f, model.learners(f), node),
        public: node_identity(node).public(),
    };
    (0..model.acceptors(f)).map(member).collect()
}

/// A cluster with the default limits.
pub fn configuration(model: FaultModel, f: usize) -> Arc<Configuration> {
    configuration_with(model, f, Limits::default())
}

pub(crate) fn configuration_with(
    model: FaultModel,
    f: usize,
    limits: Limits,
) -> Arc<Configuration> {
    let (admission, members) = (Admission::cheapest(model), members(model, f));
    let clients = ClientDirectory::new([ClientEntry::new(client_identity().public())]);
    let configuration = Configuration::new(model, f, members, limits, admission, [0; 16])
        .and_then(|one| one.with_clients(clients, Admins::default()));
    Arc::new(
        configuration
            .expect("a sound configuration")
            .with_version(PROTOCOL_VERSION),
    )
}

pub fn client(configuration: &Arc<Configuration>) -> ClientSetup {
    let identity = Arc::new(client_identity());
    let keys = AuthenticatorKeys::derive(configuration, &identity).expect("sound keys");
    ClientSetup {
        configuration: Arc::clone(configuration),
        identity,
        keys,
        tuning: ClientTuning::default(),
        seed: 1,
    }
}

/// A batch of one request with an operation of this size, and without any proof.
pub fn batch_of(configuration: &Configuration, operation_bytes: usize) -> Batch {
    let scope = configuration.scope();
    let mut writer = BundleWriter::new(client_identity().public().client_id());
    let pushed = writer.push(&Request {
        kind: RequestKind::Operation,
        session: SESSION,
        seq: Seq(1),
        operation: &vec![7; operation_bytes],
    });
    assert!(pushed, "one request fits into a bundle");
    let mut body = [&[0; 8][..], &1_u32.to_le_bytes()].concat();
    body.extend_from_slice(writer.finish_bare(&scope));
    let (body, limits) = (Body::from_vec(body), configuration.limits());
    Batch::parse(body, &scope, limits, |_, _| Ok::<(), Malformed>(())).expect("a well-formed body")
}

impl<S: StateMachine> InMemoryCluster<S> {
    /// A cluster of the production layout whose nodes have never run.
    pub fn new(model: FaultModel, f: usize, state_machine: impl Fn() -> S) -> InMemoryCluster<S> {
        InMemoryCluster::of(&configuration(model, f), Tuning::default(), state_machine)
    }

    pub(crate) fn of(
        configuration: &Arc<Configuration>,
        tuning: Tuning,
        state_machine: impl Fn() -> S,
    ) -> InMemoryCluster<S> {
        let setup = client(configuration);
        let client = Party::Client(setup.identity.public().client_id());
        let pool = Pool::default();
        let verifier = |node, identity: &Arc<Identity>| {
            RequestVerifier::new(configuration, node, Arc::clone(identity))
        };
        let identity = |node: NodeId| Arc::new(node_identity(usize::from(node.0)));
        let node = |node: NodeId| Node {
            replica: Replica::new(Setup {
                configuration: Arc::clone(configuration),
                me: node,
                identity: identity(node),
                verifier: Arc::new(verifier(node, &identity(node)).expect("sound keys")),
                tuning,
                pool: pool.clone(),
                disk_history: DiskHistory::Fresh,
            })
            .expect("sound keys"),
            executor: Executor::new(configuration, state_machine()),
            learned: VecDeque::new(),
        };
        let nodes = configuration.nodes();
        let mut core = ClientCore::new(setup);
        nodes.iter().for_each(|node| core.link_up(node));
        InMemoryCluster {
            client,
            core,
            nodes: nodes.iter().map(node).collect(),
            mail: Mail::default(),
            bounds: Bounds::of(configuration),
            pool,
            now: Time(1),
            events: ClientEvents::default(),
        }
    }

    pub(crate) fn newest_decree(&self) -> Decree {
        self.nodes[0].executor.executed()
    }

    pub(crate) fn disturbances(&self) -> u64 {
        self.mail.disturbances
    }

    pub fn open(&mut self) -> SessionHandle {
        let opening = self.core.open_session(0, self.now);
        opening.expect("room for a session");
        self.settle();
        self.events.opened.pop().expect("the session opens")
    }

    /// Makes `count` calls of one session in one bundle, and delivers messages until all have
    /// ended.
    pub fn commit(&mut self, session: SessionHandle, operation: &[u8], count: usize) {
        let before = self.call(session, operation, count);
        self.settle();
        let committed = self.events.committed - before;
        assert_eq!(committed, count, "every call commits");
    }

    /// Does what [`commit`](Self::commit) does, and records the messages. Each message makes a turn
    /// of its own, as it does where nothing else is under way.
    pub fn record(&mut self, session: SessionHandle, operation: &[u8], count: usize) -> Recording {
        let before = self.call(session, operation, count);
        let mut messages: Vec<RecordedMessage> = Vec::new();
        let mut received: BTreeMap<Party, usize> = BTreeMap::new();
        self.flush();
        self.record_sent(&received, &mut messages);
        let (mut next, mut ended_after) = (0, 0);
        while let Some(message) = messages.get(next) {
            next += 1;
            let to = message.to;
            let received_now = received.entry(to).or_default();
            *received_now += 1;
            let received_now = *received_now;
            self.deliver(message.from, to, &message.bytes);
            match to {
                Party::Node(node) => self.step(usize::from(node.0), Input::Tick),
                Party::Client(_) if self.events.committed - before < count => {
                    ended_after = received_now + 1;
                }
                Party::Client(_) => {}
            }
            self.record_sent(&received, &mut messages);
        }
        let committed = self.events.committed - before;
        assert_eq!(committed, count, "every call commits");
        Recording {
            messages,
            ended_after,
        }
    }

    /// Makes calls; how many had committed before.
    fn call(&mut self, session: SessionHandle, operation: &[u8], count: usize) -> usize {
        for _ in 0..count {
            let call = self.core.call(session, operation, 0, self.now);
            call.expect("room for a call");
        }
        self.events.committed
    }

    /// Moves new messages from the queue to the record.
    fn record_sent(
        &mut self,
        received: &BTreeMap<Party, usize>,
        messages: &mut Vec<RecordedMessage>,
    ) {
        let sent = self.mail.queue.drain(..);
        messages.extend(sent.map(|(from, to, bytes)| RecordedMessage {
            from,
            to,
            bytes,
            received_before: received.get(&from).copied().unwrap_or(0),
        }));
    }

    /// Delivers messages until no party sends any more.
    fn settle(&mut self) {
        self.flush();
        while !self.mail.queue.is_empty() {
            while let Some((from, to, bytes)) = self.mail.queue.pop_front() {
                self.deliver(from, to, &bytes);
                self.mail.spare.push(bytes);
            }
            (0..self.nodes.len()).for_each(|node| self.step(node, Input::Tick));
        }
    }

    fn flush(&mut self) {
        self.now = self.now + TURN;
        let (me, mail, events) = (self.client, &mut self.mail, &mut self.events);
        self.core
            .flush(self.now, &mut ClientOutput { me, mail, events });
    }

    fn deliver(&mut self, from: Party, to: Party, bytes: &[u8]) {
        let message = decode(bytes, &self.pool, &self.bounds).expect("encoded messages decode");
        match (from, to) {
            (Party::Node(from), Party::Client(_)) => {
                let (mail, events) = (&mut self.mail, &mut self.events);
                let mut output = ClientOutput {
                    me: to,
                    mail,
                    events,
                };
                self.core.on_message(self.now, from, &message, &mut output);
            }
            (_, Party::Node(to)) => self.step(usize::from(to.0), Input::Message { from, message }),
            (Party::Client(_), Party::Client(_)) => {
                unreachable!("clients do not talk to each other")
            }
        }
    }

    /// Steps a node until it has nothing to do. Records are durable at once, and decrees executed.
    fn step(&mut self, index: usize, input: Input<'_>) {
        let me = Party::Node(NodeId(u16::try_from(index).expect("few nodes")));
        let Node {
            replica,
            executor,
            learned,
        } = &mut self.nodes[index];
        let mut output = NodeOutput {
            me,
            mail: &mut self.mail,
            stored: None,
            learned,
        };
        replica.step(self.now, input, &mut output);
        loop {
            if let Some(stored) = output.stored.take() {
                replica.step(self.now, Input::Stored(stored), &mut output);
            } else if let Some((decree, batch)) = output.learned.pop_front() {
                let executed = executor.execute(decree, &batch);
                executed.feed(decree, |input| {
                    replica.step(self.now, input, &mut output);
                });
            } else {
                return;
            }
        }
    }
}

/// Messages under way, and buffers of those that arrived.
#[derive(Default)]
struct Mail {
    /// From, to, bytes.
    queue: VecDeque<(Party, Party, Vec<u8>)>,
    spare: Vec<Vec<u8>>,
    disturbances: u64,
}

impl Mail {
    fn send(&mut self, from: Party, to: Party, message: &Message<'_>) {
        // With room for any small message, a buffer never grows for the next one.
        let mut bytes = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(4096));
        bytes.clear();
        encode(message, &mut bytes);
        self.queue.push_back((from, to, bytes));
    }
}

struct NodeOutput<'a> {
    me: Party,
    mail: &'a mut Mail,
    stored: Option<RecordSeq>,
    learned: &'a mut VecDeque<(Decree, Batch)>,
}

impl Effects for NodeOutput<'_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        match to {
            To::Nodes(nodes) => {
                for node in nodes.iter() {
                    self.mail.send(self.me, Party::Node(node), message);
                }
            }
            To::Client(client) => self.mail.send(self.me, Party::Client(client), message),
        }
    }

    fn store(&mut self, seq: RecordSeq, _: &Record) {
        self.stored = Some(seq);
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        self.learned.push_back((decree, batch.clone()));
    }

    fn ask(&mut self, _: Question) {
        self.mail.disturbances += 1;
    }

    fn observe(&mut self, event: Event) {
        self.mail.disturbances += u64::from(matches!(
            event,
            Event::Refused { .. } | Event::Retransmitted(_)
        ));
    }
}

#[derive(Default)]
struct ClientEvents {
    opened: Vec<SessionHandle>,
    committed: usize,
}

struct ClientOutput<'a> {
    me: Party,
    mail: &'a mut Mail,
    events: &'a mut ClientEvents,
}

impl ClientEffects for ClientOutput<'_> {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        for node in to.iter() {
            self.mail.send(self.me, Party::Node(node), message);
        }
    }

    fn opened(&mut self, session: SessionHandle, _: u64, result: Result<SessionId, OpenError>) {
        result.expect("the session opens");
        self.events.opened.push(session);
    }

    fn done(&mut self, _: SessionHandle, _: u64, outcome: CallOutcome<'_>) {
        let committed = matches!(outcome, CallOutcome::Committed { .. });
        assert!(committed, "{outcome:?}");
        self.events.committed += 1;
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::execution::null::Null;

    use super::*;

    /// The benchmark `step` makes many more.
    #[test]
    fn more_checkpoints_pass_than_a_node_would_verify_at_once() {
        let mut cluster = InMemoryCluster::new(FaultModel::Fab, 1, Null::default);
        let session = cluster.open();
        (0..6400).for_each(|_| cluster.commit(session, b"tea", 1));
        assert!(cluster.newest_decree() > Decree(6400));
    }
}
