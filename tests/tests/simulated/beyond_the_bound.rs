//! More than f Byzantine nodes: the checkers must report what no protocol can prevent. Each test
//! also runs with f of them, which violates nothing.

use std::cell::RefCell;
use std::rc::Rc;

use twostep_crypto::Signed;
use twostep_engine::machine::{Effects, Event, Input, Machine, Refusal, To};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::{
    Message, NewRegency, Outcome, ProofOfLeadership, RegencyVote, Reply, ReplyEntries, Report,
    Values,
};
use twostep_engine::protocol::Setup;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, Regency, Time, Value};
use twostep_sim::byzantine::learning::other_replies;
use twostep_sim::checkers::{Property, Violation};
use twostep_sim::factory::{NodeFactory, replica};
use twostep_sim::pass_on;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{
    UNIT, UNIT_NS, empty_report, limits, machines, nodes, open_sessions, propose, regency_vote,
    session, sign, signed_batch, stepped_by,
};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Observation, World};

fn run_for(world: &mut World<'_>, units: u32) -> Result<bool, Violation> {
    world.run(UNIT * units, |_| false)
}

// Acceptors: puppets send only what the test sends in their names, and keep the votes and reports
// that they receive.

#[derive(Debug, Default)]
struct Received {
    votes: Vec<Signed<RegencyVote>>,
    reports: Vec<Signed<Report>>,
}

#[derive(Clone)]
struct Puppets {
    nodes: NodeSet,
    received: Rc<RefCell<Received>>,
}

impl Machine for Puppets {
    fn step(&mut self, _: Time, input: Input<'_>, _: &mut dyn Effects) {
        let received = &mut *self.received.borrow_mut();
        match input {
            Input::Message {
                message: Message::RegencyVote(vote),
                ..
            } => received.votes.push(vote),
            Input::Message {
                message: Message::Report(report),
                ..
            } => received.reports.push(*report),
            _ => {}
        }
    }

    fn deadline(&self) -> Option<Time> {
        None
    }
}

impl NodeFactory for Puppets {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        if self.nodes.contains(setup.me) {
            Box::new(self.clone())
        } else {
            Box::new(replica(setup))
        }
    }

    fn byzantine(&self) -> NodeSet {
        self.nodes
    }
}

impl Puppets {
    fn new(ids: &[u16]) -> Puppets {
        Puppets {
            nodes: nodes(ids.iter().copied()),
            received: Rc::default(),
        }
    }

    /// Waits for `votes` correct proposers to vote for regency 1, adds the puppets' own votes to a
    /// proof, and gathers.
    fn prove(&self, world: &mut World<'_>, votes: usize) -> ProofOfLeadership {
        let received = Rc::clone(&self.received);
        let enough = |_: &World<'_>| received.borrow().votes.len() >= votes;
        let soon = world.scenario.tuning.t0 * 20;
        assert!(world.run(soon, enough).expect("clean"), "they suspect");
        let own = |node| sign(world.configuration(), node, regency_vote(1));
        let own = self.nodes.iter().map(own);
        let mut votes: Vec<_> = own.chain(received.borrow().votes.iter().cloned()).collect();
        votes.sort_by_key(|vote| vote.signer.node());
        votes.dedup_by_key(|vote| vote.signer.node());
        votes.truncate(3);
        assert!(votes.iter().all(|vote| vote.content == regency_vote(1)));
        let proof = ProofOfLeadership { votes };
        let gather = Message::Gather {
            regency: Regency(1),
            proof: proof.clone(),
        };
        world.forge(NodeId(1), nodes(2..6), &gather);
        proof
    }

