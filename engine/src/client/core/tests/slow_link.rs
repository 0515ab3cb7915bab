//! A client in simulated time. All its links share one queue in each direction, and the nodes are played.

use std::collections::BTreeMap;

use super::*;

const MS: Duration = Duration::from_millis(1);
const ONE_WAY: Duration = Duration::from_millis(10);
const DETOUR: Duration = Duration::from_millis(80);
const NODES: usize = 4;
const LARGE: usize = 100_000;
const REPLY: usize = 60_000;
/// Bytes per second.
const SLOW: u64 = 125_000;
const FAST: u64 = 125_000_000;

enum Due {
    /// A question reaches its node.
    Question(u16, u64),
    Receipt(u16, u64),
    Reply(u16, u64),
}

/// A bundle that the client gave to its links.
struct Submitted {
    at: Time,
    to: NodeSet,
    retry: bool,
    /// The bytes of earlier bundles that had not left then.
    queued: u64,
}

#[derive(Default)]
struct Links {
    now: Time,
    rate: u64,
    /// When the uplink and the downlink are free.
    free_at: [Time; 2],
    due: BTreeMap<(Time, usize), Due>,
    events: usize,
    submitted: Vec<Submitted>,
    /// These nodes give no receipts.
    silent: NodeSet,
    /// The numbers of all questions.
    asked: Vec<u64>,
    /// The receipts of these nodes take [`DETOUR`] longer.
    distant: NodeSet,
    ended: usize,
}

impl Links {
    /// Returns when the bytes arrive.
    fn carry(&mut self, direction: usize, bytes: usize) -> Time {
        let takes = Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.rate);
        self.free_at[direction] = self.free_at[direction].max(self.now) + takes;
        self.free_at[direction] + ONE_WAY
    }

    fn schedule(&mut self, direction: usize, bytes: usize, due: Due) {
        let is_distant =
            matches!(due, Due::Receipt(node, _) if self.distant.contains(NodeId(node)));
        let at = self.carry(direction, bytes) + DETOUR * u32::from(is_distant);
        self.events += 1;
        self.due.insert((at, self.events), due);
    }

    fn retries(&self) -> impl Iterator<Item = &Submitted> {
        self.submitted.iter().filter(|bundle| bundle.retry)
    }
}

impl ClientEffects for Links {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        match *message {
            Message::Submit { retry, bundle } => {
                let waits = self.free_at[0].since(self.now).as_millis();
                self.submitted.push(Submitted {
                    at: self.now,
                    to,
                    retry,
                    queued: u64::try_from(waits).unwrap() * self.rate / 1000,
                });
                self.carry(0, bundle.len() * to.len());
            }
            Message::AskFrontier { number } => {
                self.asked.push(number);
                for node in to.minus(self.silent).iter() {
                    self.schedule(0, 0, Due::Question(node.0, number));
                }
            }
            _ => {}
        }
    }

    fn opened(&mut self, _: SessionHandle, _: u64, _: Result<SessionId, OpenError>) {}

    fn done(&mut self, _: SessionHandle, _: u64, _: CallOutcome<'_>) {
        self.ended += 1;
    }

    fn answered(&mut self, _: u64, _: ReadOutcome<'_>) {}
}

struct Scene {
    client: TestClient,
    links: Links,
}

impl Scene {
    fn new(rate: u64) -> Scene {
        let limits = Limits::default();
        let configuration = Arc::new(cluster(FaultModel::Lean, 1, Admission::Signed, limits));
        let mut client = TestClient::new();
        let identity = client.sink.identity.clone();
        let mut setup = ClientSetup::new(configuration.clone(), identity, SEED).unwrap();
        setup.tuning.deadline = Duration::from_secs(60);
        client.core = ClientCore::new(setup);
        assert_eq!(configuration.nodes().len(), NODES);
        for node in configuration.nodes().iter() {
            client.core.link_up(node);
        }
        client.sink.configuration = configuration;
        client.open_session();
        let links = Links {
            now: client.now,
            rate,
            ..Links::default()
        };
        Scene { client, links }
    }

    fn call(&mut self, bytes: usize) -> u64 {
        self.client.now = self.links.now;
        self.client.call(&vec![7; bytes], 0)
    }

    fn answer(&mut self, seq: u64) {
        let bytes = entry(SESSION, seq, seq + 3, Outcome::Executed(b""));
        self.client.now = self.links.now;
        self.client.receive_replies(&[0, 1], &bytes);
    }

