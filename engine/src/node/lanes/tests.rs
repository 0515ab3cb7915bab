//! One arrival log gives one order, whichever lanes it came through.
//!
//! A cluster of six runs in memory without lanes, as nodes with one lane do. The test logs all
//! inputs of one node, turn by turn, and replays the log through real lanes, an order loop and an
//! execution loop on one thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant, SystemTime};

use twostep_crypto::{Identity, MacKey, authenticator_key};
use twostep_net::{Address, Idle, LinkId, Sleeper, WakeUp};

use super::chunk::Chunk;
use super::lane::{Lane, LaneCommand};
use super::order::OrderLoop;
use super::{COMMANDS_MAX, Loops};
use crate::configuration::Limits;
use crate::execution::executor::Executor;
use crate::machine::{Asker, To};
use crate::message::Message;
use crate::message::batch::{BundleWriter, Request, RequestKind};
use crate::message::wire::encode;
use crate::node::host::ports::Links;
use crate::node::host::replica_host::Host;
use crate::node::host::start::{Machines, Start, Surroundings};
use crate::node::host::status_collector::ROUND_TIME_MAX;
use crate::node::lifecycle::testnet::{TestnetPlan, client_folder, create, node_folder};
use crate::node::links::report::LinksReport;
use crate::node::observe::control::{self, Answer, Fault, REQUESTS_MAX};
use crate::node::setup::tunables::Durability;
use crate::node::{ClientFolder, NodeConfig, NodeOptions};
use crate::platform::{self, Entered, Next, Platform};
use crate::quorum::FaultModel;
use crate::store::key_value::{KeyValue, Operation};
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Party, Seq, SessionId, Time};

const NODES: u16 = 6;
const ROUNDS: u64 = 60;
/// Two clients with a bundle each round.
const CLIENTS: usize = 2;
const TURN: Duration = Duration::from_micros(100);

/// Its clocks stand still, and its tasks run when the test says so.
struct Manual(Instant, RefCell<Vec<Box<dyn FnMut() -> Next>>>);

impl Platform for Manual {
    fn now(&self) -> Instant {
        self.0
    }

    fn wall_clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_hours(1)
    }

    fn fill_random(&self, _: &mut [u8]) {}

    fn reserve(&self, _: &'static str) -> (usize, WakeUp) {
        (0, WakeUp::new(|| {}))
    }

    fn start(&self, _: usize, turn: Box<dyn FnMut() -> Next>) {
        self.1.borrow_mut().push(turn);
    }

    fn run_until(&self, _: &mut dyn FnMut() -> bool) {
        for mut turn in self.1.take() {
            if std::iter::repeat_with(&mut turn).find(|next| *next != Next::Now)
                != Some(Next::Never)
            {
                self.start(0, turn);
            }
        }
    }
}

fn run_tasks() {
    platform::wait_until(|| false, || unreachable!("no test has threads"));
}

struct Cluster {
    folder: tempfile::TempDir,
    start: Instant,
    _platform: Entered,
}