    /// A voucher of what these correct nodes reported for regency 1 and of empty reports of the
    /// puppets.
    fn voucher(&self, world: &mut World<'_>, of: NodeSet) -> Vec<Signed<Report>> {
        let received = Rc::clone(&self.received);
        let is_of =
            |report: &&Signed<Report>| report.signer.node().is_some_and(|node| of.contains(node));
        let enough =
            |_: &World<'_>| received.borrow().reports.iter().filter(is_of).count() >= of.len();
        assert!(world.run(UNIT * 10, enough).expect("clean"));
        let empty = |node| sign(world.configuration(), node, empty_report(1));
        let mut voucher: Vec<_> = self.nodes.iter().map(empty).collect();
        voucher.extend(received.borrow().reports.iter().filter(is_of).cloned());
        voucher.sort_by_key(|report| report.signer.node());
        voucher
    }
}

/// Node 1 shows this voucher to the correct acceptors and proposes `batch`.
fn lead(
    world: &mut World<'_>,
    proof: ProofOfLeadership,
    voucher: Vec<Signed<Report>>,
    batch: &Batch,
) -> Result<bool, Violation> {
    let regency = Regency(1);
    let shown = Message::NewRegency(Box::new(NewRegency {
        regency,
        proof,
        voucher,
        verdicts: Vec::new(),
    }));
    for message in [&shown, &propose(1, 1, batch)] {
        world.forge(NodeId(1), nodes(2..6), message);
    }
    run_for(world, 10)
}

#[test]
fn two_lying_acceptors_that_lead_two_regencies_are_reported() {
    // n0 leads regency 0, n1 regency 1; both accept, so with f = 1 they are one too many.
    let puppets = Puppets::new(&[0, 1]);
    let scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    let mut world = World::new(scenario, 1, &puppets, false);
    let configuration = world.configuration().clone();
    let chosen = Batch::noop(&configuration.scope());
    let other = signed_batch(&configuration, session(1, 0), 9, 1);

    // Three correct acceptors and two liars are 4f+1: n2 learns what n3, n4 and n2 voted for.
    world.forge(NodeId(0), nodes(2..5), &propose(0, 1, &chosen));
    for liar in [0, 1] {
        let vote = Message::Accepted {
            regency: Regency(0),
            decree: Decree(1),
            value: chosen.value(),
        };
        world.forge(NodeId(liar), nodes([2]), &vote);
    }
    run_for(&mut world, 5).expect("one outcome so far");
    assert_eq!(world.delivered_by(NodeId(2)), Decree(1));
    assert_eq!(world.delivered_by(NodeId(3)), Decree::NONE);

    // Nobody serves the client: n2 and n3 vote for regency 1, and one of them is enough with the
    // liars.
    let proof = puppets.prove(&mut world, 1);
    // Two that voted, one that did not, and two liars: two equal reports of five bind nothing.
    let voucher = puppets.voucher(&mut world, nodes(3..6));
    let violation = lead(&mut world, proof, voucher, &other).expect_err("it is reported");
    assert_eq!(violation.property, Property::Anchoring, "{violation}");
}

#[test]
fn one_lying_acceptor_that_leads_is_tolerated() {
    let puppets = Puppets::new(&[1]);
    let scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    let mut world = World::new(scenario, 1, &puppets, false);
    open_sessions(&mut world);
    let other = Batch::noop(&world.configuration().scope());

    // n0 is cut off for a while; n2 and n3 suspect it, and with n1 they are a proof.
    let long = world.scenario.tuning.t0 * 20;
    world.cut(nodes([0]), nodes(1..6), long);
    world.ask(0, 1);
    let proof = puppets.prove(&mut world, 2);
    // Of five reports one is a lie: four bind the chosen value.
    let voucher = puppets.voucher(&mut world, nodes(2..6));
    world.keep_observed();
    lead(&mut world, proof, voucher, &other).expect("nothing is violated");
    let refused = world.take_observed().into_iter().filter(|seen| {
        let why = Refusal::AgainstPlan;
        let from = Party::Node(NodeId(1));
        matches!(seen.what, Observation::Event(_, event) if event == Event::Refused { from, why })
    });
    assert_eq!(refused.count(), 4, "no correct acceptor votes for it");
}

// Learners: replicas that all tell the same lie.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lie {
    /// Every reply to an operation has another result.
    Replies,
    /// Every decree was the empty batch.
    Pulls,
}

