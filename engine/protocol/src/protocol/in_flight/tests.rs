//! One real node behind a slow link, in simulated time. Its peers answer only pings.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use twostep_net::pool::Body;

use super::*;
use crate::configuration::{Admission, Configuration};
use crate::machine::{Input, SnapshotOutcome, To};
use crate::message::batch::{Bundle, Request};
use crate::message::{Message, Status};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, batch, bundle, client, request, setup, six};
use crate::protocol::vote::Proposal;
use crate::types::{Party, Regency, SessionId, Timestamp};

static OPERATION: [u8; 100_000] = [0; 100_000];

/// Bytes per second. One copy takes 0.8 s.
const RATE: u64 = 125_000;
const STEP: Duration = Duration::from_millis(5);
const PEER: NodeId = NodeId(3);

#[derive(Clone, Copy, PartialEq)]
enum Sent {
    Ping(u64),
    Large,
}

type Node = TestNode<Vec<(NodeSet, Sent)>>;

/// What [`PEER`] got.
#[derive(Debug, Default)]
struct Copies {
    arrived: usize,
    /// The most that were on its link at the same time.
    queued_max: usize,
}

fn configuration() -> Configuration {
    six(Admission::Signed)
}

fn node(me: u8) -> Node {
    let replica = Replica::new(setup(&Arc::new(configuration()), me)).unwrap();
    TestNode::new(replica, |sent, effect| {
        let Effect::Send(To::Nodes(to), message) = effect else {
            return;
        };
        let bytes = match message {
            Message::Ping { number } => return sent.push((to, Sent::Ping(*number))),
            Message::Propose { body, .. } | Message::Fetched { body, .. } => body.len(),
            Message::Chunk { bytes, .. } => bytes.len(),
            Message::Submit { bundle, .. } => bundle.len(),
            _ => 0,
        };
        if (OPERATION.len()..OPERATION.len() + 1000).contains(&bytes) {
            sent.push((to, Sent::Large));
        }
    })
}

fn large_bundle() -> Bundle {
    let (scope, client) = (configuration().scope(), client());
    let request = Request {
        session: SessionId::new(0, 1),
        operation: &OPERATION,
        ..request(1)
    };
    bundle(&scope, client.public().client_id(), [request], |writer| {
        writer.finish_signed(&scope, client.signing());
    })
}

fn large_proposal() -> Proposal {
    let batch = batch(&configuration().scope(), &[large_bundle()]);
    Proposal::new(Regency(0), Decree(1), batch)
}

fn submit(node: &mut Node, retry: bool) {
    let bundle = large_bundle();
    let message = Message::Submit {
        retry,
        bundle: bundle.bytes(),
    };
    let from = Party::Client(client().public().client_id());
    node.step(Input::Message { from, message });
    node.step(Input::Tick);
}

/// Runs for four seconds, and calls `repeat` every 50 ms.
fn run(node: &mut Node, mut repeat: impl FnMut(&mut Node)) -> Copies {
    let mut link: VecDeque<(Time, Sent)> = VecDeque::new();
    let mut copies = Copies::default();
    for step in 0..800 {
        if step % 10 == 0 {
            repeat(node);
        }
        node.step(Input::Tick);
        for (_, sent) in node
            .take_notes()
            .0
            .iter()
            .filter(|(to, _)| to.contains(PEER))
        {
            let bytes = if *sent == Sent::Large {
                OPERATION.len()
            } else {
                0
            };
            let begins = link.back().map_or(node.now, |(at, _)| node.now.max(*at));
            let takes = Duration::from_millis(bytes as u64 * 1000 / RATE);
            link.push_back((begins + takes, *sent));
        }
        let queued = link.iter().filter(|(_, sent)| *sent == Sent::Large);
        copies.queued_max = copies.queued_max.max(queued.count());
        node.now = node.now + STEP;
        while let Some((_, sent)) = link.pop_front_if(|(at, _)| *at <= node.now) {
            match sent {
                Sent::Ping(number) => node.receive(PEER.0, Message::Pong { number }),
                Sent::Large => copies.arrived += 1,
            }
        }
    }
    copies
}

/// The peer never shows that it has the message, so copies must go on, too.
#[track_caller]
fn assert_one_at_a_time(copies: &Copies) {
    assert!(copies.queued_max == 1 && copies.arrived >= 2, "{copies:?}");
}

