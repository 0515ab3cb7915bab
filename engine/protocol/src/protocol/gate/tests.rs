use super::*;
use crate::configuration::Admission;
use crate::machine::{Input, Question, Record};
use crate::message::Message;
use crate::message::batch::{BundleWriter, Request};
use crate::protocol::submitting::gate_port;
use crate::protocol::testing::{Effect, TestNode, bundle, client, six};
use crate::types::{Digest, Party, Seq, SessionId};

const MIB: u64 = 1 << 20;
const LEADER: u8 = 0;
/// Only the first four nodes are proposers.
const FOLLOWER: u8 = 3;

#[derive(Default)]
struct Notes {
    busy: u32,
    proposals: u32,
    lookups: Vec<Digest>,
}

/// One of six nodes, with f = 1.
struct Node {
    node: TestNode<Notes>,
    /// What the other nodes say in each tick.
    others: BTreeMap<u16, Notice>,
    seq: u64,
}

impl Node {
    fn new(me: u8) -> Node {
        let node = TestNode::one_of_six(
            me,
            Admission::Mac,
            |notes: &mut Notes, effect| match effect {
                Effect::Send(_, Message::Busy { .. }) => notes.busy += 1,
                Effect::Send(_, Message::Propose { .. }) => notes.proposals += 1,
                _ => {}
            },
        );
        gate_port(&node.replica).readings = GateReadings {
            is_agreed: true,
            wants_snapshot: false,
            space: Some(Space::Ample),
            allowances: Allowances::default(),
        };
        let others = (0..6).filter(|other| *other != u16::from(me));
        let others = others.map(|other| (other, Notice::default())).collect();
        Node {
            node,
            others,
            seq: 0,
        }
    }

    fn tick(&mut self) {
        for (from, notice) in &self.others {
            assert!(gate_port(&self.node.replica).hear(NodeId(*from), notice.clone()));
        }
        self.node.step(Input::Tick);
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..10 * seconds {
            self.node.now = self.node.now + Duration::from_millis(100);
            self.tick();
        }
    }

    fn hear(&mut self, nodes: &[u16], change: impl Fn(&mut Notice)) {
        for node in nodes {
            change(self.others.get_mut(node).unwrap());
        }
        self.tick();
    }

    fn next_bundle(&mut self, kind: RequestKind) -> Bundle {
        self.seq += 1;
        let request = Request {
            kind,
            session: SessionId::opening(Decree(0)),
            seq: Seq(self.seq),
            operation: if kind == RequestKind::Open {
                &[]
            } else {
                &[0; 20_000]
            },
        };
        let scope = six(Admission::Mac).scope();
        bundle(&scope, id(), [request], |writer| {
            writer.finish_signed(&scope, client().signing());
        })
    }

    /// The client sends a new request.
    fn submits(&mut self, kind: RequestKind, retry: bool) -> Bundle {
        let bundle = self.next_bundle(kind);
        let message = Message::Submit {
            retry,
            bundle: bundle.bytes(),
        };
        self.node.step(Input::Message {
            from: Party::Client(id()),
            message,
        });
        bundle
    }

    /// Whether the node takes the retry of a new request.
    fn takes(&mut self, kind: RequestKind) -> bool {
        self.submits(kind, true);
        self.notes().busy == 0
    }

    fn notes(&mut self) -> Notes {
        let mut notes = self.node.take_notes().0;
        for question in self.node.recorder.asked.drain(..) {
            if let Question::Retried(bundle) = question {
                notes.lookups.push(bundle.digest());
            }
        }
        notes
    }

    fn executes(&mut self, client: Option<ClientId>, usage: Usage) {
        let usage = Usage { client, ..usage };
        gate_port(&self.node.replica).usages.push(usage);
        self.tick();
    }

    fn looks_up(&mut self, bundle: &Bundle, usage: Usage) {
        let forecast = Some(Forecast {
            bundle: bundle.digest(),
            is_settled: false,
        });
        self.executes(Some(id()), Usage { forecast, ..usage });
    }

