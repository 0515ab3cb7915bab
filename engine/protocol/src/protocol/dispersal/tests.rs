use twostep_net::pool::Pool;

use crate::configuration::Admission;
use crate::machine::{Input, Refusal, To};
use crate::message::batch::Request;
use crate::message::wire::{self, Bounds};
use crate::message::{Message, WireError};
use crate::protocol::testing::{Effect, TestNode, bundle, client, request, six, tag_keys};
use crate::types::{NodeId, Party};

/// The messages that a node sent to others, encoded.
type Sent = Vec<(To, Vec<u8>)>;

fn node(me: u8) -> TestNode<Sent> {
    TestNode::one_of_six(me, Admission::Mac, |sent: &mut Sent, effect| {
        if let Effect::Send(to, message) = effect {
            let mut bytes = Vec::new();
            wire::encode(message, &mut bytes);
            sent.push((to, bytes));
        }
    })
}

fn decode(bytes: &[u8]) -> Result<Message<'_>, WireError> {
    wire::decode(bytes, &Pool::default(), &Bounds::of(&six(Admission::Mac)))
}

/// The messages to a node that `which` is true for.
fn sent_to(sent: &Sent, node: u16, which: fn(&Message<'_>) -> bool) -> Vec<&[u8]> {
    let to_node = |to: &To| matches!(to, To::Nodes(nodes) if nodes.contains(NodeId(node)));
    let messages = sent.iter().filter(|(to, _)| to_node(to));
    let messages = messages.map(|(_, bytes)| bytes.as_slice());
    messages
        .filter(|bytes| which(&decode(bytes).expect("well-formed")))
        .collect()
}

fn is_shard(message: &Message<'_>) -> bool {
    matches!(message, Message::Shard { .. })
}

fn is_propose_shard(message: &Message<'_>) -> bool {
    matches!(message, Message::ProposeShard { .. })
}

fn is_propose(message: &Message<'_>) -> bool {
    matches!(message, Message::Propose { .. })
}

fn is_vote(message: &Message<'_>) -> bool {
    matches!(message, Message::Accepted { .. })
}

/// What node 0 sends as a leader with full links, when a client calls an operation of this length.
fn propose(operation: &'static [u8]) -> Sent {
    let mut leader = node(0);
    let scope = six(Admission::Mac).scope();
    let request = Request {
        operation,
        ..request(1)
    };
    let client = client().public().client_id();
    let bundle = bundle(&scope, client, [request], |writer| {
        writer.finish_mac(&scope, &tag_keys(&scope));
    });
    let proposer = leader.replica.protocols.ordering.proposer.as_mut();
    proposer.expect("node 0 proposes").fill_links(leader.now);
    let message = Message::Submit {
        retry: false,
        bundle: bundle.bytes(),
    };
    let from = Party::Client(client);
    leader.step(Input::Message { from, message });
    leader.step(Input::Tick);
    leader.take_notes().0
}

fn receive(node: &mut TestNode<Sent>, from: u16, bytes: &[u8]) -> Vec<Refusal> {
    node.receive(from, decode(bytes).expect("well-formed"));
    std::mem::take(&mut node.recorder.refused)
}

/// The shards of the acceptors 1 to 5, as the first of them passes them on.
fn passed_on(proposed: &Sent) -> Vec<Vec<u8>> {
    let pass_on = |me: u8| {
        let mut acceptor = node(me);
        let shard = sent_to(proposed, u16::from(me), is_propose_shard);
        assert_eq!(receive(&mut acceptor, 0, shard[0]), []);
        let (sent, _) = acceptor.take_notes();
        for other in 0..6 {
            let expected = usize::from(other != 0 && other != u16::from(me));
            assert_eq!(sent_to(&sent, other, is_shard).len(), expected);
        }
        let to_another = sent_to(&sent, if me == 1 { 2 } else { 1 }, is_shard)[0].to_vec();
        // A leader that repeats itself does not make others repeat it.
        assert_eq!(receive(&mut acceptor, 0, shard[0]), []);
        assert!(sent_to(&acceptor.take_notes().0, 1, is_shard).is_empty());
        to_another
    };
    (1..=5).map(pass_on).collect()
}

#[test]
fn acceptors_vote_once_enough_shards_are_here() {
    let proposed = propose(&[7; 4000]);
    let own = sent_to(&proposed, 5, is_propose_shard)[0];
    let shards = passed_on(&proposed);
    // One of five shards may be missing.
    for missing in 1..=4 {
        for proposed_after in 0..=3 {
            let mut acceptor = node(5);
            let others = (1..=4).filter(|other| *other != missing);
            for (count, other) in others.enumerate() {
                if count == proposed_after {
                    assert_eq!(receive(&mut acceptor, 0, own), []);
                }
                let sent = acceptor.take_notes().0;
                assert!(sent_to(&sent, 1, is_vote).is_empty(), "{missing} {count}");
                let shard = &shards[usize::from(other) - 1];
                assert_eq!(receive(&mut acceptor, other, shard), []);
            }
            if proposed_after == 3 {
                assert_eq!(receive(&mut acceptor, 0, own), []);
            }
            let votes = acceptor.take_notes().0;
            assert_eq!(sent_to(&votes, 1, is_vote).len(), 1, "{missing}");
        }
    }
}

#[test]
fn a_liar_delays_nothing() {
    let proposed = propose(&[7; 4000]);
    let own = sent_to(&proposed, 5, is_propose_shard)[0];
    let shards = passed_on(&proposed);
    let mut acceptor = node(5);
    assert_eq!(receive(&mut acceptor, 0, own), []);
    let mut damaged = shards[0].clone();
    *damaged.last_mut().expect("long") ^= 1;
    assert_eq!(receive(&mut acceptor, 1, &damaged), [Refusal::WrongShard]);
    for (from, shard) in [(1, &shards[0]), (2, &shards[1]), (3, &shards[2])] {
        assert_eq!(receive(&mut acceptor, from, shard), []);
    }
    assert!(sent_to(&acceptor.take_notes().0, 1, is_vote).is_empty());
    assert_eq!(receive(&mut acceptor, 4, &shards[3]), []);
    assert_eq!(sent_to(&acceptor.take_notes().0, 1, is_vote).len(), 1);

    // Node 1 does not lead, and the leader has no shard to pass on.
    assert_eq!(receive(&mut acceptor, 1, own), [Refusal::NotLeader]);
    assert_eq!(receive(&mut acceptor, 0, &shards[0]), [Refusal::Role]);
    // A leader that lies about a shard.
    let mut damaged = own.to_vec();
    *damaged.last_mut().expect("long") ^= 1;
    assert_eq!(receive(&mut node(5), 0, &damaged), [Refusal::WrongShard]);
}

#[test]
fn short_bodies_travel_whole() {
    let proposed = propose(&[7; 100]);
    assert!(sent_to(&proposed, 5, is_propose_shard).is_empty());
    assert_eq!(sent_to(&proposed, 5, is_propose).len(), 1);
    let proposed = propose(&[7; 4000]);
    assert!(sent_to(&proposed, 5, is_propose).is_empty());
}
