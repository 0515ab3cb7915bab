//! Nodes that are broken on purpose: the checkers must find each, or they check nothing.

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::{Effects, Input, Machine, Record, To};
use twostep_engine::message::Message;
use twostep_engine::message::batch::Batch;
use twostep_engine::protocol::ordering::rules::VoteDecision;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, RecordSeq};
use twostep_sim::factory::{Honest, NodeFactory, replica, with_rules};
use twostep_sim::pass_on;
use twostep_sim::rules::{LEARN_QUORUM_LESS_ONE, RIGHT, RuleSet};
use twostep_sim::runner::run_scenario;
use twostep_sim::scenario::{Scenario, SimOptions};
use twostep_sim::testing::{machines, propose, stepped_by};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const SEEDS: u64 = 40;

/// Runs seeds until a violation whose text contains `expected` is found.
#[track_caller]
fn is_found(model: FaultModel, cast: &dyn NodeFactory, expected: &str) {
    for seed in 0..SEEDS {
        let scenario = Scenario::draw(&SimOptions::of(model, 1), seed);
        let sound = run_scenario(scenario.clone(), seed, &Honest);
        assert!(sound.is_clean(), "the seed itself is clean");
        if let Some(violation) = run_scenario(scenario, seed, cast).violation {
            let right = violation.contains(expected);
            assert!(right, "seed {seed} found something else: {violation}");
            return;
        }
    }
    panic!("the mutant survived {SEEDS} seeds");
}

#[test]
fn a_learn_quorum_that_is_too_small_is_found() {
    let cast = machines(NodeSet::EMPTY, |setup| {
        with_rules(setup, LEARN_QUORUM_LESS_ONE)
    });
    is_found(FaultModel::Fab, &cast, "without a learn quorum");
    is_found(FaultModel::Crash, &cast, "without a learn quorum");
}

#[test]
fn a_vote_that_counts_twice_is_found() {
    // Each vote arrives twice: from its acceptor, and as if from the next one.
    let cast = machines(NodeSet::EMPTY, |setup| {
        let acceptors: Vec<NodeId> = setup.configuration.acceptors().iter().collect();
        stepped_by(setup, move |replica, now, input, fx| {
            if let Input::Message {
                from: Party::Node(from),
                message: message @ Message::Accepted { .. },
            } = &input
            {
                let place = acceptors.iter().position(|acceptor| acceptor == from);
                let next = place.expect("acceptors vote") + 1;
                let from = Party::Node(acceptors[next % acceptors.len()]);
                let message = message.clone();
                replica.step(now, Input::Message { from, message }, fx);
            }
            replica.step(now, input, fx);
        })
    });
    is_found(FaultModel::Fab, &cast, "without a learn quorum");
}

/// Remembers which record was stored last.
struct Storing<'a> {
    outer: &'a mut dyn Effects,
    last: Option<RecordSeq>,
}

impl Effects for Storing<'_> {
    pass_on!(send, deliver, ask, observe);

    fn store(&mut self, seq: RecordSeq, record: &Record) {
        self.last = Some(seq);
        self.outer.store(seq, record);
    }
}

#[test]
fn sending_before_stored_is_found() {
    // The replica hears that a record is stored the moment it hands it over.
    let cast = machines(NodeSet::EMPTY, |setup| {
        stepped_by(setup, |replica, now, input, outer| {
            let mut storing = Storing { outer, last: None };
            replica.step(now, input, &mut storing);
            while let Some(seq) = storing.last.take() {
                replica.step(now, Input::Stored(seq), &mut storing);
            }
        })
    });
    is_found(FaultModel::Fab, &cast, "without a durable");
    is_found(FaultModel::Crash, &cast, "without a durable");
}

/// Executes each request as often as it is ordered.
struct NoSessions;

impl NodeFactory for NoSessions {
    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        Executor::without_sessions(configuration, Box::new(KeyValue::new()))
    }
}

#[test]
fn a_missing_session_table_is_found() {
    is_found(FaultModel::Fab, &NoSessions, "ExactlyOnce");
    is_found(FaultModel::Crash, &NoSessions, "ExactlyOnce");
}

/// Drops decree 2 and delivers each later batch one decree too early.
struct Skipping<'a> {
    outer: &'a mut dyn Effects,
    dropped: &'a mut bool,
}

impl Effects for Skipping<'_> {
    pass_on!(send, store, ask);

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        if decree == Decree(2) {
            *self.dropped = true;
        } else if *self.dropped {
            self.outer.deliver(Decree(decree.0 - 1), batch);
        } else {
            self.outer.deliver(decree, batch);
        }
    }
}

