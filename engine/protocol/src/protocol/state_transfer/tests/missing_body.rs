//! Whom a learner asks for the body of a decided value.

use std::time::Duration;

use crate::configuration::Admission;
use crate::machine::{Input, To};
use crate::message::batch::Batch;
use crate::message::{Message, Status, Values};
use crate::protocol::testing::{Effect, TestNode, batch, bundle, client, request, six};
use crate::types::{Decree, NodeId, NodeSet};

/// Nodes 0 and 1 named the value, but they may have stopped, or only their answers were lost. Nodes
/// 4 and 5 do not learn, and may be the last ones with the body.
#[test]
fn it_keeps_asking_all_nodes_and_also_those_that_did_not_answer() {
    let mut node = TestNode::one_of_six(3, Admission::Signed, |asked: &mut NodeSet, effect| {
        if let Effect::Send(To::Nodes(nodes), Message::Fetch { .. }) = effect {
            *asked = asked.union(nodes);
        }
    });
    let value = one_call().value();
    for learner in [0, 1] {
        let status = Status {
            learned: Decree(1),
            ..Status::default()
        };
        let pulled = Message::Pulled {
            first: Decree(1),
            values: Values::new(&value.0.0).unwrap(),
        };
        node.receive(learner, Message::Status(status));
        node.receive(learner, pulled);
    }
    let others = NodeSet::from_iter([0, 1, 2, 4, 5].map(NodeId));
    for minute in 0..2 {
        for _ in 0..600 {
            node.now = node.now + Duration::from_millis(100);
            node.step(Input::Tick);
        }
        assert_eq!(node.take_notes(), (others, vec![]), "minute {minute}");
    }
}

fn one_call() -> Batch {
    let (scope, client) = (six(Admission::Signed).scope(), client());
    let call = bundle(
        &scope,
        client.public().client_id(),
        [request(1)],
        |writer| {
            writer.finish_signed(&scope, client.signing());
        },
    );
    batch(&scope, &[call])
}