    fn run(&mut self, lasting: Duration) {
        let (core, links) = (&mut self.client.core, &mut self.links);
        let end = links.now + lasting;
        while links.now < end {
            let now = links.now;
            while let Some(due) = links.due.first_entry().filter(|it| it.key().0 <= now) {
                match due.remove() {
                    Due::Question(node, number) => links.schedule(1, 0, Due::Receipt(node, number)),
                    Due::Receipt(node, number) => {
                        let decree = Decree::NONE;
                        let receipt = Message::Frontier { number, decree };
                        core.on_message(now, NodeId(node), &receipt, links);
                    }
                    Due::Reply(node, seq) => {
                        let bytes =
                            entry(SESSION, seq, seq + 3, Outcome::Executed(&vec![1; REPLY]));
                        let replies = Message::Replies {
                            regency: Regency(0),
                            entries: ReplyEntries::new(&bytes),
                        };
                        core.on_message(now, NodeId(node), &replies, links);
                    }
                }
            }
            if core.deadline().is_some_and(|at| at <= now) {
                core.flush(now, links);
                assert!(core.deadline().is_none_or(|at| at > now), "it never rests");
            }
            links.now = now + MS;
        }
    }
}

#[test]
fn no_copy_of_a_large_call_waits_behind_another() {
    let mut scene = Scene::new(SLOW);
    scene.call(LARGE);
    scene.run(20_000 * MS);
    let queued = Vec::from_iter(scene.links.retries().map(|retry| retry.queued));
    assert!(
        queued.len() >= 3 && queued.iter().all(|bytes| *bytes == 0),
        "{queued:?}"
    );
}

#[test]
fn a_short_call_passes_a_burst_of_its_own_client() {
    let mut client = Scene::new(FAST).client;
    let (burst, other) = (client.session, SessionId::new(4, 0));
    let light = client.core.open_session(1, client.now).unwrap();
    let nonce = client.flush()[0].seq;
    client.answers_open(&[0, 1], nonce, 4, Outcome::Opened(other));
    let batch = std::sync::Arc::new(vec![7; LARGE]);
    let called = client.core.call_shared(burst, &batch, 0, client.now);
    called.unwrap();
    for (session, bytes) in [(burst, LARGE), (light, 10)] {
        let called = client.core.call(session, &vec![7; bytes], 0, client.now);
        called.unwrap();
    }
    assert_eq!(client.flush()[0].session, other);
}

#[test]
fn the_retries_of_many_small_calls_do_not_pile_up() {
    let mut scene = Scene::new(SLOW);
    for _ in 0..60 {
        scene.call(2000);
    }
    scene.run(30_000 * MS);
    let queued = scene.links.retries().map(|retry| retry.queued).max();
    assert!(queued.is_some_and(|bytes| bytes <= 60 * 2000), "{queued:?}");
}

#[test]
fn a_call_is_not_retried_while_its_large_reply_is_in_flight() {
    let mut scene = Scene::new(FAST);
    let retries = [1, 2].map(|calls| {
        let seq = scene.call(10);
        scene.run(2 * ONE_WAY);
        // The first reply shows that replies are large. Then the link becomes slow.
        scene.links.rate = if calls == 1 { FAST } else { SLOW };
        for node in 0..3 {
            scene.links.schedule(1, REPLY, Due::Reply(node, seq));
        }
        scene.run(3000 * MS);
        assert_eq!(scene.links.ended, calls);
        scene.links.retries().count()
    });
    assert_eq!(retries, [0, 0]);
}

/// One call in twenty is slow, and the others take 300 ms. So each hurried call seems to gain by its retry.
#[test]
fn a_client_stops_hurrying_when_its_retries_fill_its_link() {
    let mut scene = Scene::new(SLOW * 50);
    for number in 0..60 {
        let seq = scene.call(2 * LARGE);
        scene.run(if number % 20 == 5 { 600 * MS } else { 300 * MS });
        let bytes = entry(SESSION, seq, seq + 3, Outcome::Executed(b""));
        scene.client.now = scene.links.now;
        scene.client.receive_replies(&[0, 1], &bytes);
    }
    let retries = scene.links.retries().count();
    assert!(retries <= 6, "{retries}");
}

