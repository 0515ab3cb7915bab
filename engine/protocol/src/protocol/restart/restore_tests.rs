use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::Signed;

use super::*;
use crate::configuration::{Admission, Configuration, Limits, Member, Roles};
use crate::machine::{Input, JournalState, Machine, Replies};
use crate::message::{
    Certificate, CheckpointSignature, DroppedEnd, EpochDecision, Message, Promises,
    ProofOfLeadership, RegencyVote, Report, SeenVotes, SignedCheckpoint,
};
use crate::protocol::ordering::checkpoint::Checkpoints;
use crate::protocol::testing::{
    Effect, TestNode, batch, bundle, client, identity, request, setup, sign, six,
};
use crate::protocol::vote::Proposal;
use crate::quorum::FaultModel;
use crate::types::{NodeId, Time, Value};

/// What a replica sent, by kind. Numbers are regencies, then decrees.
#[derive(Debug, Default)]
struct Sent {
    accepted: Vec<(u64, u64, Value)>,
    proposed: Vec<(u64, u64, Value)>,
    votes: Vec<u64>,
    hand_overs: Vec<(u64, u64)>,
    reports: Vec<Signed<Report>>,
    checkpoints: Vec<u64>,
    seen: Vec<SeenVotes>,
}

fn note(sent: &mut Sent, effect: Effect<'_>) {
    let Effect::Send(_, message) = effect else {
        return;
    };
    match message {
        Message::Accepted {
            regency,
            decree,
            value,
        } => sent.accepted.push((regency.0, decree.0, *value)),
        Message::Propose {
            regency,
            decree,
            value,
            ..
        } => sent.proposed.push((regency.0, decree.0, *value)),
        Message::RegencyVote(vote) => sent.votes.push(vote.content.regency.0),
        Message::HandOver(signed) => {
            sent.hand_overs
                .push((signed.content.from.0, signed.content.to.0));
        }
        Message::Report(report) => sent.reports.push((**report).clone()),
        Message::Checkpoint(signed) => sent.checkpoints.push(signed.checkpoint.decree.0),
        Message::SeenVotes(seen) => sent.seen.push(*seen),
        _ => {}
    }
}

fn setup_of(me: u8) -> Setup {
    let mut setup = setup(&Arc::new(six(Admission::Mac)), me);
    setup.tuning.t0 = Duration::from_millis(100);
    setup
}

/// The digest of all results up to a decree.
fn results(decree: Decree) -> Digest {
    Digest([u8::try_from(decree.0).expect("few decrees"); 32])
}

fn noop() -> Batch {
    Batch::noop(&six(Admission::Mac).scope())
}

fn propose_noop(regency: Regency, decree: u64) -> Proposal {
    Proposal::new(regency, Decree(decree), noop())
}

/// One node of six. Its journal is in memory, so that it can restart.
struct Node {
    me: u8,
    node: TestNode<Sent>,
    executed: Vec<Decree>,
}

impl Node {
    fn new(me: u8) -> Node {
        let replica = Replica::new(setup_of(me)).expect("no key is weak");
        Node {
            me,
            node: TestNode::new(replica, note),
            executed: Vec::new(),
        }
    }

    /// Stops the node and starts it again with its first `records` records.
    fn restart(self, records: usize) -> Node {
        let journal = self.node.recorder.journal[..records].to_vec();
        let mut executed = Vec::new();
        let replica = Replica::restore(setup_of(self.me), None, journal, &mut |decree, _| {
            executed.push(decree);
            (results(decree), false)
        });
        let mut node = TestNode::new(replica.expect("its own records"), note);
        node.step(Input::Tick);
        Node {
            me: self.me,
            node,
            executed,
        }
    }

    fn restart_with_all(self) -> Node {
        let records = self.journal().len();
        self.restart(records)
    }

    fn sent(&self) -> &Sent {
        &self.node.recorder.notes
    }

    fn journal(&self) -> &[Record] {
        &self.node.recorder.journal
    }

    fn regency(&self) -> Regency {
        self.node.replica.report().regency
    }

    fn is_leading(&self) -> bool {
        let protocols = &self.node.replica.protocols;
        protocols.regency_change.is_leading()
    }

    fn on_propose(&mut self, from: u16, regency: u64, decree: u64) {
        let proposal = propose_noop(Regency(regency), decree);
        self.node.receive(from, proposal.message());
    }

    /// An acceptor votes for a NOOP in this node's regency.
    fn on_accepted(&mut self, from: u16, decree: u64) {
        let proposal = propose_noop(self.regency(), decree);
        self.node.receive(from, proposal.vote().message());
    }
}