/// A learner that tells `lie`, and also serves the empty batch to those who believe it.
fn lying_learner(setup: Setup, lie: Lie) -> Box<dyn Machine> {
    let noop = Batch::noop(&setup.configuration.scope());
    stepped_by(setup, move |replica, now, input, outer| {
        let value = noop.value();
        match input {
            Input::Message {
                from: Party::Node(from),
                message:
                    Message::Fetch {
                        decree,
                        value: asked,
                    },
            } if asked == value => {
                let body = noop.body().clone();
                let fetched = Message::Fetched {
                    decree,
                    value,
                    body,
                };
                outer.send(To::Nodes(NodeSet::one(from)), &fetched);
            }
            input => replica.step(now, input, &mut Lying { outer, lie, value }),
        }
    })
}

struct Lying<'a> {
    outer: &'a mut dyn Effects,
    lie: Lie,
    value: Value,
}

impl Effects for Lying<'_> {
    pass_on!(store, deliver, ask, observe);

    fn send(&mut self, to: To, message: &Message<'_>) {
        match (self.lie, message) {
            (Lie::Replies, Message::Replies { regency, entries }) => {
                let is_result = |reply: Reply<'_>| matches!(reply.outcome, Outcome::Executed(_));
                let bytes = if entries.iter().all(|reply| reply.is_ok_and(is_result)) {
                    other_replies(*entries)
                } else {
                    entries.bytes().to_vec()
                };
                let (regency, entries) = (*regency, ReplyEntries::new(&bytes));
                self.outer.send(to, &Message::Replies { regency, entries });
            }
            (Lie::Pulls, Message::Pulled { first, values }) => {
                let bytes = self.value.0.0.repeat(values.len());
                let values = Values::new(&bytes).expect("whole values");
                let first = *first;
                self.outer.send(to, &Message::Pulled { first, values });
            }
            _ => self.outer.send(to, message),
        }
    }
}

/// Every role on a node of its own: n10 to n13 learn. The windows are small, so that a learner that
/// missed much must pull.
fn with_lying_learners(
    liars: &[u16],
    lie: Lie,
    story: impl Fn(&mut World<'_>) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let liars = nodes(liars.iter().copied());
    let cast = machines(liars, |setup| {
        if liars.contains(setup.me) {
            lying_learner(setup, lie)
        } else {
            Box::new(replica(setup))
        }
    });
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Separate, UNIT_NS);
    scenario.limits = limits(8, 4, 4);
    scenario.tuning.t0 = UNIT * 100;
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    story(&mut world)
}

fn one_call(world: &mut World<'_>) -> Result<(), Violation> {
    world.ask(0, 1);
    assert!(world.run(UNIT * 10, |world| world.committed == 1)?);
    Ok(())
}

#[test]
fn equal_wrong_replies_of_two_learners_are_reported() {
    let violation =
        with_lying_learners(&[10, 11], Lie::Replies, one_call).expect_err("it is reported");
    assert_eq!(violation.property, Property::ExactlyOnce, "{violation}");
    with_lying_learners(&[10], Lie::Replies, one_call).expect("one is borne");
}

/// n13 receives nothing while the others pass a checkpoint; then it has to pull.
fn miss_much(world: &mut World<'_>) -> Result<(), Violation> {
    let (late, lasting) = (NodeId(13), world.scenario.tuning.t0 * 11 / 10);
    world.cut(nodes(0..13), NodeSet::one(late), lasting);
    world.ask(0, 6);
    assert!(world.run(UNIT * 400, |world| world.delivered_by(late) == Decree(7))?);
    Ok(())
}

#[test]
fn equal_wrong_answers_of_two_learners_to_a_pull_are_reported() {
    let violation =
        with_lying_learners(&[10, 11], Lie::Pulls, miss_much).expect_err("it is reported");
    let seen = [Property::Chosen, Property::Agreement];
    assert!(seen.contains(&violation.property), "{violation}");
    with_lying_learners(&[10], Lie::Pulls, miss_much).expect("one is borne");
}
