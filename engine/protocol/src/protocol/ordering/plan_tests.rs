//! One acceptor around the plan of a new regency.

use std::sync::Arc;

use twostep_crypto::Signed;

use crate::configuration::{Admission, Configuration};
use crate::machine::{Input, Record};
use crate::message::batch::Batch;
use crate::message::{
    BoundPlan, EndorsedPlan, Endorsement, Message, NewRegency, ProofOfLeadership, RegencyVote,
    Report, SeenVotes,
};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, four_lean, setup, sign, six};
use crate::types::{Decree, Digest, NodeId, Regency};

/// Node 2 leads it.
const NEXT: Regency = Regency(2);

#[derive(Default)]
struct Sent {
    votes: Vec<(Regency, Decree)>,
    report: Option<Signed<Report>>,
}

fn note(sent: &mut Sent, effect: Effect<'_>) {
    match effect {
        Effect::Send(
            _,
            Message::Accepted {
                regency, decree, ..
            },
        ) => sent.votes.push((*regency, *decree)),
        Effect::Send(_, Message::Report(report)) => sent.report = Some((**report).clone()),
        _ => {}
    }
}

fn start(cluster: &Arc<Configuration>, me: u8) -> TestNode<Sent> {
    TestNode::new(Replica::new(setup(cluster, me)).unwrap(), note)
}

fn proof(cluster: &Configuration) -> ProofOfLeadership {
    let vote = |from| sign(&cluster.scope(), from, RegencyVote { regency: NEXT }).into_signed();
    ProofOfLeadership {
        votes: [0, 2, 3].map(vote).to_vec(),
    }
}

/// The leader of this regency proposes a NOOP for decree 1.
fn propose(node: &mut TestNode<Sent>, regency: Regency) {
    let member = &node.replica.member;
    let leader = member.configuration.leader(regency);
    let proposer = start(&member.configuration, u8::try_from(leader.0).unwrap());
    let noop = Batch::noop(&member.scope);
    let proposal = proposer.replica.member.propose(regency, Decree(1), noop);
    node.receive(leader.0, proposal.message());
}

/// Node 3 lies, and leads some regency far away. Both proposals overtake the plan.
#[test]
fn a_proposal_for_a_regency_far_away_does_not_displace_that_of_the_next_one() {
    let cluster = Arc::new(six(Admission::Mac));
    let report = |acceptor| {
        let mut node = start(&cluster, acceptor);
        node.receive(0, Message::Proof(proof(&cluster)));
        node.take_notes().0.report.unwrap()
    };
    let shown = NewRegency {
        regency: NEXT,
        proof: proof(&cluster),
        voucher: [0, 1, 3, 4, 5].map(report).to_vec(),
        verdicts: Vec::new(),
    };
    let far = Regency(4003);
    for regencies in [[far, NEXT], [NEXT, far]] {
        let mut node = start(&cluster, 1);
        for regency in regencies {
            propose(&mut node, regency);
        }
        assert_eq!(node.recorder.notes.votes, []);
        node.receive(2, Message::NewRegency(Box::new(shown.clone())));
        assert_eq!(node.take_notes().0.votes, [(NEXT, Decree(1))]);
    }
}

/// In mode `lean` a plan replaces all earlier votes, but the learners remember them.
#[test]
fn a_vote_that_the_plan_dropped_is_not_a_sign_of_an_old_journal() {
    let cluster = Arc::new(four_lean());
    let mut node = start(&cluster, 1);
    propose(&mut node, Regency(0));
    assert_eq!(node.take_notes().0.votes, [(Regency(0), Decree(1))]);
    node.receive(0, Message::Proof(proof(&cluster)));
    node.receive(2, Message::Endorsed(Box::new(empty_plan(&cluster))));
    node.step(Input::Tick);
    let journal = node.recorder.journal.clone();
    assert!(journal.iter().any(|one| matches!(one, Record::Plan(_))));

    let execute = &mut |_, _: &Batch| (Digest::ZERO, false);
    let restored = Replica::restore(setup(&cluster, 1), None, journal, execute).unwrap();
    for mut node in [node, TestNode::new(restored, note)] {
        assert!(!went_back_after(&mut node, Decree(1)));
        assert!(went_back_after(&mut node, Decree(2)));
    }
}

fn empty_plan(cluster: &Configuration) -> EndorsedPlan {
    let plan = BoundPlan {
        regency: NEXT,
        low: Decree::NONE,
        bound: Vec::new(),
    };
    let endorsement = Endorsement {
        regency: NEXT,
        plan: plan.digest(&cluster.scope()),
    };
    let endorse = |node: u8| {
        let signed = sign(&cluster.scope(), node, endorsement).into_signed();
        (NodeId(node.into()), signed.signature)
    };
    EndorsedPlan {
        plan,
        endorsements: [2, 3].map(endorse).to_vec(),
    }
}

/// Two learners say that they have seen its votes up to this decree.
fn went_back_after(node: &mut TestNode<Sent>, decree: Decree) -> bool {
    let regency = Regency(0);
    for learner in [0, 2] {
        node.receive(learner, Message::SeenVotes(SeenVotes { regency, decree }));
    }
    node.replica.readiness(node.now).own.went_back
}