fn vote(from: u8, regency: u64) -> Signed<RegencyVote> {
    let (scope, regency) = (six(Admission::Mac).scope(), Regency(regency));
    sign(&scope, from, RegencyVote { regency }).into_signed()
}

/// The proposers 0, 2 and 3 vote for this regency.
fn proof(regency: u64) -> ProofOfLeadership {
    let votes = [0, 2, 3].map(|from| vote(from, regency));
    ProofOfLeadership {
        votes: votes.to_vec(),
    }
}

#[test]
fn votes_and_promises_hold_after_a_restart_and_are_sent_again() {
    let mut node = Node::new(1);
    node.on_propose(0, 0, 1);
    node.on_propose(0, 0, 2);
    node.node.receive(0, Message::Proof(proof(2)));
    let (report, noop) = (node.sent().reports[0].clone(), noop().value());

    let mut again = node.restart_with_all();
    assert_eq!(again.regency(), Regency(2));
    assert_eq!(again.sent().accepted, [(0, 1, noop), (0, 2, noop)]);
    assert_eq!(again.sent().reports, std::slice::from_ref(&report));
    let (regency, proof) = (Regency(2), proof(2));
    again.node.receive(2, Message::Gather { regency, proof });
    assert_eq!(again.sent().reports, [report.clone(), report]);
    again.node.take_notes();
    again.on_propose(0, 0, 3);
    again.on_propose(2, 2, 3);
    let accepted = &again.sent().accepted;
    assert_eq!(*accepted, [], "below the promise; then the plan is unknown");
    assert!(again.journal().is_empty(), "it promises nothing anew");
}

#[test]
fn a_lost_tail_of_the_journal_holds_only_what_was_not_sent() {
    let mut node = Node::new(1);
    node.on_propose(0, 0, 1);
    let records = node.journal().len();
    node.node.receive(0, Message::Proof(proof(2)));
    let mut again = node.restart(records);
    assert_eq!(again.regency(), Regency(0));
    again.on_propose(0, 0, 2);
    assert_eq!(again.sent().accepted.len(), 2);
}

#[test]
fn a_node_that_lacks_the_plan_learns_from_the_bodies_that_it_got() {
    let mut node = Node::new(1);
    node.node.receive(0, Message::Proof(proof(2)));
    let scope = six(Admission::Mac).scope();
    let id = client().public().client_id();
    let bundle = bundle(&scope, id, [request(1)], |writer| {
        writer.finish_signed(&scope, client().signing());
    });
    let batch = batch(&scope, &[bundle]);
    let proposal = Proposal::new(Regency(2), Decree(1), batch);
    node.node.receive(2, proposal.message());
    for from in [0, 2, 3, 4, 5] {
        node.node.receive(from, proposal.vote().message());
    }
    assert_eq!(node.node.replica.protocols.ordering.learned(), Decree(1));
    assert_eq!(node.sent().accepted, []);
}

#[test]
fn a_leader_tells_a_restarted_node_of_its_newest_report() {
    let mut node = Node::new(1);
    node.node.receive(0, Message::Proof(proof(2)));
    let report = Box::new(node.sent().reports[0].clone());
    let old_copy = node.restart(0);
    let replica = &old_copy.node.replica;
    let ordering = &replica.protocols.ordering;
    let mut status = ordering.status(&replica.member, Time(0), false);
    status.restarted = true;

    let mut leader = Node::new(2);
    leader.node.receive(0, Message::Proof(proof(2)));
    leader.node.receive(1, Message::Report(report));
    leader.node.receive(1, Message::Status(status));
    let (regency, decree) = (Regency(2), Decree::NONE);
    assert_eq!(leader.sent().seen, [SeenVotes { regency, decree }]);
}

#[test]
fn a_node_with_an_old_copy_of_its_journal_says_so_also_after_a_restart() {
    let mut node = Node::new(1);
    node.on_propose(0, 0, 1);
    let mut old_copy = node.restart(0);
    let (regency, decree) = (Regency(0), Decree(1));
    for learner in [0, 2] {
        let seen = Message::SeenVotes(SeenVotes { regency, decree });
        old_copy.node.receive(learner, seen);
    }
    let says = |node: &Node| {
        let own = node.node.replica.readiness(node.node.now).own;
        (own.abstaining, own.went_back)
    };
    assert_eq!(says(&old_copy), (true, true));
    assert_eq!(says(&old_copy.restart_with_all()), (true, true));
}

