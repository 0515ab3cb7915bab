use std::sync::Arc;
use std::time::Duration;

use super::{EXTERNAL_PATIENCE_T0, Transfer};
use crate::configuration::{Admission, Tuning};
use crate::machine::{Input, JournalState, SnapshotOutcome};
use crate::message::batch::Batch;
use crate::message::{
    Message, SignedSnapshot, Snapshot, SnapshotCertificate, SnapshotSignature, Status,
};
use crate::protocol::Replica;
use crate::protocol::testing::{Effect, TestNode, identity, setup, six};
use crate::protocol::vote::{Proposal, Vote};
use crate::snapshot::Certification;
use crate::types::{Decree, Digest, NodeId, NodeSet, Regency, Time};

const TICK: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Notes {
    began_transfer: bool,
    sent_certificate: bool,
    diverged: bool,
}

fn learner(is_external: bool) -> TestNode<Notes> {
    let mut setup = setup(&Arc::new(six(Admission::Mac)), 3);
    (setup.tuning.snapshots_may_differ, setup.tuning.measures_t0) = (is_external, false);
    let replica = Replica::new(setup).unwrap();
    TestNode::new(replica, |notes: &mut Notes, effect| match effect {
        Effect::Send(_, Message::SnapshotCertificate(_)) => notes.sent_certificate = true,
        Effect::Send(..) => {}
        Effect::Other(other) => {
            let words = format!("{other:?}");
            notes.began_transfer |= words.starts_with("TransferBegun");
            notes.diverged |= words.starts_with("Diverged");
        }
    })
}

fn snapshot(number: u64) -> Snapshot {
    Snapshot {
        decree: Decree(number * six(Admission::Mac).limits().checkpoint_every),
        chain: Digest([1; 32]),
        results: Digest([2; 32]),
        root: Digest([3; 32]),
    }
}

fn signed(number: u64, learner: u8) -> SignedSnapshot {
    let certification = Certification::new(&six(Admission::Mac));
    let node = NodeId(learner.into());
    certification.sign(snapshot(number), node, identity(learner).signing())
}

fn offer(number: u64) -> Message<'static> {
    let sign = |learner| SnapshotSignature::of(&signed(number, learner));
    Message::SnapshotCertificate(SnapshotCertificate {
        snapshot: snapshot(number),
        signatures: [1, 2].map(sign).to_vec(),
    })
}

fn has_learned(number: u64) -> Message<'static> {
    Message::Status(Status {
        learned: snapshot(number).decree,
        ..Status::default()
    })
}

fn tick(node: &mut TestNode<Notes>) {
    node.now = node.now + TICK;
    node.step(Input::Tick);
}

/// A learner lacks decrees that only a snapshot has, and one node offers that. It first learned a
/// decree from votes, and then it waited for ever.
#[test]
fn a_snapshot_that_was_offered_before_some_progress_is_still_received() {
    let mut node = learner(false);
    node.receive(1, offer(1));
    let noop = Batch::noop(&six(Admission::Mac).scope());
    let vote = Vote::new(Regency(0), Decree(1), noop.value());
    let proposal = Proposal::new(vote.regency, vote.decree, noop);
    node.receive(0, proposal.message());
    for acceptor in [0, 1, 2, 4, 5] {
        node.receive(acceptor, vote.message());
    }
    for learner in [1, 2] {
        node.receive(learner, has_learned(1));
    }
    let began = node.take_notes().0.began_transfer;
    assert!(!began, "a pull may bring the next decree");
    for _ in 0..100 {
        node.receive(1, offer(1));
        tick(&mut node);
    }
    assert!(node.take_notes().0.began_transfer);
}

