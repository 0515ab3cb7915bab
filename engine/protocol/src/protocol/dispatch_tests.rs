//! What a replica asks its host for a peer.

use super::testing::{TestNode, client};
use crate::configuration::Admission;
use crate::machine::Question;
use crate::message::{Message, RequestNames};
use crate::types::{Decree, NodeId, Seq, SessionId};

/// Without the decree, the executor calls a request settled that this learner alone has executed.
/// Beside f liars, proposers would then forget it, and never suspect the leader.
#[test]
fn a_question_for_settled_requests_carries_the_decree_of_the_asker() {
    let mut learner = TestNode::<()>::one_of_six(1, Admission::Signed, |(), _| {});
    learner
        .replica
        .protocols
        .ordering
        .execution
        .restart_at(Decree(9));
    let client = client().public().client_id();
    let mut names = Vec::new();
    RequestNames::write(SessionId::new(3, 0), Seq(1), &mut names);
    let question = Message::AskSettled {
        executed: Decree(7),
        names: RequestNames::new(client, &names).unwrap(),
    };
    learner.receive(2, question);
    names.extend(7_u64.to_le_bytes());
    let asked = learner.recorder.asked.iter().find_map(|asked| match asked {
        Question::Settled { asker, names, .. } => Some((*asker, names)),
        _ => None,
    });
    assert_eq!(asked, Some((NodeId(2), &names)));
}