#[test]
fn a_leader_repeats_a_proposal_only_after_the_last_copy_has_left() {
    let mut leader = node(0);
    submit(&mut leader, false);
    assert_one_at_a_time(&run(&mut leader, |_| {}));
}

#[test]
fn an_acceptor_that_keeps_asking_for_a_proposal_gets_one_copy_at_a_time() {
    let mut leader = node(0);
    submit(&mut leader, false);
    let ask = Message::AskProposal {
        decree: Decree(1),
        holds_body: false,
    };
    assert_one_at_a_time(&run(&mut leader, |node| node.receive(PEER.0, ask.clone())));
}

/// New leaders do that, and so do the learners of release 0.4.0.
#[test]
fn a_node_that_keeps_fetching_a_body_gets_one_copy_at_a_time() {
    let (mut acceptor, proposal) = (node(1), large_proposal());
    acceptor.receive(0, proposal.message());
    let fetch = Message::Fetch {
        decree: proposal.decree,
        value: proposal.batch.value(),
    };
    assert_one_at_a_time(&run(&mut acceptor, |node| {
        node.receive(PEER.0, fetch.clone());
    }));
}

#[test]
fn a_learner_that_keeps_fetching_a_chunk_gets_one_copy_at_a_time() {
    let serve = |node: &mut Node| {
        node.step(Input::Snapshot(SnapshotOutcome::Chunk {
            asker: PEER,
            decree: Decree(128),
            place: 1,
            bytes: Body::from_static(&OPERATION),
        }));
    };
    assert_one_at_a_time(&run(&mut node(1), serve));
}

#[test]
fn a_proposer_that_keeps_asking_for_a_retry_gets_one_copy_at_a_time() {
    let mut proposer = node(1);
    submit(&mut proposer, true);
    let ask = Message::AskRelay {
        client: client().public().client_id(),
        bundle: large_bundle().digest(),
    };
    assert_one_at_a_time(&run(&mut proposer, |node| {
        node.receive(PEER.0, ask.clone());
    }));
}

/// Learner 2 is dead, so the leader needs the acknowledgement of the peer, which is far behind.
#[test]
fn a_learner_gets_no_repeated_proposals_unless_it_stops_catching_up() {
    for (moves, is_repeated) in [(true, false), (false, true)] {
        let mut leader = node(0);
        let proposer = leader.replica.protocols.ordering.proposer.as_mut();
        proposer.unwrap().begin(Decree(99));
        submit(&mut leader, false);
        let ack = Message::Ack {
            learned: Decree(100),
            time: Timestamp::NONE,
        };
        leader.receive(1, ack);
        leader
            .replica
            .protocols
            .ordering
            .acks
            .take(NodeId(0), Decree(100));
        let mut learned = Decree(1);
        let copies = run(&mut leader, |node| {
            learned = learned.plus(moves.into());
            let status = Status {
                learned,
                ..Status::default()
            };
            node.receive(PEER.0, Message::Status(status));
        });
        assert_eq!(copies.queued_max, 1);
        assert_eq!(copies.arrived > 1, is_repeated, "{copies:?}");
    }
}

#[test]
fn only_the_pong_of_a_later_ping_ends_a_flight() {
    let (mut flights, now) = (InFlight::new(4), Time(1000));
    let (peer, payload) = (NodeSet::one(PEER), Payload::Body(7));
    let earlier = flights.ping(now);
    flights.on_sent(peer, payload, now);
    let later = flights.ping(now);
    for number in [earlier, now.0, later + 1000, u64::MAX] {
        flights.on_pong(PEER, number, now);
        assert_eq!(flights.awaiting(peer, payload), peer, "{number}");
    }
    flights.on_pong(NodeId(2), later, now);
    assert_eq!(flights.awaiting(peer, payload), peer, "another peer");
    flights.on_pong(PEER, later, now);
    assert!(flights.awaiting(peer, payload).is_empty());
}

#[test]
fn a_dead_peer_costs_bounded_memory() {
    let mut flights = InFlight::new(4);
    for number in 0..3 * MESSAGES_MAX as u64 {
        flights.on_sent(NodeSet::one(PEER), Payload::Body(number), Time(number));
    }
    assert_eq!(flights.links[3].messages.capacity(), MESSAGES_MAX);
}