#[test]
fn a_learner_counts_the_votes_of_its_own_node_after_a_restart() {
    let mut node = Node::new(1);
    node.on_propose(0, 0, 1);
    let mut again = node.restart_with_all();
    for from in [0, 2, 3, 4] {
        assert_eq!(again.node.replica.report().learned, Decree::NONE);
        again.on_accepted(from, 1);
    }
    // Four others and itself voted, and it held the body of its own vote.
    assert_eq!(again.node.replica.report().learned, Decree(1));
}

#[test]
fn a_restarted_learner_executes_again_and_signs_no_checkpoint_twice() {
    let every = six(Admission::Mac).limits().checkpoint_every;
    let mut node = Node::new(1);
    for decree in 1..=every {
        node.on_propose(0, 0, decree);
        for from in [0, 2, 3, 4, 5] {
            node.on_accepted(from, decree);
        }
        node.node.step(Input::Executed {
            decree: Decree(decree),
            replies: &Replies::default(),
            results: results(Decree(decree)),
            imaged: false,
        });
    }
    assert_eq!(node.sent().checkpoints, [every]);
    let signed = |node: &Node| {
        let mut journal = node.journal().iter();
        journal.any(|record| matches!(record, Record::Checkpoint(_)))
    };
    assert!(signed(&node));
    let (records, chain) = (node.journal().len(), node.node.replica.report().chain);

    let again = node.restart(records - 1);
    assert!(again.executed.iter().copied().eq((1..=every).map(Decree)));
    assert_eq!(again.node.replica.report().chain, chain);
    let checkpoints = &again.sent().checkpoints;
    assert_eq!(*checkpoints, [every], "the record of the first was lost");
    assert!(signed(&again), "it is on record now");
}

/// Node 0 proposes a NOOP. Its journal stores nothing.
fn propose(node: &mut Node, decree: u64) {
    let TestNode {
        replica, recorder, ..
    } = &mut node.node;
    replica.take_turn(Time(1), recorder, |protocols, turn| {
        let ordering = &mut protocols.ordering;
        ordering.propose(Decree(decree), noop(), Duration::ZERO, turn);
    });
}

#[test]
fn only_the_first_proposal_waits_for_the_journal_and_each_own_vote_does() {
    let (mut node, noop) = (Node::new(0), noop().value());
    propose(&mut node, 1);
    assert_eq!(node.sent().proposed, []);
    node.node.store();
    propose(&mut node, 2);
    assert_eq!(node.sent().proposed, [(0, 1, noop), (0, 2, noop)]);
    assert_eq!(node.sent().accepted, [(0, 1, noop)]);
}

#[test]
fn a_restarted_leader_hands_over_unless_it_cannot_have_proposed() {
    let lead = || {
        let mut node = Node::new(0);
        propose(&mut node, 1);
        node.node.store();
        assert!(matches!(node.journal()[0], Record::Lead(Regency(0))));
        node
    };
    for records in [1, 2] {
        let again = lead().restart(records);
        assert!(!again.is_leading());
        assert_eq!(again.sent().votes, [1]);
        assert_eq!(again.sent().hand_overs.last(), Some(&(0, 1)));
        assert_eq!(again.sent().proposed, []);
    }
    assert!(lead().restart(0).is_leading(), "it never sent anything");
}

#[test]
fn a_vote_for_a_regency_is_sent_again_after_a_restart() {
    let mut node = Node::new(1);
    for from in [0, 2] {
        let vote = Message::RegencyVote(vote(from, 7));
        node.node.receive(from.into(), vote);
    }
    assert_eq!(node.sent().votes, [7]);
    let again = node.restart(1);
    assert_eq!(again.sent().votes, [7]);
    assert!(again.journal().is_empty(), "it does not vote anew");
}

fn restore_error(journal: Vec<Record>) -> RestoreError {
    let restored = Replica::restore(setup_of(1), None, journal, &mut |_, _| {
        (Digest::ZERO, false)
    });
    restored.err().expect("the journal is wrong")
}

#[test]
fn a_proof_that_does_not_verify_stops_the_start() {
    let mut node = Node::new(1);
    node.node.receive(0, Message::Proof(proof(2)));
    let mut journal = node.journal().to_vec();
    let Some(Record::Promise { proof, .. }) = journal.first_mut() else {
        panic!("a promise comes first");
    };
    proof.votes[0].signature.0[3] ^= 1;
    assert!(matches!(
        restore_error(journal),
        RestoreError::Unproven {
            what: "proof of leadership",
            why: Refusal::BadSignature,
        }
    ));
}

