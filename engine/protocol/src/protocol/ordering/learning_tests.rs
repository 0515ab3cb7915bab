//! What a learner replies: in full or as a digest, and in messages that a link carries.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::has_turn;
use crate::configuration::{Admission, Limits};
use crate::machine::{Input, Machine, Record, Replies, SnapshotOutcome, To};
use crate::marks::record_marks;
use crate::message::Ending;
use crate::message::batch::Batch;
use crate::message::wire::{Bounds, encode};
use crate::message::{
    Checkpoint, Message, Outcome, Reply, ReplyEntries, SignedCheckpoint, Snapshot,
    SnapshotCertificate,
};
use crate::protocol::Replica;
use crate::protocol::outbox::PendingSend;
use crate::protocol::testing::{Effect, TestNode, cluster, identity, setup, six};
use crate::quorum::FaultModel;
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Seq, SessionId, Time};

const SESSION: SessionId = SessionId::new(1, 0);

fn replies(bytes_max: usize, seqs: RangeInclusive<u64>, outcome: Outcome<'_>) -> Replies {
    let mut replies = Replies::default();
    replies.begin(bytes_max);
    for seq in seqs {
        let reply = Reply {
            session: SESSION,
            seq: Seq(seq),
            decree: Decree(1),
            outcome,
        };
        replies.push(ClientId([9; 16]), &reply);
    }
    replies
}

fn executed(replies: &Replies) -> Input<'_> {
    Input::Executed {
        decree: Decree(1),
        replies,
        results: Digest::ZERO,
        imaged: false,
    }
}

#[test]
fn three_learners_reply_in_full_and_take_turns() {
    let learners: NodeSet = [2, 3, 5, 11].map(NodeId).into_iter().collect();
    let mut turns = [0; 12];
    for decree in 1..=40 {
        let in_full = |node: &NodeId| has_turn(learners, *node, Decree(decree), 3);
        let full: Vec<NodeId> = learners.iter().filter(in_full).collect();
        assert_eq!(full.len(), 3, "{decree}");
        full.iter().for_each(|node| turns[usize::from(node.0)] += 1);
    }
    assert_eq!([2, 3, 5, 11].map(|node| turns[node]), [30; 4]);
}

#[test]
fn one_of_four_learners_sends_the_digest_of_the_others_replies() {
    let scope = six(Admission::Mac).scope();
    let mut replies = replies(usize::MAX, 1..=20, Outcome::Executed(b"done"));
    replies.seal(&scope);
    let (mut full, mut short) = (Vec::new(), Vec::new());
    for me in 0..4 {
        let mut node: TestNode<(Vec<Vec<u8>>, Vec<Digest>)> =
            TestNode::one_of_six(me, Admission::Mac, |(full, short), effect| match effect {
                Effect::Send(To::Client(_), Message::Replies { entries, .. }) => {
                    full.push(entries.bytes().to_vec());
                }
                Effect::Send(To::Client(_), Message::RepliesDigest { digest, .. }) => {
                    short.push(*digest);
                }
                _ => {}
            });
        node.step(executed(&replies));
        let (sent, _) = node.take_notes();
        let digest = |bytes: Vec<u8>| ReplyEntries::new(&bytes).digest(&scope);
        full.extend(sent.0.into_iter().map(digest));
        short.extend(sent.1);
    }
    assert_eq!((full.len(), short.len()), (3, 1));
    assert!(full.iter().all(|digest| *digest == short[0]));
}

#[test]
#[should_panic(expected = "sealed")]
fn replies_without_digests_are_not_dropped_silently() {
    let mut node = TestNode::one_of_six(0, Admission::Mac, |(): &mut (), _| {});
    node.step(executed(&replies(usize::MAX, 1..=1, Outcome::Stale)));
}

#[test]
fn large_replies_go_in_messages_that_a_link_carries() {
    let limits = Limits {
        body_bytes_max: 1 << 16,
        request_bytes_max: 1 << 12,
        ..Limits::default()
    };
    let configuration = Arc::new(cluster(FaultModel::Crash, 1, Admission::Link, limits));
    let replica = Replica::new(setup(&configuration, 0)).expect("no key is weak");
    // The lengths of the encoded messages, and how many entries they hold.
    let mut node: TestNode<(Vec<usize>, usize)> =
        TestNode::new(replica, |(lengths, entries), effect| {
            if let Effect::Send(To::Client(_), message) = effect
                && let Message::Found { entries: found, .. } = message
            {
                let mut bytes = Vec::new();
                encode(message, &mut bytes);
                lengths.push(bytes.len());
                *entries += found.iter().filter(Result::is_ok).count();
            }
        });

    let bounds = Bounds::of(&configuration);
    let answer = vec![7; limits.reply_bytes_max as usize];
    let outcome = Outcome::Executed(&answer);
    let replies = replies(bounds.replies_bytes_max(), 1..=20, outcome);
    node.step(Input::Found(&replies));
    let ((lengths, entries), _) = node.take_notes();
    let bytes_max = bounds.message_bytes_max();
    assert!(
        replies.bytes().len() > bytes_max,
        "one message is too small"
    );
    assert!(
        lengths.iter().all(|length| *length <= bytes_max),
        "{lengths:?}"
    );
    assert_eq!(entries, 20, "every entry is sent once");
}