/// Its first large call was slow, and was retried.
fn in_a_hurry(distant: NodeSet) -> Scene {
    let mut scene = Scene::new(FAST);
    scene.links.distant = distant;
    let seq = scene.call(LARGE);
    scene.run(600 * MS);
    scene.answer(seq);
    assert_eq!(scene.links.retries().count(), 1);
    scene
}

#[test]
fn a_leader_that_withholds_its_receipt_does_not_make_a_distant_node_look_like_a_full_link() {
    let mut scene = in_a_hurry(NodeSet::one(NodeId(3)));
    scene.links.silent = NodeSet::one(NodeId(0));
    scene.call(LARGE);
    scene.run(400 * MS);
    assert_eq!(scene.links.retries().count(), 2);
}

#[test]
fn a_withheld_receipt_does_not_combine_with_a_slow_one_of_the_past() {
    let mut scene = in_a_hurry(NodeSet::EMPTY);
    scene.links.silent = NodeSet::one(NodeId(0));
    scene.links.distant = NodeSet::one(NodeId(3));
    let seq = scene.call(LARGE);
    scene.run(400 * MS);
    scene.answer(seq);
    scene.run(1000 * MS);
    let number = *scene.links.asked.last().unwrap();
    scene.links.schedule(1, 0, Due::Receipt(0, number));
    scene.run(100 * MS);
    assert_eq!(scene.links.retries().count(), 2);
    scene.call(1);
    scene.run(300 * MS);
    assert_eq!(scene.links.retries().count(), 3);
}

#[test]
fn a_hurried_retry_does_not_leave_once_its_receipts_show_a_full_link() {
    let mut scene = in_a_hurry(NodeSet::EMPTY);
    scene.links.rate = SLOW * 3;
    scene.call(LARGE);
    scene.run(400 * MS);
    assert_eq!(scene.links.retries().count(), 1);
    scene.run(1000 * MS);
    assert_eq!(scene.links.retries().count(), 2, "its time-out still holds");
}

#[test]
fn no_liar_holds_a_large_call_back_for_longer_than_a_hurry() {
    for liar in (0..4).map(NodeId) {
        let mut scene = Scene::new(FAST);
        scene.links.silent = NodeSet::one(liar);
        let began = scene.links.now;
        scene.call(LARGE);
        scene.run(1000 * MS);
        let first = scene.links.retries().next().expect("it retries");
        let bound = scene.client.core.tuning.retry * 5 / 2 + 3 * ONE_WAY;
        assert!(
            first.at.since(began) <= bound,
            "{:?}",
            first.at.since(began)
        );
        assert_eq!(first.to.len(), NODES);
    }
}

#[test]
fn a_leader_that_keeps_refusing_a_large_call_does_not_hold_its_retry_back() {
    let mut scene = Scene::new(FAST);
    scene.call(LARGE);
    for _ in 0..100 {
        scene.run(MS);
        scene.client.now = scene.links.now;
        scene.client.busy(0, 0, crate::message::TOO_EARLY);
    }
    assert_eq!(scene.links.retries().count(), 1);
}

#[test]
fn a_large_call_is_retried_although_no_node_gives_receipts() {
    let mut scene = Scene::new(FAST);
    scene.links.silent = scene.client.core.contacts();
    scene.call(LARGE);
    scene.run(scene.client.core.tuning.retry_max * 5);
    assert!(scene.links.retries().any(|retry| retry.to.len() == NODES));
}

/// The client learns the clocks of the nodes only from the answers to a retry.
#[test]
fn a_bundle_that_its_forwarder_finds_too_early_is_retried_at_once() {
    let mut client = TestClient::open();
    client.core.link_down(NodeId(0), client.now);
    client.call(b"incr", 5);
    let forwarder = client.flush()[0].to[0];
    client.busy(forwarder, 0, crate::message::TOO_EARLY);
    assert!(client.flush().first().is_some_and(|sent| sent.retry));
}

#[test]
fn a_stream_of_look_ups_does_not_hold_a_retry_back_for_ever() {
    let mut scene = Scene::new(FAST);
    scene.links.silent = scene.client.core.contacts();
    scene.call(10);
    for _ in 0..5 {
        let core = &mut scene.client.core;
        assert!(core.receipts.on_retried(LARGE, scene.links.now));
        let pause = core.tuning.retry_max;
        scene.run(pause);
    }
    assert_ne!(scene.links.retries().count(), 0);
}
