//! One replica, stepped by hand: a disk that is late, and messages that come early (protocol.md
//! sections 3 and 5.5).

use std::sync::Arc;

use twostep_crypto::Signed;
use twostep_engine::configuration::{Configuration, Tuning};
use twostep_engine::machine::{Effects, Input, Machine, Question, Record, To};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::{Message, NewRegency, ProofOfLeadership, Report};
use twostep_engine::protocol::Replica;
use twostep_engine::protocol::ordering::checkpoint::Checkpoints;
use twostep_engine::protocol::regency_change::voucher::ProofVerifier;
use twostep_engine::types::{Decree, Digest, NodeId, Party, RecordSeq, Regency, Time, Value};
use twostep_net::pool::Pool;
use twostep_sim::factory::replica;
use twostep_sim::testing::{
    certificate, checkpoint, checkpoint_signature, empty_report, limits, propose, regency_vote,
    session, setup, sign, signed_batch, six_nodes,
};
use twostep_sim::topology::node_identity;

const W: u64 = 8;
const K: u64 = 4;

/// A message that the node may send only once a record is durable.
#[derive(Clone, Debug, PartialEq)]
enum Sent {
    Accepted(u64, u64, Value),
    Report(Box<Signed<Report>>),
    Vote(u64),
}

#[derive(Debug, Default)]
struct Done {
    sent: Vec<Sent>,
    /// The votes that were given to the disk: regency, decree, value.
    voted: Vec<(u64, u64, Value)>,
    last: Option<RecordSeq>,
}

impl Effects for Done {
    fn send(&mut self, _: To, message: &Message<'_>) {
        self.sent.extend(match message {
            Message::Accepted {
                regency,
                decree,
                value,
            } => Some(Sent::Accepted(regency.0, decree.0, *value)),
            Message::Report(report) => Some(Sent::Report(report.clone())),
            Message::RegencyVote(vote) => Some(Sent::Vote(vote.content.regency.0)),
            _ => None,
        });
    }

    fn store(&mut self, seq: RecordSeq, record: &Record) {
        self.last = Some(seq);
        if let Record::Vote {
            regency,
            decree,
            batch,
            ..
        } = record
        {
            self.voted.push((regency.0, decree.0, batch.value()));
        }
    }

    fn deliver(&mut self, _: Decree, _: &Batch) {}
    fn ask(&mut self, _: Question) {}
}

/// One of [`six_nodes`]. The test is its disk and its peers.
struct Alone {
    configuration: Arc<Configuration>,
    replica: Replica,
    now: Time,
    tuning: Tuning,
}

impl Alone {
    fn new(me: u16) -> Alone {
        let configuration = Arc::new(six_nodes(limits(W, K, K)));
        let tuning = Tuning::default();
        let setup = setup(&configuration, NodeId(me), tuning, &Pool::default());
        Alone {
            configuration,
            replica: replica(setup),
            now: Time(1),
            tuning,
        }
    }

    fn step(&mut self, input: Input<'_>) -> Done {
        let mut done = Done::default();
        self.replica.step(self.now, input, &mut done);
        done
    }

    fn receive(&mut self, from: u16, message: Message<'_>) -> Done {
        let from = Party::Node(NodeId(from));
        self.step(Input::Message { from, message })
    }

    fn stored(&mut self, seq: RecordSeq) -> Vec<Sent> {
        self.step(Input::Stored(seq)).sent
    }

    /// A turn ends, T0 later.
    fn later(&mut self) -> Vec<Sent> {
        self.now = self.now + self.tuning.t0;
        self.step(Input::Tick).sent
    }

    fn proof(&self, regency: u64) -> ProofOfLeadership {
        let vote = |node| sign(&self.configuration, NodeId(node), regency_vote(regency));
        let votes = (0..3).map(vote).collect();
        ProofOfLeadership { votes }
    }

    fn gather(&self, regency: u64) -> Message<'static> {
        Message::Gather {
            regency: Regency(regency),
            proof: self.proof(regency),
        }
    }

    /// A leader's message with a voucher of empty reports.
    fn new_regency(&self, regency: u64) -> Message<'static> {
        let report = |node| sign(&self.configuration, NodeId(node), empty_report(regency));
        Message::NewRegency(Box::new(NewRegency {
            regency: Regency(regency),
            proof: self.proof(regency),
            voucher: [0, 1, 2, 3, 5].map(report).to_vec(),
            verdicts: Vec::new(),
        }))
    }

    fn certificate(&self, decree: u64) -> Message<'static> {
        let checkpoints = Checkpoints::new(&self.configuration);
        let (chain, results) = (Digest([7; 32]), Digest([8; 32]));
        let signature = |learner: u16| {
            let identity = node_identity(usize::from(learner));
            let checkpoint = checkpoint(decree, chain, results);
            let signed = checkpoints.sign(checkpoint, NodeId(learner), identity.signing());
            let mut signature = checkpoint_signature(learner, results, 0);
            signature.signature = signed.signature;
            signature
        };
        Message::Certificate(certificate(decree, chain, (0..3).map(signature)))
    }

    fn noop(&self) -> Batch {
        Batch::noop(&self.configuration.scope())
    }

    fn batch(&self) -> Batch {
        signed_batch(&self.configuration, session(1, 0), 1, 1)
    }
}