/// The host installed the snapshot of this decree.
fn installed(decree: u64) -> Input<'static> {
    let snapshot = Snapshot {
        decree: Decree(decree),
        chain: Digest::ZERO,
        results: Digest::ZERO,
        root: Digest::ZERO,
    };
    let certificate = SnapshotCertificate {
        snapshot,
        signatures: Vec::new(),
    };
    Input::Snapshot(SnapshotOutcome::Installed(Box::new(certificate)))
}

/// With several lanes, execution lags behind the replica. So the log must keep what the learner
/// executes again, also after it no longer holds the log for the snapshot.
#[test]
fn a_learner_that_installed_an_older_snapshot_executes_the_log_again() {
    let limits = Limits {
        window: 4,
        checkpoint_every: 2,
        snapshot_every: 2,
        ..Limits::default()
    };
    let configuration = Arc::new(cluster(FaultModel::Fab, 1, Admission::Mac, limits));
    let mut setup = setup(&configuration, 0);
    setup.tuning.log_bytes_max = 6 * 512;
    let replica = Replica::new(setup).expect("no key is weak");
    let mut node = TestNode::new(replica, |(): &mut (), _| {});

    // It learned and executed 14 decrees while it received the snapshot of decree 2.
    let ordering = &mut node.replica.protocols.ordering;
    let learner = ordering.learner.as_mut().expect("node 0 learns");
    learner.log.hold(Some(Decree(2)));
    for decree in (1..=14).map(Decree) {
        learner.relearn(decree, Batch::noop(&configuration.scope()));
        learner.log.release(decree);
    }
    ordering.execution.restart_at(Decree(14));
    ordering.execution.recorded = Decree(14);
    node.step(installed(2));

    let mut replies = Replies::default();
    replies.seal(&configuration.scope());
    for decree in (3..=14).map(Decree) {
        node.step(Input::Tick);
        node.step(Input::Executed {
            decree,
            replies: &replies,
            results: Digest::ZERO,
            imaged: false,
        });
    }
    let execution = &node.replica.protocols.ordering.execution;
    assert_eq!(execution.executed, Decree(14));
}

/// While the chunks came, a newer snapshot was certified, and the log forgot what that one covers.
#[test]
fn a_snapshot_below_the_log_does_not_repair_a_learner() {
    let configuration = Arc::new(six(Admission::Mac));
    let every = configuration.limits().checkpoint_every;
    let mut setup = setup(&configuration, 0);
    setup.tuning.log_bytes_max = 1;
    let replica = Replica::new(setup).expect("no key is weak");
    let mut node = TestNode::new(replica, |(): &mut (), _| {});
    let newest = Decree(2 * every);
    let ordering = &mut node.replica.protocols.ordering;
    let learner = ordering.learner.as_mut().expect("node 0 learns");
    for decree in (1..=newest.0).map(Decree) {
        learner.relearn(decree, Batch::noop(&configuration.scope()));
    }
    learner.log.cover(newest);
    learner.log.release(newest);
    ordering.execution.restart_at(newest);
    ordering.execution.recorded = newest;
    ordering.execution.diverged = Some(Decree(every));

    node.step(installed(every));
    assert_eq!(node.replica.report().diverged, Some(Decree(every)));
    node.step(installed(newest.0));
    assert_eq!(node.replica.report().diverged, None);
}

