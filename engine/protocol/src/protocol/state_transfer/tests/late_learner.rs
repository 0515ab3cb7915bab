//! A learner that is behind when its epoch ends. Without the state, it would need a snapshot.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::Signature;

use crate::configuration::{Admission, Limits, Successor};
use crate::machine::{Input, Question, Replies};
use crate::message::batch::Batch;
use crate::message::{
    Birth, Certificate, Checkpoint, CheckpointSignature, Ending, Message, NextEpoch, Values,
};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, cluster, setup, sign};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, NodeId, Regency, Time, Timestamp};

const END: Decree = Decree(4);

#[test]
fn after_the_end_it_pulls_once_per_t0_however_slowly_earlier_gaps_closed() {
    let pulls_in_16_t0 = |ending| {
        let mut learner = LateLearner::new();
        let t0 = learner.t0();
        let pace = &mut learner.node.replica.protocols.transfer.pace;
        pace.answered(Time(0), Time(0) + t0 * 4);
        let certificate = learner.certificate(Digest::ZERO, ending);
        learner.node.receive(0, Message::Certificate(certificate));
        learner.pass(t0 * 16);
        let (pulls, refused) = learner.node.take_notes();
        assert_eq!(refused, []);
        pulls
    };
    let ending = Ending {
        end: END,
        next: Digest::ZERO,
    };
    assert_eq!(pulls_in_16_t0(Ending::OPEN), 4);
    // One pull is for the next decrees, and one for the values up to the certificate.
    assert_eq!(pulls_in_16_t0(ending), 2 * 16);
}

/// Node 1 is silent, so only node 0 is known to have the state. Nodes wait 16 T0 for progress.
#[test]
fn a_needed_learner_keeps_its_state_while_it_executes() {
    for (executes, has_state) in [(true, true), (false, false)] {
        let mut learner = LateLearner::new();
        learner.learn_all();
        learner.hear_of_the_end(&[0]);
        for decree in (1..=END.0).map(Decree) {
            learner.pass(learner.t0() * 10);
            if executes {
                learner.execute(decree);
            }
        }
        learner.pass(learner.t0() * 2);
        assert_eq!(learner.goes_on_with_state(), Some(has_state));
    }
}

/// It gave its state up without waiting for its journal, so a restart could lose that state.
#[test]
fn a_learner_that_executes_the_end_too_late_still_continues_without_its_state() {
    let mut learner = LateLearner::new();
    learner.hear_of_the_end(&[0, 1]);
    learner.learn_all();
    learner.pass(learner.t0() * 3);
    assert_eq!(learner.goes_on_with_state(), Some(false));
    learner.execute_all();
    assert_eq!(learner.goes_on_with_state(), Some(false));
}

/// Both others have the state, so it waits only 2 T0 for itself.
#[test]
fn the_time_to_execute_the_end_begins_when_it_is_learned() {
    let mut learner = LateLearner::new();
    let most_of_the_time = learner.t0() * 3 / 2;
    learner.hear_of_the_end(&[0, 1]);
    learner.pass(most_of_the_time);
    learner.learn_all();
    learner.pass(most_of_the_time);
    learner.execute_all();
    assert_eq!(learner.goes_on_with_state(), Some(true));
}

/// Nobody serves the decrees that it lacks, and it may have more epochs to pass.
#[test]
fn a_learner_does_not_wait_for_nodes_that_have_left_the_epoch() {
    let mut learner = LateLearner::new();
    learner.hear_of_the_end(&[0]);
    learner.pass(learner.t0());
    assert_eq!(learner.goes_on_with_state(), None);
    learner.node.step(Input::Ahead(NodeId(0)));
    learner.node.step(Input::Tick);
    assert_eq!(learner.goes_on_with_state(), Some(false));
}

/// On a slow link, another node's certificate overtakes the leader's proposals. Nobody answers a `Fetch`.
#[test]
fn it_learns_from_proposals_that_arrive_after_their_certificate() {
    let mut holder = LateLearner::new();
    holder.learn_all();
    let mut learner = LateLearner::new();
    let certificate = learner.certificate(holder.node.replica.report().chain, Ending::OPEN);
    learner.node.receive(1, Message::Certificate(certificate));
    learner.pass(learner.t0());
    assert_eq!(learner.node.replica.protocols.ordering.checkpoints.low, END);
    let batch = Batch::noop(&learner.node.replica.member.scope);
    let value = batch.value();
    for decree in (1..=END.0).map(Decree) {
        let pulled = Message::Pulled {
            first: decree,
            values: Values::new(&value.0.0).unwrap(),
        };
        let proposal = Message::Propose {
            regency: Regency(0),
            decree,
            value,
            seal: None,
            body: batch.body().clone(),
        };
        learner.node.receive(1, pulled);
        learner.node.receive(0, proposal);
        learner.node.step(Input::Tick);
    }
    assert_eq!(learner.node.replica.report().learned, END);
}