#[test]
fn a_learner_that_delivers_another_order_is_found() {
    let cast = machines(NodeSet::EMPTY, |setup| {
        if setup.me != NodeId(2) {
            return Box::new(replica(setup));
        }
        let mut dropped = false;
        stepped_by(setup, move |replica, now, input, outer| {
            let dropped = &mut dropped;
            replica.step(now, input, &mut Skipping { outer, dropped });
        })
    });
    let options = SimOptions {
        topology: Some(Topology::Shared),
        ..SimOptions::of(FaultModel::Crash, 1)
    };
    let mut scenario = Scenario::draw(&options, 1);
    // A crash could end n2 before it delivers the decree.
    scenario.faults.clear();
    let violation = run_scenario(scenario, 1, &cast).violation;
    let violation = violation.expect("it is found");
    // If another learner delivers decree 2 first, the two disagree; otherwise no quorum voted for
    // what n2 delivers.
    let expected = ["Agreement", "Chosen"];
    let right = expected.iter().any(|name| violation.contains(name));
    assert!(right, "{violation}");
}

/// An acceptor that votes for every value that it is offered.
const PROMISCUOUS: RuleSet = RuleSet {
    vote: |_, _, _| Ok(VoteDecision::Vote),
    ..RIGHT
};

/// Proposes the empty batch to some acceptors before each proposal.
struct Equivocating<'a> {
    outer: &'a mut dyn Effects,
    noop: &'a Batch,
    acceptors: NodeSet,
}

impl Effects for Equivocating<'_> {
    pass_on!(store, deliver, ask, observe);

    fn send(&mut self, to: To, message: &Message<'_>) {
        if let Message::Propose {
            regency, decree, ..
        } = message
        {
            let noop = propose(regency.0, decree.0, self.noop);
            self.outer.send(To::Nodes(self.acceptors), &noop);
        }
        self.outer.send(to, message);
    }
}

/// A leader that proposes two values, and acceptors that vote for both unless they check.
fn equivocation(acceptors_check: bool) -> impl NodeFactory {
    machines(NodeSet::one(NodeId(0)), move |setup| {
        if setup.me == NodeId(0) {
            let noop = Batch::noop(&setup.configuration.scope());
            let acceptors = setup.configuration.acceptors();
            let acceptors = acceptors.minus(NodeSet::one(setup.me));
            stepped_by(setup, move |replica, now, input, outer| {
                let noop = &noop;
                let mut lying = Equivocating {
                    outer,
                    noop,
                    acceptors,
                };
                replica.step(now, input, &mut lying);
            })
        } else if acceptors_check {
            Box::new(replica(setup))
        } else {
            with_rules(setup, PROMISCUOUS)
        }
    })
}

#[test]
fn acceptors_that_vote_twice_are_found() {
    let (options, cast) = (SimOptions::of(FaultModel::Fab, 1), equivocation(false));
    let violation = (0..SEEDS)
        .find_map(|seed| run_scenario(Scenario::draw(&options, seed), seed, &cast).violation);
    let violation = violation.expect("two votes in one regency are found");
    assert!(violation.contains("OneValue"), "{violation}");
}

#[test]
fn acceptors_that_vote_once_tolerate_an_equivocating_leader() {
    equivocate(1);
}

#[test]
#[ignore = "slow"]
fn acceptors_that_vote_once_tolerate_an_equivocating_leader_at_length() {
    equivocate(10);
}

fn equivocate(seeds: u64) {
    let cast = equivocation(true);
    for seed in 0..seeds {
        let scenario = Scenario::draw(&SimOptions::of(FaultModel::Fab, 1), seed);
        let long = scenario.tuning.t0 * 100;
        let mut world = World::new(scenario, seed, &cast, false);
        // Such a leader can stop the order until it is replaced; it cannot split it.
        world.run(long, |_| false).expect("agreement holds");
    }
}

/// Each wrong rule has a violating seed; with the right rules the same cluster violates nothing.
#[test]
#[ignore = "slow"]
fn every_wrong_rule_is_found_and_nothing_else() {
    for mutant in twostep_sim::__private::all_mutants() {
        let found = mutant.hunt(0..SEEDS, || {});
        let found = found.unwrap_or_else(|| panic!("{} survived {SEEDS} seeds", mutant.name));
        let (seed, what) = (found.seed, found.violation.expect("it is what was found"));
        println!("{}: seed {seed}: {what}", mutant.name);
        let cured = mutant.cured().run(seed);
        assert!(
            cured.is_clean(),
            "{} at seed {seed}: {cured:?}",
            mutant.name
        );
    }
}