    fn throttled(&self) -> Vec<ClientId> {
        let port = gate_port(&self.node.replica);
        port.report.as_ref().unwrap().throttled.clone()
    }

    fn has_suspected(&self) -> bool {
        let mut records = self.node.recorder.journal.iter();
        records.any(|record| matches!(record, Record::RegencyVote(_)))
    }
}

fn wasting(waste: Waste, bytes: u64) -> Usage {
    let mut usage = Usage::default();
    usage.wasted_bytes[waste] = bytes;
    usage
}

fn appending(appended_bytes: u64) -> Usage {
    Usage {
        appended_bytes,
        ..Usage::default()
    }
}

fn id() -> ClientId {
    client().public().client_id()
}

#[test]
fn the_gate_shuts_only_if_the_nodes_with_space_are_too_few() {
    let mut leader = Node::new(LEADER);
    leader.hear(&[1], |it| it.space = Space::Exhausted);
    assert!(leader.takes(RequestKind::Operation));
    leader.hear(&[2], |it| it.space = Space::Short);
    assert!(!leader.takes(RequestKind::Operation));
    assert!(leader.takes(RequestKind::Open));
    leader.hear(&[2], |it| it.space = Space::Ample);
    assert!(leader.takes(RequestKind::Operation));
    leader.others.remove(&3);
    leader.wait(4);
    assert!(
        !leader.takes(RequestKind::Operation),
        "one is full, and one is down"
    );
}

#[test]
fn a_compressed_batch_is_not_an_admin_request() {
    let configuration = six(Admission::Mac);
    let has_operations_with = |seqs: [u64; 2]| {
        let mut writer = BundleWriter::new(id());
        for seq in seqs {
            assert!(writer.push(&Request {
                kind: RequestKind::Admin,
                session: SessionId::new(1, 0),
                seq: Seq(seq),
                operation: b"x",
            }));
        }
        let scope = configuration.scope();
        let bytes = twostep_net::Body::from_vec(writer.finish_bare(&scope).to_vec());
        has_operations(&Bundle::parse(bytes, &scope, configuration.limits()).unwrap())
    };
    assert_eq!([[1, 2], [1, 1]].map(has_operations_with), [false, true]);
}

#[test]
fn a_liar_shuts_no_gate_without_an_agreed_retention() {
    let mut leader = Node::new(LEADER);
    gate_port(&leader.node.replica).readings.is_agreed = false;
    leader.others.retain(|node, _| *node == 1);
    leader.hear(&[1], |it| it.space = Space::Exhausted);
    assert!(leader.takes(RequestKind::Operation));
    assert_eq!(gate_port(&leader.node.replica).notice, None);
}

#[test]
fn nobody_suspects_a_leader_for_what_the_gate_refuses() {
    for space in [Space::Ample, Space::Short] {
        let mut follower = Node::new(FOLLOWER);
        assert!(follower.takes(RequestKind::Operation));
        follower.hear(&[1, 2], |it| it.space = space);
        follower.takes(RequestKind::Operation);
        follower.wait(10);
        assert_eq!(follower.has_suspected(), space == Space::Ample);
    }
}

#[test]
fn a_leader_that_orders_empty_decrees_or_waste_beyond_its_allowance_is_suspected() {
    let accounts =
        [Waste::Control, Waste::Refused, Waste::Replayed].map(|waste| (Some(id()), waste));
    for (account, waste) in accounts.into_iter().chain([(None, Waste::Replayed)]) {
        let mut follower = Node::new(FOLLOWER);
        follower.executes(account, wasting(waste, 133 * MIB));
        follower.executes(Some(id()), appending(10 * MIB));
        follower.executes(account, wasting(waste, 10 * MIB));
        assert!(!follower.has_suspected(), "operations pay for some waste");
        follower.executes(account, wasting(waste, 2000));
        assert!(follower.has_suspected(), "{waste:?}");
    }
}