/// Node 2 of three in mode `crash`. It counts its pulls, and nobody answers them.
struct LateLearner {
    node: TestNode<usize>,
}

impl LateLearner {
    fn new() -> LateLearner {
        let limits = Limits {
            window: 2 * END.0,
            checkpoint_every: END.0,
            ..Limits::default()
        };
        let configuration = Arc::new(cluster(FaultModel::Crash, 1, Admission::Link, limits));
        let replica = Replica::new(setup(&configuration, 2)).unwrap();
        let node = TestNode::new(replica, |pulls: &mut usize, effect| {
            *pulls += usize::from(matches!(effect, Effect::Send(_, Message::Pull { .. })));
        });
        LateLearner { node }
    }

    fn t0(&self) -> Duration {
        self.node.replica.member.t0()
    }

    fn pass(&mut self, lasting: Duration) {
        let until = self.node.now + lasting;
        self.node.step(Input::Tick);
        while self.node.now < until {
            self.node.now = self.node.now + self.t0() / 8;
            self.node.step(Input::Tick);
        }
    }

    /// Node 0 sends all decrees.
    fn learn_all(&mut self) {
        let batch = Batch::noop(&self.node.replica.member.scope);
        let value = batch.value();
        for decree in (1..=END.0).map(Decree) {
            let pulled = Message::Pulled {
                first: decree,
                values: Values::new(&value.0.0).unwrap(),
            };
            let fetched = Message::Fetched {
                decree,
                value,
                body: batch.body().clone(),
            };
            self.node.receive(0, pulled);
            self.node.receive(0, fetched);
            self.node.step(Input::Tick);
        }
        assert_eq!(self.node.replica.report().learned, END);
    }

    /// These nodes acknowledge the end. Node 0 shows the birth of an epoch with the same members.
    fn hear_of_the_end(&mut self, holders: &[u16]) {
        let configuration = Arc::clone(&self.node.replica.member.configuration);
        let mut holder = LateLearner::new();
        holder.learn_all();
        let chain = holder.node.replica.report().chain;
        let successor = Successor::of(&configuration, vec![String::new(); 3], NodeId(0));
        let next = NextEpoch::new(END, successor.to_bytes().into(), END);
        let birth = Birth {
            epoch: configuration.epoch(),
            certificate: self.certificate(chain, next.ending),
            successor: next.successor,
        };
        let ack = Message::Ack {
            learned: END,
            time: Timestamp::NONE,
        };
        for holder in holders {
            self.node.receive(*holder, ack.clone());
        }
        self.node.receive(0, Message::Birth(Box::new(birth)));
        self.node.step(Input::Tick);
        assert_eq!(self.node.take_notes().1, []);
    }

    fn execute_all(&mut self) {
        (1..=END.0).for_each(|decree| self.execute(Decree(decree)));
        self.node.step(Input::Tick);
    }

    fn execute(&mut self, decree: Decree) {
        let mut replies = Replies::default();
        replies.seal(&self.node.replica.member.scope);
        self.node.step(Input::Executed {
            decree,
            replies: &replies,
            results: Digest::ZERO,
            imaged: false,
        });
    }

    /// What it told its host last. None while it stays in the old epoch.
    fn goes_on_with_state(&self) -> Option<bool> {
        let mut asked = self.node.recorder.asked.iter().rev();
        asked.find_map(|question| match question {
            Question::Succeed(end) => Some(end.has_state),
            _ => None,
        })
    }

    /// Nodes 0 and 1 certify [`END`]. In mode `crash` they sign only the end of an epoch.
    fn certificate(&self, chain: Digest, ending: Ending) -> Certificate {
        let checkpoint = Checkpoint {
            decree: END,
            chain,
            ending,
            results: Digest::ZERO,
        };
        let scope = &self.node.replica.member.scope;
        let signatures = [0, 1].map(|node: u8| CheckpointSignature {
            learner: NodeId(node.into()),
            results: checkpoint.results,
            signature: match ending.is_at(END) {
                true => sign(scope, node, checkpoint).signed().signature,
                false => Signature([0; 64]),
            },
        });
        Certificate {
            decree: END,
            chain,
            ending,
            signatures: signatures.to_vec(),
        }
    }
}