#[test]
fn records_that_contradict_each_other_stop_the_start() {
    let vote_for = |decree| Record::Vote {
        regency: Regency(0),
        decree: Decree(decree),
        seal: None,
        batch: noop(),
    };
    let learned = |decree| Record::Learned {
        decree: Decree(decree),
        batch: noop(),
    };
    let window = six(Admission::Mac).limits().window;
    let voted = |from, regency| Record::RegencyVote(vote(from, regency));
    let gap = Contradiction::Gap {
        found: Decree(3),
        expected: Decree(2),
    };
    let outside = Contradiction::OutsideWindow {
        what: "vote",
        decree: Decree(window + 1),
        low: Decree::NONE,
        top: Decree(window),
    };
    let what = "vote for a regency";
    let falls = Contradiction::Falls {
        what,
        found: 4,
        before: 5,
    };
    let lead = Record::Lead(Regency(2));
    // The last record of each journal is wrong.
    let cases = [
        (vec![learned(1), learned(3)], gap),
        (vec![vote_for(1), vote_for(window + 1)], outside),
        (vec![voted(1, 5), voted(1, 5), voted(1, 4)], falls),
        (vec![voted(2, 1)], Contradiction::Foreign(what)),
        (vec![lead], Contradiction::Role("regency led")),
    ];
    for (journal, expected) in cases {
        let last = journal.len() as u64;
        let RestoreError::Contradiction { place, why } = restore_error(journal) else {
            panic!("{expected:?} was not found");
        };
        assert_eq!((place, why), (last, expected));
    }
}

#[test]
fn a_proposer_that_rejoined_votes_for_the_next_regency_though_it_stops_in_between() {
    // It may have voted for regency 1 before it lost its disk.
    let rejoined = Record::Rejoined {
        regency: Regency(0),
        proof: ProofOfLeadership::default(),
    };
    let mut setup = setup_of(1);
    setup.disk_history = DiskHistory::LostDisk;
    let replica = Replica::restore(setup, None, [rejoined], &mut |_, _| (Digest::ZERO, false));
    let mut node = TestNode::new(replica.expect("its own record"), note);
    node.step(Input::Tick);
    assert_eq!(node.recorder.notes.votes, [1]);
}

fn learn_noop(node: &mut Node, decree: u64) {
    node.on_propose(0, 0, decree);
    for from in [0, 2, 3, 4, 5] {
        node.on_accepted(from, decree);
    }
}

/// Node 1 before its first turn. Its journal has the decrees of one checkpoint, and then `rest`.
fn restored_at_first_checkpoint(rest: Option<Record>, results: Digest) -> Node {
    let every = six(Admission::Mac).limits().checkpoint_every;
    let learned = (1..=every).map(|decree| Record::Learned {
        decree: Decree(decree),
        batch: noop(),
    });
    let journal = learned.chain(rest);
    let replica = Replica::restore(setup_of(1), None, journal, &mut |_, _| (results, false));
    Node {
        me: 1,
        node: TestNode::new(replica.expect("its own records"), note),
        executed: Vec::new(),
    }
}

fn signed_checkpoints(node: &Node) -> Vec<SignedCheckpoint> {
    let signed = node.journal().iter().filter_map(|record| match record {
        Record::Checkpoint(signed) => Some(*signed),
        _ => None,
    });
    signed.collect()
}

/// The other learners signed this checkpoint while the end was planned.
#[test]
fn a_restarted_learner_signs_an_old_checkpoint_with_the_end_that_it_had() {
    let every = six(Admission::Mac).limits().checkpoint_every;
    let ending = Ending {
        end: Decree(8 * every),
        ..Ending::OPEN
    };
    let withdrawn = DroppedEnd {
        ending,
        decrees: Decree(1)..Decree(every + 1),
    };
    let mut node = restored_at_first_checkpoint(None, Digest([1; 32]));
    node.node.step(Input::Epoch(EpochDecision::Revised {
        dropped: vec![withdrawn],
        next: None,
    }));
    node.node.step(Input::Tick);
    let signed = signed_checkpoints(&node);
    assert_eq!(signed.len(), 1);
    assert_eq!(signed[0].checkpoint.ending, ending);
}

/// A decree that it did not execute may have decided the end of the epoch.
#[test]
fn a_learner_without_its_state_is_not_the_first_to_sign_a_checkpoint() {
    let every = six(Admission::Mac).limits().checkpoint_every;
    let mut node = restored_at_first_checkpoint(None, Digest([1; 32]));
    node.node.step(Input::Tick);
    let signed = Record::Checkpoint(signed_checkpoints(&node)[0]);

    let mut node = restored_at_first_checkpoint(Some(signed), Digest([2; 32]));
    node.node.step(Input::Tick);
    for decree in every + 1..=2 * every {
        learn_noop(&mut node, decree);
    }
    let report = node.node.replica.report();
    assert_eq!(report.diverged, Some(Decree(every)));
    assert_eq!(report.learned, Decree(2 * every));
    assert_eq!(signed_checkpoints(&node).len(), 0);
}