#[test]
fn a_leader_that_ignores_the_shut_gate_or_withholds_snapshots_is_suspected() {
    for wants_snapshot in [false, true] {
        let mut follower = Node::new(FOLLOWER);
        follower.hear(&[1, 2], |it| it.space = Space::Short);
        follower.hear(&[1, 2], |it| it.wants_snapshot = wants_snapshot);
        follower.wait(40);
        follower.executes(Some(id()), wasting(Waste::Control, 3 * MIB));
        assert_eq!(follower.has_suspected(), wants_snapshot, "commits may pass");
        follower.executes(Some(id()), appending(3 * MIB));
        assert!(follower.has_suspected());
    }
}

#[test]
fn a_liar_that_keeps_asking_for_empty_decrees_gets_a_trickle() {
    for debt in [0, 4 * MIB] {
        let mut leader = Node::new(LEADER);
        leader.executes(None, wasting(Waste::Replayed, debt));
        crate::protocol::restart::rejoin::fill_window(&leader.node.replica);
        leader.wait(1);
        let proposed = leader.node.replica.report().proposed.0;
        assert_eq!(
            proposed,
            if debt == 0 { 16 } else { 10 },
            "16 may be in flight"
        );
    }
}

#[test]
fn the_stated_limit_of_commits_is_never_slowed_or_held_against_a_leader() {
    for me in [LEADER, FOLLOWER] {
        let mut node = Node::new(me);
        for _ in 0..3000 {
            node.node.now = node.node.now + Duration::from_millis(100);
            node.executes(Some(id()), wasting(Waste::Control, 100 * 740));
            assert!(!node.node.replica.protocols.gate.holds(id()));
        }
        assert!(!node.has_suspected());
    }
}

#[test]
fn accusations_of_the_last_release_ration_nobody() {
    let mut leader = Node::new(LEADER);
    leader.hear(&[1, 2, 3], |it| it.accused = vec![id().0]);
    assert!((0..20).all(|_| leader.takes(RequestKind::Operation)));
}

#[test]
fn without_headroom_only_what_fits_is_ordered_and_one_bundle_at_a_time() {
    for waste in [Waste::Refused, Waste::Replayed] {
        let mut leader = Node::new(LEADER);
        leader.executes(Some(id()), wasting(waste, 2 * MIB));
        let [repeat, new, next] = [(); 3].map(|()| leader.submits(RequestKind::Operation, false));
        leader.tick();
        assert_eq!(leader.notes().lookups, [repeat.digest()]);
        leader.looks_up(&repeat, wasting(waste, 20_000));
        let notes = leader.notes();
        assert_eq!((notes.busy, notes.proposals), (1, 0));
        assert_eq!(notes.lookups, [new.digest()]);
        assert_eq!(leader.throttled(), [id()]);
        leader.looks_up(&new, appending(20_000));
        leader.looks_up(&next, appending(20_000));
        let notes = leader.notes();
        assert_eq!((notes.proposals, notes.lookups), (1, vec![]));
    }
}

#[test]
fn control_requests_above_their_rate_wait_and_then_continue() {
    let mut leader = Node::new(LEADER);
    leader.executes(Some(id()), wasting(Waste::Control, 2 * MIB));
    let open = leader.submits(RequestKind::Open, false);
    leader.tick();
    leader.looks_up(&open, wasting(Waste::Control, 400));
    assert_eq!(leader.notes().proposals, 0);
    leader.wait(1);
    assert!(leader.notes().proposals > 0);
    assert!(!leader.node.replica.protocols.gate.holds(id()));
    leader.wait(11);
    assert_eq!(leader.throttled(), []);
}

#[test]
fn an_append_passes_control_requests_that_wait() {
    let mut leader = Node::new(LEADER);
    leader.executes(Some(id()), wasting(Waste::Control, 3 * MIB));
    let open = leader.submits(RequestKind::Open, false);
    let append = leader.submits(RequestKind::Operation, false);
    leader.tick();
    leader.looks_up(&open, wasting(Waste::Control, 400));
    leader.node.now = leader.node.now + Duration::from_millis(1);
    leader.tick();
    leader.looks_up(&append, appending(20_000));
    assert_eq!(leader.notes().proposals, 1);
}