impl Cluster {
    fn new() -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let plan = TestnetPlan {
            mode: FaultModel::Fab,
            f: 1,
            learners: 4,
            admission: None,
            addresses: (0..NODES)
                .map(|node| Address::Socket(([127, 0, 0, 1], 20_000 + node).into()))
                .collect(),
            clients: CLIENTS,
            trusted_clients: 0,
            admins: (1, 1),
            limits: Limits {
                window: 16,
                checkpoint_every: 8,
                ..Limits::default()
            },
            options: NodeOptions::default(),
            carrier: twostep_net::Carrier::default(),
            tentative: false,
            misbehaviour: false,
            backup: None,
        };
        create(folder.path(), &plan).unwrap();
        let start = Instant::now();
        Cluster {
            folder,
            start,
            _platform: platform::enter(Rc::new(Manual(start, RefCell::default()))),
        }
    }

    /// A node that has never run, and allows faults.
    fn host(&self, node: u16, lanes: usize) -> Host {
        let file = node_folder(self.folder.path(), NodeId(node)).join("config.toml");
        let NodeConfig {
            cluster, identity, ..
        } = NodeConfig::load(&file, &[]).unwrap();
        let options = NodeOptions {
            durability: Durability::Memory,
            faults: true,
            lanes,
            ..NodeOptions::default()
        };
        let (folder, mut store) = (tempfile::tempdir().unwrap(), KeyValue::new());
        let configuration = Arc::clone(&cluster.configuration);
        let config = NodeConfig::of(folder.path(), cluster, &identity, options).unwrap();
        let start = Start::new(config, None, |_| None).unwrap();
        let checked = start.check(&mut store).unwrap();
        let around = Surroundings {
            waker: WakeUp::new(|| {}),
            listen: "127.0.0.1:1".parse().unwrap(),
            started: None,
            first_start: true,
            machines: Machines::Real(Box::new(|replica| Box::new(replica))),
        };
        start
            .host(
                Executor::new(&configuration, Box::new(store)),
                &checked,
                around,
            )
            .unwrap()
    }

    fn client(&self, client: usize) -> TestClient {
        let folder = ClientFolder::load(&client_folder(self.folder.path(), client)).unwrap();
        let configuration = folder.cluster.configuration;
        let (scope, identity) = (configuration.scope(), folder.identity);
        let id = identity.public().client_id();
        let key = |node: NodeId| {
            let public = configuration.member(node).unwrap().public;
            authenticator_key(&scope, &identity, &public, id, node).unwrap()
        };
        TestClient {
            keys: configuration.nodes().iter().map(key).collect(),
            scope,
            identity,
            session: SessionId::NONE,
        }
    }
}

struct TestClient {
    scope: twostep_crypto::Scope,
    identity: Arc<Identity>,
    keys: Vec<MacKey>,
    session: SessionId,
}

impl TestClient {
    fn party(&self) -> Party {
        Party::Client(self.identity.public().client_id())
    }

    /// The first bundle opens a session. The others put three values each.
    fn submit(&self, round: u64) -> Vec<u8> {
        let mut writer = BundleWriter::new(self.identity.public().client_id());
        let open = round == 0;
        for part in 0..if open { 1 } else { 3 } {
            let mut operation = Vec::new();
            if !open {
                let key = format!("key {}", (round + part) % 7);
                let put = Operation::Put {
                    key: key.as_bytes(),
                    value: &round.to_le_bytes(),
                };
                put.encode(&mut operation);
            }
            let kind = if open {
                RequestKind::Open
            } else {
                RequestKind::Operation
            };
            let seq = Seq(if open { 77 } else { 3 * round + part - 2 });
            assert!(writer.push(&Request {
                kind,
                session: self.session,
                seq,
                operation: &operation,
            }));
        }
        if open {
            writer.finish_signed(&self.scope, self.identity.signing());
        } else {
            writer.finish_mac(&self.scope, &self.keys);
        }
        let mut bytes = Vec::new();
        let message = Message::Submit {
            retry: round % 5 == 4,
            bundle: writer.bytes(),
        };
        encode(&message, &mut bytes);
        bytes
    }
}

/// The messages that a node sends.
#[derive(Default)]
struct Sent(Vec<(To, Vec<u8>)>);

impl Links for Sent {
    fn send(&mut self, to: To, message: &Message<'_>) {
        let mut bytes = Vec::new();
        encode(message, &mut bytes);
        self.0.push((to, bytes));
    }

    fn send_to_asker(&mut self, client: ClientId, _asker: Asker, message: &Message<'_>) {
        self.send(To::Client(client), message);
    }

    fn clients(&self) -> Vec<ClientId> {
        Vec::new()
    }
}

/// The messages that a node received in one turn.
type Turn = Vec<(Party, Vec<u8>)>;

/// The results that must not depend on lanes.
#[derive(Debug, PartialEq)]
struct Digests {
    learned: Decree,
    executed: Decree,
    chain: Digest,
    results: Digest,
    state: Digest,
}

fn digests(host: &Host) -> Digests {
    let report = host.machine.replica().unwrap().report();
    host.with_executor(|executor| Digests {
        learned: report.learned,
        executed: executor.executed(),
        chain: report.chain,
        results: executor.results(),
        state: executor.state_digest(),
    })
}