/// Node 6 only proposes.
fn with_a_mere_proposer() -> Arc<Configuration> {
    let mut members = six(Admission::Mac).members().to_vec();
    members[3].roles.proposer = false;
    members.push(Member {
        roles: Roles {
            proposer: true,
            acceptor: false,
            learner: false,
        },
        public: identity(6).public(),
    });
    let limits = Limits::default();
    let cluster = Configuration::new(FaultModel::Fab, 1, members, limits, Admission::Mac, [0; 16]);
    Arc::new(cluster.unwrap())
}

/// Otherwise it may lead a regency that its journal does not know, and then it cannot start again.
#[test]
fn a_mere_proposer_records_the_regency_that_it_entered_while_its_journal_was_full() {
    let cluster = with_a_mere_proposer();
    let mut node = TestNode::new(Replica::new(setup(&cluster, 6)).unwrap(), note);
    let has_entered = |node: &TestNode<Sent>| {
        let mut journal = node.recorder.journal.iter();
        journal.any(|record| {
            matches!(
                record,
                Record::Entered {
                    regency: Regency(1),
                    ..
                }
            )
        })
    };

    node.step(Input::Journal(JournalState::Full));
    let regency = Regency(1);
    let vote = |from| sign(&cluster.scope(), from, RegencyVote { regency }).into_signed();
    let votes = [0, 1, 2].map(vote).to_vec();
    node.receive(0, Message::Proof(ProofOfLeadership { votes }));
    assert_eq!(node.replica.report().regency, regency);
    assert!(!has_entered(&node));
    node.step(Input::Journal(JournalState::Ok));
    assert!(has_entered(&node));
}

/// It asks nobody meanwhile. A deadline that has passed would keep its loop busy.
#[test]
fn a_node_without_its_disk_rests_while_its_journal_is_full() {
    let mut setup = setup_of(1);
    setup.disk_history = DiskHistory::LostDisk;
    let mut node = TestNode::new(Replica::new(setup).unwrap(), note);
    node.step(Input::Tick);
    node.step(Input::Journal(JournalState::Full));
    node.now = node.now + Duration::from_secs(10);
    node.step(Input::Tick);
    assert!(node.replica.deadline().unwrap() > node.now);
}

/// Whether node 6 takes part again without its disk, if the others' newest checkpoint has this ending.
fn rejoins_after_checkpoint(ending: Ending) -> bool {
    let cluster = with_a_mere_proposer();
    let (decree, chain) = (Decree(cluster.limits().checkpoint_every), Digest([7; 32]));
    let results = Digest([8; 32]);
    let checkpoint = Checkpoint {
        decree,
        chain,
        ending,
        results,
    };
    let signature = |node: u8| {
        let learner = NodeId(node.into());
        let signed = Checkpoints::new(&cluster).sign(checkpoint, learner, identity(node).signing());
        CheckpointSignature {
            learner,
            results,
            signature: signed.signature,
        }
    };
    let low = Certificate {
        decree,
        chain,
        ending,
        signatures: (0..3).map(signature).collect(),
    };
    let mut setup = setup(&cluster, 6);
    setup.disk_history = DiskHistory::LostDisk;
    let mut node = TestNode::new(Replica::new(setup).unwrap(), note);
    node.step(Input::Tick);
    for from in 0..6 {
        let promises = Promises {
            regency: Regency(0),
            proof: ProofOfLeadership::default(),
            voted: Regency(0),
            support: Vec::new(),
            low: Some(low.clone()),
        };
        node.receive(from, Message::Promises(Box::new(promises)));
    }
    node.step(Input::Tick);
    let mut journal = node.recorder.journal.iter();
    journal.any(|record| matches!(record, Record::Rejoined { .. }))
}

/// It may have voted or proposed in the next epoch, and would enter that one as a new node.
#[test]
fn a_node_without_its_disk_does_not_rejoin_an_epoch_that_may_be_over() {
    let limits = Limits::default();
    let end = Decree(2 * limits.window + limits.checkpoint_every);
    assert!(rejoins_after_checkpoint(Ending::OPEN));
    assert!(!rejoins_after_checkpoint(Ending {
        end,
        ..Ending::OPEN
    }));
}
