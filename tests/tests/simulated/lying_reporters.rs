//! Liars that make a voucher of their own, or lie to a new leader in their reports.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use twostep_crypto::{Digest, Party, Signed};
use twostep_engine::machine::{Event, Input, Machine};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::{
    Endorsement, Message, NewRegency, Report, ReportedVote, SEAL_BYTES, Seal,
};
use twostep_engine::protocol::Setup;
use twostep_engine::protocol::ordering::checkpoint::Checkpoints;
use twostep_engine::protocol::ordering::rules::Standard;
use twostep_engine::protocol::regency_change::voucher::ProofVerifier;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Regency, Value};
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS, machines, open_sessions, sign, stepped_by};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Observation, World};

const LIAR: NodeId = NodeId(0);
const LEADER: NodeId = NodeId(1);
const VICTIM: NodeId = NodeId(3);

/// What the liar got from the new leader.
type Seen = Rc<RefCell<Option<NewRegency>>>;

/// A liar keeps the new leader's voucher, and does nothing with it.
fn keep_voucher(seen: &Seen) -> impl Fn(Setup) -> Box<dyn Machine> + use<> {
    let seen = Rc::clone(seen);
    move |setup| {
        let (seen, me) = (Rc::clone(&seen), setup.me);
        stepped_by(setup, move |replica, now, input, fx| match input {
            Input::Message {
                message: Message::NewRegency(shown),
                ..
            } if me == LIAR => *seen.borrow_mut() = Some(*shown),
            input => replica.step(now, input, fx),
        })
    }
}

/// The next node leads. Its voucher does not reach the victim at first.
fn change_leader(world: &mut World<'_>, seen: &Seen) -> NewRegency {
    world.keep_observed();
    world.lose(&[LEADER.0], VICTIM.0, "NewRegency", 1);
    world.hand_over(LEADER).expect("clean");
    let shown = world.run(UNIT * 100, |_| seen.borrow().is_some());
    assert!(shown.expect("clean"), "the next leader begins");
    seen.take().expect("just shown")
}

/// The liar falls silent, and the leader serves with the help of all others.
fn assert_served(world: &mut World<'_>) {
    world.run(UNIT * 2, |_| false).expect("clean");
    world.stop(LIAR).expect("clean");
    let committed = world.committed + 1;
    world.ask(0, 1);
    let served = world.run(UNIT * 20_000, |world| world.committed >= committed);
    assert!(served.expect("clean"), "it goes on");
    let observed = world.take_observed().into_iter();
    let suspected =
        observed.filter(|seen| matches!(seen.what, Observation::Event(_, Event::Suspected { .. })));
    assert_eq!(suspected.count(), 0, "the leader serves");
}

/// A liar signs a second report, makes a second voucher with it, and shows that to an acceptor before the
/// correct leader's voucher arrives.
///
/// The second voucher binds a decree to a value that nobody has. If the acceptor believed it, it would
/// wait for that proposal and vote for nothing. With the liar silent, no decree could be learned in
/// the whole regency.
#[test]
fn only_the_leader_shows_its_voucher() {
    let scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, UNIT_NS);
    let seen = Seen::default();
    let cast = machines(NodeSet::one(LIAR), keep_voucher(&seen));
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    let shown = change_leader(&mut world, &seen);
    let (second, endorsement) = second_voucher(&world, shown);
    let victim = NodeSet::one(VICTIM);
    world.forge(LIAR, victim, &Message::NewRegency(Box::new(second)));
    world.forge(LIAR, victim, &Message::Endorse(endorsement));
    assert_served(&mut world);
}

/// The same in mode `fab`. Two correct acceptors and the liar voted for a value. The leader's
/// voucher lacks the report of the liar, so the decree is free. With that report it is bound, and
/// the victim would refuse what the leader proposes.
#[test]
fn only_the_leader_shows_its_voucher_in_mode_fab() {
    let scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    let seen = Seen::default();
    let cast = machines(NodeSet::one(LIAR), keep_voucher(&seen));
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    for other in [VICTIM, NodeId(4), NodeId(5)] {
        world.lose(&[LIAR.0], other.0, "Propose", u32::MAX);
    }
    world.lose(&[LIAR.0], LEADER.0, "Report", u32::MAX);
    world.ask(0, 1);
    world.run(UNIT * 4, |_| false).expect("clean");

    let mut second = change_leader(&mut world, &seen);
    let plan = |shown: &NewRegency| {
        let configuration = world.configuration();
        let verifier = ProofVerifier::new(configuration);
        let plan = verifier.new_regency(&Standard, shown, &Checkpoints::new(configuration));
        plan.expect("a valid voucher").bound(shown.regency).bound
    };
    let free = plan(&second);
    let of_the_leader = second.voucher.iter();
    let mut of_the_leader = of_the_leader.filter(|report| report.signer == Party::Node(LEADER));
    let report = of_the_leader.next().expect("it reports").content.clone();
    second.voucher.pop();
    second
        .voucher
        .insert(0, sign(world.configuration(), LIAR, report));
    assert!(plan(&second).len() > free.len());
    let second = Message::NewRegency(Box::new(second));
    world.forge(LIAR, NodeSet::one(VICTIM), &second);
    assert_served(&mut world);
}

