//! Two steps, as the name promises: `Propose`, `Accepted`. Each link takes one unit, and there is
//! no load. Then learners learn a decree two units after its leader sends it, and a client has its
//! quorum of replies four units after its call, or three with tentative execution.

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::configuration::Tuning;
use twostep_engine::machine::{Event, Path};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, Regency, Time};
use twostep_sim::__private::{add_current_follower, take_followed};
use twostep_sim::factory::Honest;
use twostep_sim::network::End;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT_NS, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Intercept, Observation, Observed, World};

const CALLS: usize = 20;

/// What one calm run took, in nanoseconds: from each proposal to each learner, from each call to
/// its answer.
struct Steps {
    to_learners: Vec<u64>,
    to_clients: Vec<u64>,
}

/// Measures once the cluster has changed its leader so often that the regency is at least `from`.
fn steps(scenario: Scenario, from: Regency) -> Steps {
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    world.keep_observed();
    change_leaders(&mut world, from);
    let before = world.committed;
    for call in before + 1..=before + CALLS as u64 {
        let learned_everywhere = |world: &World<'_>| {
            world
                .correct_learners()
                .iter()
                .all(|node| world.delivered_by(node) == world.decrees())
        };
        world.ask(0, 1);
        let done = |world: &World<'_>| world.committed == call && learned_everywhere(world);
        assert!(world.run(Duration::MAX, done).expect("clean"));
    }
    measure(&world.take_observed(), world.correct_learners().len())
}

/// Drops each leader's proposals until the regency is at least `from`, then waits until the cluster
/// is calm again.
fn change_leaders(world: &mut World<'_>, from: Regency) {
    let mut regency = Regency(0);
    while regency < from {
        let nodes = || world.configuration().nodes();
        let intercept = Intercept {
            from: vec![End::Node(world.configuration().leader(regency))],
            to: nodes().iter().map(End::Node).collect(),
            kind: "Propose".to_owned(),
            times: u32::MAX,
            copies: 0,
        };
        world.add_intercept(intercept);
        world.ask(0, 1);
        let before = regency;
        while regency == before {
            assert!(world.step().expect("clean"));
            regency = newest_regency(world, regency);
        }
        world.clear_intercepts();
        let idle = |world: &World<'_>| world.unresolved() == 0;
        let served = world.run(Duration::MAX, idle).expect("clean");
        assert!(served, "the next leader serves");
        let quiet = world.scenario.tuning.t0 * 40;
        world.run(quiet, |_| false).expect("clean");
        regency = newest_regency(world, regency);
    }
}

/// The highest regency that a node entered since the last call, at least `known`.
fn newest_regency(world: &mut World<'_>, known: Regency) -> Regency {
    let entered = world
        .take_observed()
        .into_iter()
        .filter_map(|seen| match seen.what {
            Observation::Event(_, Event::Regency { regency }) => Some(regency),
            _ => None,
        });
    entered.fold(known, Regency::max)
}

fn measure(observed: &[Observed], learners: usize) -> Steps {
    let mut proposed: BTreeMap<Decree, Time> = BTreeMap::new();
    let mut steps = Steps {
        to_learners: Vec::new(),
        to_clients: Vec::new(),
    };
    for Observed { at, what } in observed {
        match what {
            Observation::Event(_, Event::Proposed { decree, .. }) => {
                proposed.insert(*decree, *at);
            }
            Observation::Event(_, Event::Learned { decree, path, .. }) => {
                assert_eq!(*path, Path::Votes, "nobody needs to ask in a calm world");
                // The decrees that opened the sessions were proposed before anyone looked.
                if let Some(proposed) = proposed.get(decree) {
                    steps.to_learners.push(at.0 - proposed.0);
                }
            }
            Observation::Committed { called, .. } => steps.to_clients.push(at.0 - called.0),
            Observation::Event(node, Event::Regency { regency }) => {
                panic!("nobody suspects in a calm world, but {node:?} entered {regency}")
            }
            Observation::Event(..) => {}
        }
    }
    assert_eq!(proposed.len(), CALLS, "one decree per call");
    let learned = steps.to_learners.len();
    assert_eq!(learned, CALLS * learners, "all learned every decree");
    assert_eq!(steps.to_clients.len(), CALLS);
    steps
}

/// Every time fits both expectations, given in units.
fn check(model: FaultModel, f: usize, topology: Topology, from: u64, fits: fn(u64, u64) -> bool) {
    let scenario = Scenario::unit(model, f, topology, UNIT_NS);
    check_scenario(scenario, from, 4, fits);
}

