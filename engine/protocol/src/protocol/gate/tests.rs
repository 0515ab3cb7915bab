use super::*;
use crate::configuration::Admission;
use crate::machine::{Input, Record};
use crate::message::Message;
use crate::message::batch::Request;
use crate::protocol::submitting::gate_port;
use crate::protocol::testing::{Effect, TestNode, bundle, client, six};
use crate::types::{Party, Seq, SessionId};

const ALLOWANCE: u64 = 192 << 20;
const LEADER: u8 = 0;
/// Only the first four nodes are proposers.
const FOLLOWER: u8 = 3;

/// One of six nodes, with f = 1. It counts its `Busy` messages.
struct Node {
    node: TestNode<u32>,
    /// What the other nodes say in each tick.
    others: BTreeMap<u16, Notice>,
    seq: u64,
}

impl Node {
    fn new(me: u8) -> Node {
        let node = TestNode::one_of_six(me, Admission::Mac, |busy: &mut u32, effect| {
            *busy += u32::from(matches!(effect, Effect::Send(_, Message::Busy { .. })));
        });
        gate_port(&node.replica).readings = GateReadings {
            is_agreed: true,
            wants_snapshot: false,
            space: Some(Space::Ample),
            allowance_bytes: ALLOWANCE,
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

    /// Whether the node takes the retry of a new request.
    fn takes(&mut self, kind: RequestKind) -> bool {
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
        let bundle = bundle(&scope, id(), [request], |writer| {
            writer.finish_signed(&scope, client().signing());
        });
        let message = Message::Submit {
            retry: true,
            bundle: bundle.bytes(),
        };
        self.node.step(Input::Message {
            from: Party::Client(id()),
            message,
        });
        self.node.take_notes().0 == 0
    }

    fn executes(&mut self, client: Option<ClientId>, cost_bytes: u64, earned_bytes: u64) {
        let usage = Usage {
            decree: Decree(1),
            client,
            cost_bytes,
            earned_bytes,
        };
        gate_port(&self.node.replica).usages.push(usage);
        self.tick();
    }

    fn has_suspected(&self) -> bool {
        let mut records = self.node.recorder.journal.iter();
        records.any(|record| matches!(record, Record::RegencyVote(_)))
    }

    fn accused(&self) -> Vec<[u8; 16]> {
        gate_port(&self.node.replica)
            .notice
            .clone()
            .unwrap()
            .accused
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
fn a_leader_that_orders_empty_decrees_or_replays_is_suspected_and_no_client_is_accused() {
    for account in [None, Some(id())] {
        let mut follower = Node::new(FOLLOWER);
        follower.executes(account, 2 * ALLOWANCE, 0);
        follower.executes(Some(id()), ALLOWANCE, 2 * ALLOWANCE);
        follower.executes(account, ALLOWANCE, 0);
        assert!(!follower.has_suspected(), "operations pay for some waste");
        follower.executes(account, 1000, 0);
        assert!(follower.has_suspected());
        follower.hear(&[0], |it| it.accused = vec![id().0; 2]);
        assert!(follower.accused().is_empty() && follower.takes(RequestKind::Operation));
    }
}

#[test]
fn a_leader_that_ignores_the_shut_gate_or_withholds_snapshots_is_suspected() {
    for wants_snapshot in [false, true] {
        let mut follower = Node::new(FOLLOWER);
        follower.hear(&[1, 2], |it| it.space = Space::Short);
        follower.hear(&[1, 2], |it| it.wants_snapshot = wants_snapshot);
        follower.wait(40);
        assert_eq!(follower.has_suspected(), wants_snapshot);
        follower.executes(Some(id()), 3 * ALLOWANCE, 6 * ALLOWANCE);
        assert!(follower.has_suspected());
    }
}

#[test]
fn a_client_that_two_leaders_accuse_gets_a_trickle_until_it_is_useful() {
    let mut leader = Node::new(LEADER);
    leader.executes(Some(id()), ALLOWANCE + 1, 0);
    assert_eq!(leader.accused(), [id().0]);
    let taken = |leader: &mut Node| {
        (0..20)
            .filter(|_| leader.takes(RequestKind::Operation))
            .count()
    };
    assert_eq!(taken(&mut leader), 20);
    leader.hear(&[3], |it| it.accused = vec![id().0]);
    assert_eq!(taken(&mut leader), 1);
    leader.wait(4);
    assert_eq!(taken(&mut leader), 0);
    leader.wait(2);
    assert_eq!(taken(&mut leader), 1);
    leader.executes(Some(id()), 20_400, 41_000);
    assert_eq!(taken(&mut leader), 2);
}

#[test]
fn a_liar_that_keeps_asking_for_empty_decrees_gets_a_trickle() {
    for debt in [0, 2 * ALLOWANCE] {
        let mut leader = Node::new(LEADER);
        leader.executes(None, debt, 0);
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
fn gaps_and_open_parts_cost_a_writer_and_its_leader_nothing_on_a_small_disk() {
    for me in [LEADER, FOLLOWER] {
        let mut node = Node::new(me);
        gate_port(&node.node.replica).readings.allowance_bytes = 1 << 20;
        node.executes(Some(id()), 160 << 20, 0);
        assert!(node.accused().is_empty() && !node.has_suspected());
    }
}