/// It would take the certificate for an offer, and conclude that no log has the decrees that it lacks.
#[test]
fn a_learner_that_catches_up_gets_no_certificate_of_a_later_decree() {
    for outdated in [Message::Snapshot(signed(1, 0)), offer(1)] {
        let mut node = learner(false);
        node.receive(1, offer(2));
        for (learned, is_told) in [(1, false), (2, true)] {
            node.receive(0, has_learned(learned));
            node.receive(0, outdated.clone());
            assert_eq!(node.take_notes().0.sent_certificate, is_told);
        }
    }
}

/// The log still has its next decree, but its disk may have no room for that.
#[test]
fn a_learner_with_a_full_journal_gets_a_snapshot_for_its_pull() {
    let Message::SnapshotCertificate(certificate) = offer(1) else {
        unreachable!("an offer is a certificate");
    };
    for journal_stuck in [false, true] {
        let mut node = learner(false);
        let held = SnapshotOutcome::Held(Box::new(certificate.clone()));
        node.step(Input::Snapshot(held));
        let status = Status {
            journal_stuck,
            ..Status::default()
        };
        node.receive(0, Message::Status(status));
        let first = Decree(1);
        node.receive(0, Message::Pull { first, count: 1 });
        assert_eq!(node.take_notes().0.sent_certificate, journal_stuck);
    }
}

#[test]
fn a_full_journal_may_drop_all_below_an_installed_snapshot() {
    let mut node = learner(false);
    let certificates = [1, 2].map(|number| match offer(number) {
        Message::SnapshotCertificate(certificate) => Box::new(certificate),
        _ => unreachable!("an offer is a certificate"),
    });
    let [old, new] = certificates;
    node.step(Input::Snapshot(SnapshotOutcome::Held(old)));
    node.step(Input::Snapshot(SnapshotOutcome::Held(new.clone())));
    node.step(Input::Snapshot(SnapshotOutcome::Installed(new)));
    for (journal, number) in [(JournalState::Ok, 1), (JournalState::Full, 2)] {
        node.step(Input::Journal(journal));
        for _ in 0..100 {
            node.store();
            tick(&mut node);
        }
        let covered = node.replica.protocols.transfer.snapshots.covered();
        assert_eq!(covered, snapshot(number).decree);
    }
}

#[test]
fn an_external_state_waits_for_pulls_however_many_snapshots_are_offered() {
    let mut node = learner(true);
    let patient_until = node.now + Tuning::default().t0 * EXTERNAL_PATIENCE_T0;
    for number in 1.. {
        for learner in [1, 2] {
            node.receive(learner, has_learned(number));
            node.receive(learner, offer(number));
        }
        (0..25).for_each(|_| tick(&mut node));
        if node.take_notes().0.began_transfer {
            break;
        }
        assert!(number < 16, "newer offers postpone the transfer for ever");
    }
    assert!(node.now >= patient_until);
}

/// The disk may just be full.
#[test]
fn a_failed_installation_gives_the_state_up_and_is_not_a_divergence() {
    let (mut node, decree) = (learner(false), snapshot(1).decree);
    for learner in [1, 2] {
        node.receive(learner, offer(1));
    }
    let held = Some(vec![true]);
    node.step(Input::Snapshot(SnapshotOutcome::Receiving { decree, held }));
    node.step(Input::Snapshot(SnapshotOutcome::NotInstalled { decree }));
    assert_eq!(node.replica.report().diverged, Some(decree));
    assert!(!node.take_notes().0.diverged);
}

#[test]
fn sources_get_ever_longer_turns() {
    let certificate = SnapshotCertificate {
        snapshot: snapshot(1),
        signatures: Vec::new(),
    };
    let others = NodeSet::from_iter([1, 2].map(NodeId));
    let transfer = Transfer::new(certificate, others, Time(0));
    let turns = (0..9).map(|ticks| {
        transfer
            .in_turn(others, Time(0) + TICK * ticks, TICK)
            .unwrap()
            .0
    });
    assert_eq!(Vec::from_iter(turns), [1, 2, 2, 1, 1, 1, 1, 2, 2]);
}