/// Runs the cluster. Returns the log and the results of `watched`.
fn record(cluster: &Cluster, watched: u16) -> (Vec<Turn>, Digests) {
    let mut nodes: Vec<_> = (0..NODES).map(|node| cluster.host(node, 1)).collect();
    let mut clients: Vec<_> = (0..CLIENTS).map(|client| cluster.client(client)).collect();
    let mut inboxes: Vec<VecDeque<(Party, Vec<u8>)>> = vec![VecDeque::new(); usize::from(NODES)];
    let mut log = Vec::new();
    let mut now = cluster.start;
    // In the last rounds, without requests, all nodes learn the rest.
    for round in 0..4 * (ROUNDS + 20) {
        if round % 4 == 0 && round < 4 * ROUNDS {
            for (index, client) in clients.iter_mut().enumerate() {
                if round == 4 {
                    let index = u32::try_from(index).unwrap();
                    let decree = Decree(1);
                    client.session = SessionId { decree, index };
                }
                // Clients send to all nodes: the leader orders a request, and all nodes look a
                // retry up.
                for inbox in &mut inboxes {
                    inbox.push_back((client.party(), client.submit(round / 4)));
                }
            }
        }
        now += TURN;
        for node in 0..NODES {
            let host = &mut nodes[usize::from(node)];
            let turn: Turn = inboxes[usize::from(node)].drain(..).collect();
            let mut sent = Sent::default();
            let time = host.time(now);
            for (from, bytes) in &turn {
                host.on_message(&mut sent, time, *from, Asker::default(), bytes);
            }
            host.turn(&mut sent, now);
            if node == watched {
                log.push(turn);
            }
            for (to, bytes) in sent.0 {
                if let To::Nodes(to) = to {
                    for to in to.iter() {
                        let from = Party::Node(NodeId(node));
                        inboxes[usize::from(to.0)].push_back((from, bytes.clone()));
                    }
                }
            }
        }
    }
    (log, digests(&nodes[usize::from(watched)]))
}

fn loops(cluster: &Cluster, node: u16, lanes: usize) -> Loops {
    let wakers = (0..lanes).map(|_| WakeUp::new(|| {})).collect();
    Loops::new(
        cluster.host(node, lanes.max(2)),
        wakers,
        Sleeper::new(Idle::default()),
    )
}

/// Replays a log through `lanes` lanes.
fn replay(cluster: &Cluster, node: u16, log: &[Turn], lanes: usize) -> (Digests, u64) {
    let Loops {
        lanes: mut all,
        mut order,
        ..
    } = loops(cluster, node, lanes);
    let mut now = cluster.start;
    for turn in log {
        now += TURN;
        let time = order.host.time(now);
        let mut waiting = turn.iter().peekable();
        while let Some((from, bytes)) = waiting.next() {
            let lane = lane_of(*from, lanes);
            all[lane].take(LinkId::NONE, *from, bytes);
            // The next messages of the same lane go into the same chunk.
            if waiting
                .peek()
                .is_some_and(|(next, _)| lane_of(*next, lanes) == lane)
            {
                continue;
            }
            all[lane].hand_over();
            while let Some(mut chunk) = order.links.lanes[lane].chunks.receive() {
                order.take(lane, &mut chunk, time);
                assert!(chunk.is_empty());
                // If there is no room, the lane makes a new chunk.
                let _ = order.links.lanes[lane].spent.send(chunk);
            }
        }
        run_tasks();
        order.turn(now);
    }
    run_tasks();
    order.turn(now);
    let prechecked = all.iter().map(|lane| lane.state.prechecked()).sum();
    (digests(&order.host), prechecked)
}

fn lane_of(from: Party, lanes: usize) -> usize {
    match from {
        Party::Node(node) => usize::from(node.0) % lanes,
        Party::Client(client) => usize::from(client.0[0]) % lanes,
    }
}