fn check_scenario(scenario: Scenario, from: u64, to_clients: u64, fits: fn(u64, u64) -> bool) {
    let (model, f) = (scenario.model, scenario.f);
    let steps = steps(scenario, Regency(from));
    for (times, units) in [(steps.to_learners, 2), (steps.to_clients, to_clients)] {
        let all = times.iter().all(|ns| fits(*ns, units * UNIT_NS));
        assert!(all, "{model} f = {f} from regency {from}: {times:?}");
    }
}

#[test]
fn separate_roles_take_exactly_two_units_and_four_to_the_client() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        for f in 1..=3 {
            check(model, f, Topology::Separate, 0, |ns, expected| {
                ns == expected
            });
        }
    }
}

#[test]
fn shared_roles_are_never_later() {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        for f in 1..=3 {
            check(model, f, Topology::Shared, 0, |ns, expected| ns <= expected);
        }
    }
}

#[test]
fn after_a_leader_change_it_is_two_steps_again() {
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        for (f, from) in [(1, 1), (1, 5), (2, 1), (2, 5)] {
            check(model, f, Topology::Shared, from, |ns, expected| {
                ns <= expected
            });
        }
    }
}

#[test]
fn with_tentative_execution_a_client_has_its_answer_one_unit_earlier() {
    for (f, from) in [(1, 0), (2, 0), (1, 1), (1, 5), (2, 5)] {
        for model in [FaultModel::Lean, FaultModel::Fab] {
            let mut scenario = Scenario::unit(model, f, Topology::Shared, UNIT_NS);
            scenario.tuning.tentative = true;
            check_scenario(scenario, from, 3, |ns, expected| ns <= expected);
        }
    }
}

/// From each call until a follower has its decree, in units.
fn to_follower(model: FaultModel, f: usize, tentative: bool, from: u64) -> Vec<u64> {
    let mut scenario = Scenario::unit(model, f, Topology::Shared, UNIT_NS);
    scenario.tuning.tentative = tentative;
    scenario.version = twostep_engine::configuration::PROTOCOL_VERSION;
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    world.keep_observed();
    change_leaders(&mut world, Regency(from));
    add_current_follower(&mut world, 1);
    let pause = Duration::from_nanos(20 * UNIT_NS);
    let mut call = || {
        world.run(pause, |_| false).expect("clean");
        take_followed(&mut world);
        let called = world.now;
        let before = world.committed;
        world.ask(0, 1);
        assert!(
            world
                .run(Duration::MAX, |world| world.committed > before)
                .expect("clean")
        );
        world.run(pause, |_| false).expect("clean");
        let (_, at) = *take_followed(&mut world).last().expect("it has the decree");
        (at.0 - called.0).div_ceil(UNIT_NS)
    };
    // The first tentative note makes the follower ask all learners.
    call();
    (0..CALLS).map(|_| call()).collect()
}

#[test]
fn with_tentative_execution_a_follower_has_an_operation_after_three_units() {
    for (f, from) in [(1, 0), (2, 0), (1, 1)] {
        for model in [FaultModel::Lean, FaultModel::Fab] {
            assert_eq!(
                to_follower(model, f, true, from),
                [3; CALLS],
                "{model}, f = {f}"
            );
        }
    }
    assert_eq!(to_follower(FaultModel::Lean, 1, false, 0), [4; CALLS]);
}

/// Without prompt acknowledgements, a leader could hold the next call back, or repeat its proposals.
#[test]
fn adjacent_nodes_send_less_and_delay_no_call() {
    const HOP_NS: u64 = 50_000;
    let sent_bytes = |version, tentative| {
        let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, HOP_NS);
        scenario.version = version;
        scenario.tuning = Tuning {
            tentative,
            ..Tuning::default()
        };
        let mut world = World::new(scenario, 1, &Honest, false);
        open_sessions(&mut world);
        world.run(Duration::from_secs(1), |_| false).expect("clean");
        world.keep_observed();
        for pause_ms in [0, 0, 1, 20, 200] {
            let before = world.committed;
            world.ask(0, 1);
            assert!(
                world
                    .run(Duration::MAX, |world| world.committed > before)
                    .expect("clean")
            );
            world
                .run(Duration::from_millis(pause_ms), |_| false)
                .expect("clean");
        }
        for Observed { at, what } in world.take_observed() {
            match what {
                Observation::Committed { called, .. } => assert_eq!(at.0 - called.0, 4 * HOP_NS),
                Observation::Event(_, event) => {
                    assert!(!matches!(event, Event::Retransmitted(_)), "{event:?}");
                }
            }
        }
        world.sent_bytes(End::Node(NodeId(1)))
    };
    assert_eq!(sent_bytes(4, true), sent_bytes(4, false));
    assert!(sent_bytes(4, false) < sent_bytes(3, false));
}