#[test]
fn a_vote_is_sent_once_it_is_stored_even_if_the_regency_changes_meanwhile() {
    let mut node = Alone::new(4);
    let (first, second) = (node.batch(), node.noop());
    let voted = node.receive(0, propose(0, 1, &first));
    assert_eq!(voted.voted, [(0, 1, first.value())]);
    let vote = voted.last.expect("a vote is a record");
    let promise = node
        .receive(1, node.gather(1))
        .last
        .expect("so is a promise");
    node.receive(1, node.new_regency(1));
    let voted = node.receive(1, propose(1, 1, &second));
    assert_eq!(voted.voted, [(1, 1, second.value())]);
    let newer = voted.last.expect("a record");
    assert!(vote < promise && promise < newer);
    assert_eq!(node.later(), [], "nothing is on the disk yet");

    // The old vote is durable, so the node may send it: its report will name it. The new one is not
    // durable.
    assert_eq!(node.stored(vote), [Sent::Accepted(0, 1, first.value())]);
    assert_eq!(node.later(), []);
    let again = node.receive(1, propose(1, 1, &second));
    assert_eq!(again.sent, [], "a vote that is not durable is not repeated");
    let sent = node.stored(promise);
    let [Sent::Report(report)] = &sent[..] else {
        panic!("a report: {sent:?}");
    };
    let vote = report.content.votes[0];
    assert_eq!((vote.psn, vote.value), (Regency(0), first.value()));
    assert_eq!(node.later(), []);

    let accepted = [Sent::Accepted(1, 1, second.value())];
    assert_eq!(node.stored(newer), accepted);
    let again = node.receive(1, propose(1, 1, &second));
    assert_eq!(
        again.sent, accepted,
        "now it is repeated to a leader that asks"
    );
}

#[test]
fn a_proposers_vote_counts_once_it_is_stored() {
    let mut node = Alone::new(3);
    let vote = |node: &Alone, from| {
        Message::RegencyVote(sign(&node.configuration, NodeId(from), regency_vote(1)))
    };
    assert_eq!(node.receive(0, vote(&node, 0)).sent, []);
    // f+1 votes: it votes as well, and with its own vote there is a proof.
    let done = node.receive(1, vote(&node, 1));
    assert_eq!(done.sent, [], "its vote is not durable");
    assert_eq!(node.replica.report().regency, Regency(0));
    assert_eq!(node.later(), []);
    let sent = node.stored(done.last.expect("a vote is a record"));
    assert_eq!(sent, [Sent::Vote(1)]);
    assert_eq!(node.replica.report().regency, Regency(1));
}

/// An acceptor that voted for its whole window and then received two certificates, and the records
/// of the two lows.
fn with_two_lows() -> (Alone, [RecordSeq; 2]) {
    let mut node = Alone::new(4);
    let noop = node.noop();
    for decree in 1..=W {
        let vote = node.receive(0, propose(0, decree, &noop)).last;
        node.stored(vote.expect("a vote is a record"));
    }
    let lows = [K, 2 * K].map(|low| node.receive(1, node.certificate(low)).last);
    (node, lows.map(|low| low.expect("a low is a record")))
}

/// The low and the voted decrees of the report for a regency. All earlier records become durable
/// with it.
fn report(node: &mut Alone, regency: u64) -> (u64, Vec<u64>) {
    let leader = u16::try_from(regency).expect("small");
    let done = node.receive(leader, node.gather(regency));
    assert_eq!(done.sent, []);
    let sent = node.stored(done.last.expect("a promise is a record"));
    let [Sent::Report(report)] = &sent[..] else {
        panic!("one report: {sent:?}");
    };
    let (verifier, checkpoints) = (
        ProofVerifier::new(&node.configuration),
        Checkpoints::new(&node.configuration),
    );
    let verified = verifier.report((**report).clone(), Regency(regency), &checkpoints);
    assert!(verified.is_ok(), "every node refuses it: {verified:?}");
    let content = &report.content;
    let low = content.low.as_ref().map_or(0, |low| low.decree.0);
    (
        low,
        content.votes.iter().map(|vote| vote.decree.0).collect(),
    )
}

#[test]
fn a_report_names_the_low_that_is_stored() {
    // One node reports before either low is stored, the other between them, and both after them.
    let (mut before, _) = with_two_lows();
    assert_eq!(report(&mut before, 1), (0, (1..=W).collect()));
    let (mut between, [first, _]) = with_two_lows();
    between.stored(first);
    assert_eq!(report(&mut between, 1), (K, (K + 1..=W).collect()));
    for mut node in [before, between] {
        assert_eq!(report(&mut node, 2), (2 * K, vec![]));
    }
}

#[test]
fn a_proposal_of_a_higher_regency_waits_for_its_own_plan() {
    let mut node = Alone::new(4);
    let (noop, batch) = (node.noop(), node.batch());
    assert_eq!(node.receive(2, propose(2, 1, &batch)).voted, []);
    assert_eq!(node.receive(1, propose(1, 2, &noop)).voted, []);
    let done = node.receive(1, node.new_regency(1));
    assert_eq!(done.voted, [(1, 2, noop.value())]);
    let done = node.receive(2, node.new_regency(2));
    assert_eq!(done.voted, [(2, 1, batch.value())]);
    let done = node.receive(3, node.new_regency(3));
    assert_eq!(done.voted, [], "each waiting proposal is tried once");
}