/// Node 0, which learned eight decrees. It notes the checkpoints that it sends.
fn learner_of_eight() -> TestNode<Vec<u64>> {
    let limits = Limits {
        window: 8,
        checkpoint_every: 4,
        snapshot_every: 4,
        ..Limits::default()
    };
    let configuration = Arc::new(cluster(FaultModel::Fab, 1, Admission::Mac, limits));
    let replica = Replica::new(setup(&configuration, 0)).expect("no key is weak");
    let mut node = TestNode::new(replica, |sent: &mut Vec<u64>, effect| {
        if let Effect::Send(_, Message::Checkpoint(signed)) = effect {
            sent.push(signed.checkpoint.decree.0);
        }
    });
    let ordering = &mut node.replica.protocols.ordering;
    let learner = ordering.learner.as_mut().expect("node 0 learns");
    for decree in (1..=8).map(Decree) {
        learner.relearn(decree, Batch::noop(&configuration.scope()));
    }
    ordering.execution.restart_at(Decree(8));
    ordering.execution.recorded = Decree(8);
    node
}

/// The certificate may lack just its signature, and then the window never moves again.
#[test]
fn a_learner_signs_the_checkpoint_of_the_snapshot_that_it_installs() {
    let mut node = learner_of_eight();
    let (_, marks) = record_marks(|| node.step(installed(12)));
    assert_eq!(marks.times("checkpoint of an installed snapshot signed"), 1);
    assert_eq!(node.recorder.notes, [12]);
}

/// The window is full. If another learner is gone, it moves only with the checkpoint of this one.
#[test]
fn a_learner_still_sends_the_checkpoint_that_it_signed_before_it_was_repaired() {
    let mut node = learner_of_eight();
    let (checkpoints, key) = (&node.replica.protocols.ordering.checkpoints, identity(0));
    let checkpoint = Checkpoint {
        decree: Decree(8),
        chain: Digest::ZERO,
        ending: Ending::OPEN,
        results: Digest::ZERO,
    };
    let certified = &checkpoints.certified;
    let signed: SignedCheckpoint = certified.sign(checkpoint, NodeId(0), key.signing());
    node.replica.protocols.ordering.checkpoints.signed = Decree(8);
    // The journal has not stored the record yet.
    let record = Record::Checkpoint(signed);
    let seq = node.replica.outbox.next_record();
    node.recorder.journal.push(record);
    let send = PendingSend::Checkpoint(signed);
    node.replica.outbox.push(send, node.now);

    let now = node.now;
    node.replica.step(now, installed(4), &mut node.recorder);
    assert!(node.recorder.notes.is_empty(), "it is not durable");
    node.step(Input::Stored(seq));
    assert_eq!(node.recorder.notes, [8]);
    node.now = Time(node.now.0 + 10_000_000_000);
    node.step(Input::Tick);
    assert_eq!(node.recorder.notes, [8, 8], "it repeats it");
}

/// While it was damaged its journal was full, so it signed nothing.
#[test]
fn a_repaired_learner_signs_the_checkpoints_that_it_never_signed() {
    let mut node = learner_of_eight();
    node.step(installed(4));
    let mut replies = Replies::default();
    replies.seal(&six(Admission::Mac).scope());
    for decree in (5..=8).map(Decree) {
        node.step(Input::Executed {
            decree,
            replies: &replies,
            results: Digest::ZERO,
            imaged: false,
        });
    }
    assert_eq!(node.recorder.notes, [4, 8]);
}

#[test]
fn two_learners_reply_to_a_crowd_on_a_lan_while_they_keep_up() {
    let repliers = |clients: u8, is_near: bool, decree: u64| {
        let mut replies = Replies::default();
        replies.begin(usize::MAX);
        for client in 0..clients {
            let reply = Reply {
                session: SESSION,
                seq: Seq(1),
                decree: Decree(decree),
                outcome: Outcome::Executed(b"done"),
            };
            replies.push(ClientId([client; 16]), &reply);
        }
        replies.seal(&six(Admission::Mac).scope());
        let has_replied = |me: &u8| {
            let mut node: TestNode<bool> =
                TestNode::one_of_six(*me, Admission::Mac, |sent, effect| {
                    *sent |= matches!(
                        effect,
                        Effect::Send(_, Message::Replies { .. } | Message::RepliesDigest { .. })
                    );
                });
            let ordering = &mut node.replica.protocols.ordering;
            ordering.is_near = is_near;
            ordering.execution.executed = Decree(decree - 1);
            let decree = Decree(decree);
            let results = Digest::ZERO;
            node.step(Input::Executed {
                decree,
                replies: &replies,
                results,
                imaged: false,
            });
            node.take_notes().0
        };
        (0..4).filter(has_replied).count()
    };
    assert_eq!(repliers(8, true, 1), 2);
    assert_eq!(repliers(7, true, 1), 4);
    assert_eq!(repliers(8, false, 1), 4);
    assert_eq!(
        repliers(8, true, 3),
        4,
        "nobody has seen a vote of the others"
    );
}