#[test]
fn parts_cost_a_client_its_headroom_only_if_many_are_never_finished() {
    let mut leader = Node::new(LEADER);
    let parts = || wasting(Waste::Parts, 129 * MIB);
    for _ in 0..10 {
        leader.executes(Some(id()), parts());
        leader.executes(Some(id()), appending(128 * MIB));
    }
    leader.executes(Some(id()), parts());
    assert!(!leader.node.replica.protocols.gate.holds(id()));
    leader.executes(Some(id()), parts());
    assert!(leader.node.replica.protocols.gate.holds(id()));
}

#[test]
fn a_leader_proposes_no_more_than_the_headroom_before_it_knows_the_outcome() {
    let mut leader = Node::new(LEADER);
    leader.executes(Some(id()), wasting(Waste::Refused, 2 * MIB - 600_000));
    for _ in 0..60 {
        leader.submits(RequestKind::Operation, false);
    }
    leader.wait(1);
    let proposer = leader.node.replica.protocols.ordering.proposer.as_ref();
    let proposed = proposer.unwrap().unmetered_bytes(id());
    assert!((1..=600_000).contains(&proposed), "{proposed}");
}

#[test]
fn a_proposer_times_the_new_append_of_a_throttled_client_but_not_its_repeat() {
    for (usage, is_timed) in [
        (appending(20_000), true),
        (wasting(Waste::Control, 400), true),
        (wasting(Waste::Refused, 20_000), false),
    ] {
        let mut follower = Node::new(FOLLOWER);
        follower.executes(Some(id()), wasting(Waste::Refused, 2 * MIB));
        let retry = follower.submits(RequestKind::Operation, true);
        follower.looks_up(&retry, usage);
        follower.wait(1);
        assert!(!follower.has_suspected(), "the leader gets more time");
        follower.wait(9);
        assert_eq!(follower.has_suspected(), is_timed);
    }
}

#[test]
fn a_relayed_retry_takes_its_turn_before_the_clients_own_flood() {
    let mut leader = Node::new(LEADER);
    leader.executes(Some(id()), wasting(Waste::Refused, 2 * MIB));
    let own = [(); 3].map(|()| leader.submits(RequestKind::Operation, false));
    leader.tick();
    let relayed = leader.next_bundle(RequestKind::Operation);
    let message = Message::Submit {
        retry: true,
        bundle: relayed.bytes(),
    };
    leader.node.receive(2, message);
    leader.looks_up(&own[0], wasting(Waste::Refused, 20_000));
    assert_eq!(leader.notes().lookups, [own[0].digest(), relayed.digest()]);
}

#[test]
fn a_relayed_retry_still_needs_its_lookup_after_its_client_was_held() {
    let mut leader = Node::new(LEADER);
    let relayed = leader.next_bundle(RequestKind::Operation);
    let message = Message::Submit {
        retry: true,
        bundle: relayed.bytes(),
    };
    leader.node.receive(2, message);
    leader.executes(Some(id()), wasting(Waste::Refused, 2 * MIB));
    assert_eq!(leader.notes().lookups, [relayed.digest()]);
    leader.executes(Some(id()), appending(2 * MIB));
    leader.wait(1);
    let notes = leader.notes();
    assert_eq!((notes.proposals, notes.lookups), (0, vec![]));
}

#[test]
fn a_lower_quota_leaves_no_debt_that_was_permitted_before() {
    let mut leader = Node::new(LEADER);
    let with_room = |room_bytes, usage| Usage {
        room_bytes,
        ..usage
    };
    leader.executes(
        Some(id()),
        with_room(u64::MAX, wasting(Waste::Refused, 60 * MIB)),
    );
    assert!(!leader.node.replica.protocols.gate.holds(id()));
    leader.executes(Some(id()), with_room(0, wasting(Waste::Control, 400)));
    leader.wait(9);
    assert!(!leader.node.replica.protocols.gate.holds(id()));
}
