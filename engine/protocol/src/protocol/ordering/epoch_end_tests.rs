//! One learner at the end of an epoch: what waits for its journal, and which births count.

use std::sync::Arc;

use crate::certificates::{CertificateVerifier, prove_birth};
use crate::configuration::{Admission, Configuration, Limits, Successor};
use crate::machine::{Input, JournalState, Machine, Replies};
use crate::message::batch::Batch;
use crate::message::{
    Birth, Certificate, Checkpoint, CheckpointSignature, EpochDecision, Message, NextEpoch,
    SignedCheckpoint, Status,
};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, cluster, identity, setup};
use crate::protocol::vote::Proposal;
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, Epoch, NodeId, Party, Regency, Timestamp};

const END: Decree = Decree(2);
/// The nodes beside the tested one. The first of them leads.
const OTHERS: [u8; 2] = [0, 2];

/// What the node has told others and its host.
#[derive(Debug, Default)]
struct Told {
    in_acks: Decree,
    in_status: Decree,
    has_left: bool,
}

fn note(told: &mut Told, effect: Effect<'_>) {
    match effect {
        Effect::Send(_, Message::Ack { learned, .. }) => told.in_acks = told.in_acks.max(*learned),
        Effect::Send(_, Message::Status(status)) => {
            told.in_status = told.in_status.max(status.learned);
        }
        Effect::Send(..) => {}
        Effect::Other(what) => told.has_left |= format!("{what:?}").starts_with("Succeed"),
    }
}

fn first_epoch() -> Configuration {
    let limits = Limits {
        window: 4,
        checkpoint_every: 2,
        snapshot_every: 8,
        ..Limits::default()
    };
    cluster(FaultModel::Crash, 1, Admission::Link, limits)
}

/// The same nodes continue after [`END`].
fn next_epoch() -> NextEpoch {
    let addresses = Vec::from_iter((1..=3).map(|port| format!("127.0.0.1:{port}")));
    let successor = Successor::of(&first_epoch(), addresses, NodeId(0));
    NextEpoch::new(END, successor.to_bytes().into(), Decree(1))
}

/// The other learners certify the end of the first epoch.
fn birth() -> Birth {
    let next = next_epoch();
    let checkpoint = Checkpoint {
        decree: END,
        chain: Digest::ZERO,
        ending: next.ending,
        results: Digest::ZERO,
    };
    let verifier = CertificateVerifier::<SignedCheckpoint>::new(&first_epoch(), 2, 2);
    let sign = |node: u8| {
        let learner = NodeId(node.into());
        CheckpointSignature {
            learner,
            results: checkpoint.results,
            signature: verifier.sign(checkpoint, learner, identity(node).signing()),
        }
    };
    Birth {
        epoch: Epoch(0),
        certificate: Certificate {
            decree: END,
            chain: checkpoint.chain,
            ending: next.ending,
            signatures: OTHERS.map(sign).to_vec(),
        },
        successor: next.successor,
    }
}

/// Node 1. Its journal syncs only when the test says so.
struct Learner(TestNode<Told>);

impl Learner {
    fn new(configuration: Configuration) -> Learner {
        let replica = Replica::new(setup(&Arc::new(configuration), 1));
        Learner(TestNode::new(replica.expect("no key is weak"), note))
    }

    /// It has executed the end, and the others have certified and acknowledged the end. Its
    /// journal has synced only the decree before.
    fn at_unsynced_end() -> Learner {
        let mut learner = Learner::new(first_epoch());
        learner.step(Input::Epoch(EpochDecision::Ends(next_epoch())));
        learner.execute(Decree(1));
        learner.sync();
        learner.execute(END);
        for from in OTHERS {
            let ack = Message::Ack {
                learned: END,
                time: Timestamp::NONE,
            };
            learner.receive(from, ack);
            learner.receive(from, Message::Birth(Box::new(birth())));
        }
        learner.await_status();
        assert_eq!(learner.0.replica.report().learned, END);
        assert_eq!(learner.0.recorder.refused, []);
        learner
    }

    /// It has the end in its journal and holds the certificate. The others have acknowledged nothing.
    fn alone_at_end() -> Learner {
        let mut learner = Learner::new(first_epoch());
        learner.step(Input::Epoch(EpochDecision::Ends(next_epoch())));
        learner.execute(Decree(1));
        learner.execute(END);
        learner.sync();
        learner.receive(OTHERS[0], Message::Birth(Box::new(birth())));
        learner
    }

    /// Whether it has left the epoch after this many T0 more.
    fn leaves_within(&mut self, t0s: u32) -> bool {
        (0..t0s).for_each(|_| self.sync());
        self.told().has_left
    }

    fn step(&mut self, input: Input<'_>) {
        let node = &mut self.0;
        node.replica.step(node.now, input, &mut node.recorder);
    }