#[test]
fn one_arrival_log_gives_the_same_digests_with_any_number_of_lanes() {
    let cluster = Cluster::new();
    // The leader, and a node that follows it.
    for node in [0, 2] {
        let (log, without) = record(&cluster, node);
        assert!(
            without.learned.0 >= ROUNDS / 2 && without.executed == without.learned,
            "{without:?}"
        );
        for lanes in [1, 2, 4] {
            let (found, prechecked) = replay(&cluster, node, &log, lanes);
            assert_eq!(found, without, "node {node} with {lanes} lanes");
            assert!(prechecked >= ROUNDS, "lanes checked {prechecked} messages");
        }
    }
}

#[test]
fn chunks_keep_the_order_of_arrival() {
    let mut chunk = Chunk::default();
    let from = Party::Node(NodeId(3));
    for number in 0..10_u8 {
        chunk.push_bytes(LinkId::NONE, from, &vec![number; usize::from(number)]);
    }
    let lengths: Vec<usize> = chunk
        .drain()
        .map(|item| match item {
            super::chunk::Item::Bytes { bytes, .. } => bytes.len(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(lengths, (0..10).collect::<Vec<usize>>());
    chunk.clear();
    assert!(chunk.is_empty() && chunk.drain().next().is_none());
}

fn ask(order: &mut OrderLoop, request: control::Request) -> Receiver<Answer> {
    order.host.ask(&mut order.links, Time(0), request)
}

/// Takes all commands of a lane except outputs.
fn commands(lane: &Lane) -> Vec<LaneCommand> {
    let commands = std::iter::from_fn(|| lane.from_order.receive());
    commands
        .filter(|command| !matches!(command, LaneCommand::Output(_)))
        .collect()
}

/// The round that the lane has to report for.
fn round(lane: &Lane) -> u64 {
    match commands(lane)[..] {
        [LaneCommand::Report(round)] => round,
        ref other => panic!("expected a request for a report, found {other:?}"),
    }
}

fn links_report(client_links: usize) -> LinksReport {
    LinksReport {
        client_links,
        ..LinksReport::default()
    }
}

/// Fills the queue of a lane with outputs.
fn fill(order: &mut OrderLoop, lane: usize) {
    let sender = &order.links.lanes[lane].sender;
    for _ in 0..COMMANDS_MAX {
        let _ = sender.output(&Arc::default());
    }
    assert!(!sender.output(&Arc::default()), "the queue is full");
}

/// The links in the status that was asked for.
fn client_links(answer: &Receiver<Answer>) -> usize {
    match answer.try_recv() {
        Ok(Answer::Status(status)) => status.client_links,
        other => panic!("every loop has reported: {other:?}"),
    }
}

const STATUS: control::Request = control::Request::Status { digests: false };

#[test]
fn a_lane_that_had_no_room_gets_all_commands_except_outputs_later() {
    let cluster = Cluster::new();
    let mut loops = loops(&cluster, 0, 2);
    let now = cluster.start;
    fill(&mut loops.order, 0);
    let status = ask(&mut loops.order, STATUS);
    let cut = |peer| Fault {
        peer: Some(peer),
        cut: true,
        ..Fault::default()
    };
    for request in [
        control::Request::Fault(cut(1)),
        control::Request::Heal {},
        control::Request::Fault(cut(2)),
    ] {
        let _ = ask(&mut loops.order, request);
    }
    // A node connects at the full lane and then at the other one.
    let (link, party) = (LinkId::NONE, Party::Node(NodeId(1)));
    for lane in [0, 1] {
        let mut chunk = Chunk::default();
        chunk.push_up(link, party, None);
        loops
            .order
            .take(lane, &mut chunk, loops.order.host.time(now));
    }
    loops.order.turn(now);
    let at_once = commands(&loops.lanes[0]);
    assert!(at_once.is_empty(), "there was no room: {at_once:?}");
    // The lane has made room.
    loops.order.turn(now);
    let later = commands(&loops.lanes[0]);
    let [
        LaneCommand::Heal,
        LaneCommand::Fault(fault),
        LaneCommand::Close(closed),
        LaneCommand::Report(asked),
    ] = &later[..]
    else {
        panic!("{later:?}")
    };
    assert_eq!((*closed, fault, *asked), (link, &cut(2), 1));
    loops.lanes[0].send_report(1, links_report(1));
    loops.lanes[1].send_report(1, links_report(2));
    run_tasks();
    loops.order.turn(now);
    assert_eq!(client_links(&status), 3);
}

#[test]
fn the_node_refuses_faults_beyond_the_bound_of_a_lane() {
    let cluster = Cluster::new();
    let loops = loops(&cluster, 0, 2);
    let mut order = loops.order;
    fill(&mut order, 0);
    let mut refused = 0;
    for _ in 0..200 {
        let answer = ask(&mut order, control::Request::Fault(Fault::default()));
        order.turn(cluster.start);
        match answer.try_recv().unwrap() {
            Answer::Error(why) => {
                assert!(why.contains("lane 0 has not taken"), "{why}");
                refused += 1;
            }
            other => assert!(other == Answer::Done && refused == 0, "{other:?}"),
        }
    }
    assert_eq!(refused, 200 - 64);
}

#[test]
fn a_loop_that_does_not_report_fails_only_one_round() {
    let cluster = Cluster::new();
    let mut loops = loops(&cluster, 0, 2);
    let mut now = cluster.start;
    let first = ask(&mut loops.order, STATUS);
    loops.order.turn(now);
    assert_eq!(
        loops.order.host.collector.deadline(),
        Some(now + ROUND_TIME_MAX)
    );
    let hung = round(&loops.lanes[0]);
    let asked = round(&loops.lanes[1]);
    loops.lanes[1].send_report(asked, links_report(10));
    loops.order.turn(now);
    assert_eq!(first.try_recv(), Err(TryRecvError::Empty));
    now += ROUND_TIME_MAX;
    loops.order.turn(now);
    let Ok(Answer::Error(why)) = first.try_recv() else {
        panic!("the round has ended");
    };
    assert!(why.contains("from: lane 0, the execution loop;"), "{why}");
    assert_eq!(loops.order.host.collector.deadline(), None);

    // Requests wait while the execution loop works on the older report, up to a bound.
    let mut asked = Vec::new();
    // The readiness log waits, too.
    for _ in 1..REQUESTS_MAX {
        asked.push(ask(&mut loops.order, STATUS));
    }
    loops.order.turn(now);
    let beyond = ask(&mut loops.order, STATUS);
    loops.order.turn(now);
    assert!(matches!(beyond.try_recv(), Ok(Answer::Error(why)) if why.contains("too many")));
    run_tasks();
    loops.order.turn(now);
    run_tasks();
    let (newer, same) = (round(&loops.lanes[0]), round(&loops.lanes[1]));
    assert!(newer == same && newer != hung);
    // The late report of the failed round comes first, and does not count.
    loops.lanes[0].send_report(hung, links_report(100));
    loops.lanes[0].send_report(newer, links_report(1));
    loops.lanes[1].send_report(newer, links_report(2));
    for _ in 0..2 {
        loops.order.turn(now);
    }
    for answer in asked {
        assert_eq!(client_links(&answer), 3);
    }
}

#[test]
fn a_replaced_node_is_not_heard_until_its_lane_has_closed_the_link() {
    let cluster = Cluster::new();
    let Loops { mut order, .. } = loops(&cluster, 0, 2);
    let time = order.host.time(cluster.start);
    order.links.lanes[1].lag.on_epoch(NodeSet::one(NodeId(2)));
    // The host counts each of these empty messages that it gets.
    let mut chunk = Chunk::default();
    chunk.push_bytes(LinkId::NONE, Party::Node(NodeId(2)), &[]);
    chunk.push_bytes(LinkId::NONE, Party::Node(NodeId(3)), &[]);
    order.take(1, &mut chunk, time);
    assert_eq!(order.host.outbox.refused, 1);
    chunk.push_entered();
    chunk.push_bytes(LinkId::NONE, Party::Node(NodeId(2)), &[]);
    order.take(1, &mut chunk, time);
    assert_eq!(order.host.outbox.refused, 2);
}
