//! A leader that lets another proposer lead (protocol.md section 4, "Hand-over").

use std::time::Duration;

use twostep_engine::machine::Event;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Observation, World};

const T0: Duration = Duration::from_nanos(UNIT_NS * 100);

fn scenario(model: FaultModel, f: usize) -> Scenario {
    let mut scenario = Scenario::unit(model, f, Topology::Shared, UNIT_NS);
    scenario.limits.window = 16;
    scenario.limits.checkpoint_every = 8;
    scenario.tuning.t0 = T0;
    (scenario.clients.retry, scenario.clients.retry_max) = (T0 * 2, T0 * 2);
    scenario
}

/// Also while nobody calls: the leader then fills the order before it hands over what was handed to
/// it.
#[test]
fn each_proposer_leads_on_request_and_nobody_is_suspected() {
    for (model, nodes) in [
        (FaultModel::Fab, 4),
        (FaultModel::Lean, 4),
        (FaultModel::Crash, 3),
    ] {
        for busy in [false, true] {
            let mut world = World::new(scenario(model, 1), 1, &Honest, false);
            let open = world.run(UNIT * 100, World::sessions_open);
            assert_eq!(open, Ok(true));
            world.set_clients_busy(busy);
            world.keep_observed();
            for to in [2, 0, 1, 2, nodes - 1, 0].map(NodeId) {
                world.hand_over(to).expect("clean");
                let decrees = world.decrees();
                let leads = |world: &World<'_>| {
                    let serves = !busy || world.decrees() > decrees.plus(8);
                    world.leader() == to && serves
                };
                let case = format!("{model:?}, busy: {busy}, {to}");
                assert_eq!(world.run(UNIT * 400, leads), Ok(true), "{case}");
                world.run(UNIT * 20, |_| false).expect("clean");
            }
            let suspected = world
                .take_observed()
                .into_iter()
                .filter(|seen| matches!(seen.what, Observation::Event(_, Event::Suspected { .. })));
            assert_eq!(suspected.count(), 0, "{model:?}, busy: {busy}");
        }
    }
}

/// The proposers enter the regency with different acknowledgements of the last calls.
#[test]
fn a_leader_that_got_the_lead_during_the_last_calls_hands_an_idle_order_over() {
    hand_over_twice(8);
}

#[test]
#[ignore = "slow"]
fn a_leader_that_got_the_lead_during_the_last_calls_hands_an_idle_order_over_at_length() {
    hand_over_twice(40);
}

fn hand_over_twice(seeds: u64) {
    for model in [FaultModel::Fab, FaultModel::Lean] {
        for seed in 0..seeds {
            let mut scenario = scenario(model, 1);
            scenario.links.delay_max_ns = 6 * UNIT_NS;
            let mut world = World::new(scenario, seed, &Honest, false);
            assert_eq!(world.run(T0, World::sessions_open), Ok(true));
            world.set_clients_busy(true);
            world.run(UNIT * 30, |_| false).expect("clean");
            for to in [2, 1].map(NodeId) {
                world.hand_over(to).expect("clean");
                world.set_clients_busy(false);
                let leads = world.run(T0 * 20, |world| world.leader() == to);
                assert_eq!(leads, Ok(true), "{model}, seed {seed}, node {to}");
                world.run(T0, |_| false).expect("clean");
            }
        }
    }
}

/// Two liars ignore half of the clients. As soon as one of them gets the lead, it hands it to the
/// other.
#[test]
fn liars_do_not_keep_the_lead_by_passing_it_around() {
    let strategies = &["restless-leader", "censoring-leader"];
    let liars = vec![
        ByzantineNode::new(0, strategies),
        ByzantineNode::new(1, strategies),
    ];
    for seed in 0..10 {
        let mut scenario = scenario(FaultModel::Fab, 2);
        scenario.clients.count = 6;
        scenario.byzantine_nodes.clone_from(&liars);
        let liars = ByzantineNodes::new(liars.clone(), seed);
        let mut world = World::new(scenario, seed, &liars, false);
        // Both may keep the lead until a retried request is overdue, after 4·T and then 4·2T.
        let bound = T0 * (2 + 4 + 8 + 2);
        let open = world.run(bound, World::sessions_open);
        assert_eq!(open, Ok(true), "seed {seed}, {} leads", world.leader());
    }
}

/// Runs a cluster whose first two leaders play this strategy, and hand the lead back to each other. Returns
/// whether `done` comes true.
fn done_despite_keepers(
    strategy: &'static str,
    model: FaultModel,
    done: impl Fn(&World<'_>) -> bool,
) -> bool {
    let liars = [0, 1].map(|node| ByzantineNode::new(node, &["lead-keeper", strategy]));
    let mut scenario = scenario(model, 2);
    scenario.clients.count = 1;
    scenario.limits.clock_error_max_us = 50_000;
    scenario.byzantine_nodes = liars.to_vec();
    let liars = ByzantineNodes::new(liars.to_vec(), 1);
    let mut world = World::new(scenario, 1, &liars, false);
    let done = world.run(T0 * 60, done).expect("clean");
    assert!(
        world.lies()["lead-keeper"].received > 0,
        "{model}: no hand-over was tried"
    );
    done
}

/// The liars let one correct learner learn, and call the client's request settled. So no proposer tracks it.
#[test]
fn liars_do_not_keep_the_lead_while_learners_lack_a_decree() {
    let all_have_it = |world: &World<'_>| {
        let mut learners = world.correct_learners().iter();
        world.regency_changes() > 1 && learners.all(|node| world.delivered_by(node) >= Decree(1))
    };
    for model in [FaultModel::Fab, FaultModel::Lean] {
        assert!(
            done_despite_keepers("favouring-leader", model, all_have_it),
            "{model}"
        );
    }
}

/// A new leader is not blamed for old times, so no work waits when the second liar hands the lead back.
#[test]
fn liars_do_not_keep_the_lead_while_they_hold_back_the_time() {
    let follows_clocks = |world: &World<'_>| {
        let (agreed, clock) = (world.agreed_time(), world.wall_clock(NodeId(2)));
        world.regency_changes() > 1 && agreed.is_some_and(|agreed| agreed + T0 > clock)
    };
    assert!(done_despite_keepers(
        "backdating-leader",
        FaultModel::Fab,
        follows_clocks
    ));
}

#[test]
fn the_operator_can_hand_over_again_after_a_probation() {
    let mut world = World::new(scenario(FaultModel::Lean, 1), 1, &Honest, false);
    assert_eq!(world.run(UNIT * 100, World::sessions_open), Ok(true));
    world.hand_over(NodeId(1)).expect("clean");
    assert_eq!(world.run(T0, |world| world.leader() == NodeId(1)), Ok(true));
    world.stop(NodeId(1)).expect("clean");
    assert_eq!(
        world.run(T0 * 10, |world| world.leader() == NodeId(2)),
        Ok(true)
    );
    world.run(T0, |_| false).expect("clean");
    world.hand_over(NodeId(0)).expect("clean");
    let handed = |world: &World<'_>| world.leader() == NodeId(0);
    assert_eq!(world.run(T0 * 2, handed), Ok(false), "the probation lasts");
    assert_eq!(world.run(T0 * 8, handed), Ok(true));
}