/// A value was chosen. Of those who voted for it, the old leader reports too late, one reports, and the
/// liar names a NOOP instead. The fourth acceptor saw no proposal, but it can tell which one is genuine.
#[test]
fn a_referee_saves_what_was_chosen() {
    const OLD: NodeId = NodeId(0);
    const LIAR: NodeId = NodeId(3);
    const REFEREE: NodeId = NodeId(2);
    let scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, UNIT_NS);
    let verdicts: Rc<Cell<usize>> = Rc::default();
    let cast = machines(NodeSet::one(LIAR), |setup| {
        let verdicts = Rc::clone(&verdicts);
        stepped_by(setup, move |replica, now, input, fx| {
            let verdict = matches!(
                &input,
                Input::Message {
                    message: Message::Verdict(_),
                    ..
                }
            );
            verdicts.set(verdicts.get() + usize::from(verdict));
            replica.step(now, input, fx);
        })
    });
    let mut world = World::new(scenario, 1, &cast, false);
    open_sessions(&mut world);
    world.keep_observed();
    world.lose(&[OLD.0], REFEREE.0, "Propose", u32::MAX);
    let committed = world.committed + 1;
    world.ask(0, 1);
    let served = world.run(UNIT * 1000, |world| world.committed == committed);
    assert!(served.expect("clean"));
    let decree = world.decrees();

    world.lose(&[OLD.0], LEADER.0, "Report", u32::MAX);
    // It reports when it enters the regency, and when the leader asks.
    world.lose(&[LIAR.0], LEADER.0, "Report", 2);
    world.hand_over(LEADER).expect("clean");
    world.run(UNIT * 4, |_| false).expect("clean");
    let batch = Batch::noop(&world.configuration().scope());
    let noop = batch.value();
    let lie = Report {
        regency: Regency(1),
        low: None,
        plan: None,
        votes: vec![ReportedVote {
            decree,
            psn: Regency(0),
            value: noop,
            seal: Some(Seal([0; SEAL_BYTES])),
        }],
    };
    let lie = Message::Report(Box::new(sign(world.configuration(), LIAR, lie)));
    world.forge(LIAR, NodeSet::one(LEADER), &lie);
    world.run(UNIT * 2, |_| false).expect("clean");
    // The leader counts the report once it knows the time of the value.
    let fetched = Message::Fetched {
        decree,
        value: noop,
        body: batch.body().clone(),
    };
    world.forge(LIAR, NodeSet::one(LEADER), &fetched);
    world.run(UNIT * 20, |_| false).expect("clean");

    let observed = world.take_observed().into_iter();
    let proposed = observed.filter_map(|seen| match seen.what {
        Observation::Event(
            node,
            Event::Proposed {
                decree: at, value, ..
            },
        ) => (at == decree).then_some((node, value)),
        _ => None,
    });
    let proposed: Vec<(NodeId, Value)> = proposed.collect();
    let [(OLD, chosen), (LEADER, again)] = proposed[..] else {
        panic!("each leader proposes once: {proposed:?}");
    };
    assert_eq!(chosen, again);
    assert_eq!(verdicts.get(), 1);
}

/// The same voucher, but with a report of the liar that names a value for one more decree; and the
/// liar's endorsement of what follows.
fn second_voucher(world: &World<'_>, mut shown: NewRegency) -> (NewRegency, Signed<Endorsement>) {
    let configuration = world.configuration();
    let votes = shown
        .voucher
        .iter()
        .flat_map(|report| &report.content.votes);
    let top = votes.map(|vote| vote.decree).max().unwrap_or(Decree::NONE);
    let (psn, decree, value) = (Regency(0), top.next(), Value(Digest([7; 32])));
    let mut reports = shown.voucher.iter_mut();
    let changed = reports.find(|report| report.signer != Party::Node(LEADER));
    let changed = changed.expect("most reports are of others");
    let mut report = changed.content.clone();
    report.votes.push(ReportedVote {
        decree,
        psn,
        value,
        seal: Some(Seal([0; SEAL_BYTES])),
    });
    *changed = sign(world.configuration(), LIAR, report);
    shown.voucher.sort_by_key(|report| report.signer.node());

    let verifier = ProofVerifier::new(configuration);
    let plan = verifier.new_regency(&Standard, &shown, &Checkpoints::new(configuration));
    let plan = plan.expect("a valid voucher").bound(shown.regency);
    assert!(plan.bound.contains(&(decree, value)));
    let endorsement = Endorsement {
        regency: plan.regency,
        plan: plan.digest(&configuration.scope()),
    };
    (shown, sign(world.configuration(), LIAR, endorsement))
}