    fn receive(&mut self, from: u8, message: Message<'_>) {
        let from = Party::Node(NodeId(from.into()));
        self.step(Input::Message { from, message });
    }

    fn execute(&mut self, decree: Decree) {
        let noop = Batch::noop(&first_epoch().scope());
        let proposal = Proposal::new(Regency(0), decree, noop);
        self.receive(OTHERS[0], proposal.message());
        for from in OTHERS {
            self.receive(from, proposal.vote().message());
        }
        self.step(Input::Executed {
            decree,
            replies: &Replies::default(),
            results: Digest::ZERO,
            imaged: false,
        });
    }

    fn sync(&mut self) {
        self.0.store();
        self.await_status();
    }

    /// Ends a turn so late that the next `Status` is due.
    fn await_status(&mut self) {
        self.0.now = self.0.now + self.0.replica.member.interval();
        self.step(Input::Tick);
    }

    fn told(&self) -> &Told {
        &self.0.recorder.notes
    }
}

/// The others leave once enough learners have the end. If a crash then took it back, the next epoch
/// could have too few states.
#[test]
fn a_learner_acknowledges_the_end_only_after_its_journal_has_synced_it() {
    let mut learner = Learner::at_unsynced_end();
    assert_eq!(learner.told().in_acks, Decree(1));
    assert_eq!(learner.told().in_status, Decree(1));
    learner.sync();
    assert_eq!(learner.told().in_acks, END);
    assert_eq!(learner.told().in_status, END);
}

/// No snapshot covers the last decrees, so a restart in the next epoch needs them in the journal.
#[test]
fn a_learner_leaves_the_epoch_only_after_its_journal_has_synced_the_end() {
    let mut learner = Learner::at_unsynced_end();
    assert!(!learner.told().has_left);
    learner.sync();
    assert!(learner.told().has_left);
}

/// Nothing waits for a sync, because the journal has taken no record of the end.
#[test]
fn a_learner_with_a_full_journal_stays_until_it_has_recorded_the_end() {
    let mut learner = Learner::new(first_epoch());
    learner.step(Input::Epoch(EpochDecision::Ends(next_epoch())));
    learner.execute(Decree(1));
    learner.sync();
    learner.step(Input::Journal(JournalState::Full));
    for from in OTHERS {
        let ack = Message::Ack {
            learned: END,
            time: Timestamp::NONE,
        };
        learner.receive(from, ack);
    }
    learner.execute(END);
    learner.receive(OTHERS[0], Message::Birth(Box::new(birth())));
    assert_eq!(learner.0.replica.report().learned, END);
    assert!(!learner.leaves_within(40));
    learner.step(Input::Journal(JournalState::Ok));
    assert!(learner.leaves_within(40));
}

/// The next epoch needs two states, and this node has the only one.
#[test]
fn the_wait_for_a_needed_learner_begins_again_while_it_catches_up() {
    for catches_up in [false, true] {
        let mut learner = Learner::alone_at_end();
        assert!(!learner.leaves_within(10));
        if catches_up {
            let ack = Message::Ack {
                learned: Decree(1),
                time: Timestamp::NONE,
            };
            learner.receive(OTHERS[1], ack);
        }
        assert_eq!(learner.leaves_within(10), !catches_up);
        assert!(learner.leaves_within(10));
    }
}

/// A learner that gave its state up still learns, and acknowledges the end.
#[test]
fn learners_without_a_state_do_not_count_as_its_holders() {
    for diverged in [false, true] {
        let mut learner = Learner::alone_at_end();
        let status = Status {
            learned: END,
            diverged,
            ..Status::default()
        };
        for from in OTHERS {
            learner.receive(from, Message::Status(status));
        }
        assert_eq!(learner.leaves_within(10), !diverged);
        assert!(learner.leaves_within(10));
    }
}

/// A correct node may have sent it before this one entered the second epoch.
#[test]
fn a_late_birth_neither_ends_the_next_epoch_nor_counts_against_its_sender() {
    let second = prove_birth(&first_epoch(), &birth()).expect("two learners have signed it");
    let mut learner = Learner::new(second);
    learner.receive(0, Message::Birth(Box::new(birth())));
    learner.sync();
    assert!(!learner.told().has_left);
    assert_eq!(learner.0.recorder.refused, []);
}

/// No signature covers the number, but clients and proofs select births by it.
#[test]
fn a_birth_with_the_number_of_another_epoch_proves_nothing() {
    assert!(prove_birth(&first_epoch(), &birth()).is_some());
    let renumbered = Birth {
        epoch: Epoch(1),
        ..birth()
    };
    assert!(prove_birth(&first_epoch(), &renumbered).is_none());
}
