//! A follower whose epoch ends while it waits for answers.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use twostep_engine::configuration::{Configuration, Limits, Origin};
use twostep_engine::execution::notes::Note;
use twostep_engine::message::batch::Batch;
use twostep_engine::order::Learners;
use twostep_engine::order::answers::digest_of;
use twostep_engine::order::messages::{Answer, Content, Question, Topic};
use twostep_engine::order::reader::Reader;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId};
use twostep_sim::membership::Membership;
use twostep_sim::topology::{Topology, configuration, roles};

const TRUE_TIME: u64 = 1;
const FALSE_TIME: u64 = 2;

/// Nodes 1 and 6 lie. Admins remove node 6 with others, and lower f from 2 to 1.
struct Shrinking {
    epochs: [Arc<Configuration>; 2],
    epoch: Cell<usize>,
}

impl Shrinking {
    fn new() -> Shrinking {
        let model = FaultModel::Lean;
        let first = configuration(model, 2, Topology::Shared, Limits::default()).unwrap();
        let roles = roles(model, 1, Topology::Shared);
        let next = Membership { model, f: 1, roles }.successor(&first, NodeId(0));
        let origin = Origin {
            decree: Decree(512),
            chain: Digest::ZERO,
        };
        let next = first.succeed(&next.to_bytes(), origin, Arc::clone(first.clients()));
        Shrinking {
            epochs: [first, next.unwrap()].map(Arc::new),
            epoch: Cell::new(0),
        }
    }

    fn answer(&self, topic: Topic, time: u64) -> Answer {
        let batch = Batch::noop(&self.epochs[0].scope());
        let note = Note {
            decree: 1,
            time,
            cluster: self.epochs[0].cluster().0,
            value: batch.value().0.0,
            ..Note::default()
        };
        let length = u32::try_from(batch.body().len()).unwrap().to_le_bytes();
        let bytes = match topic {
            Topic::Digests => digest_of(&note.to_bytes()).to_vec(),
            _ => [&length[..], &note.to_bytes(), batch.body()].concat(),
        };
        Answer {
            executed: 512,
            content: Content::Bytes(bytes),
        }
    }
}

impl Learners for Shrinking {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        (Arc::clone(&self.epochs[self.epoch.get()]), NodeId(0))
    }

    /// Only the liars answer in the first epoch. It ends while the follower waits for the leader.
    async fn ask(&self, node: NodeId, question: Question) -> Option<Answer> {
        match (self.epoch.get(), node.0) {
            (_, 1) | (0, 6) => Some(self.answer(question.topic, FALSE_TIME)),
            (1, 0..4) => Some(self.answer(question.topic, TRUE_TIME)),
            (0, 0) => {
                self.epoch.set(1);
                None
            }
            _ => None,
        }
    }

    async fn pause(&self) {}
}

#[test]
fn the_liars_of_an_epoch_are_not_a_quorum_in_the_next_one() {
    let learners = Shrinking::new();
    let mut reader = Reader::new(1, 0);
    let read = pin!(reader.read(&learners, true));
    let Poll::Ready(decrees) = read.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("no answer takes time");
    };
    assert_eq!(decrees.unwrap()[0].note.time, TRUE_TIME);
}
