//! Leaders fill an idle order for a node that cannot rejoin (protocol.md section 5.5).

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS, limits, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const T0: Duration = Duration::from_millis(20);
/// The decrees of one fill: three windows and a checkpoint interval.
const FILL: u64 = 3 * 4 + 2;

/// Five idle nodes in mode `crash`. Node 4 is down for good.
fn four_of_five() -> World<'static> {
    let mut scenario = Scenario::unit(FaultModel::Crash, 2, Topology::Shared, UNIT_NS);
    scenario.limits = limits(4, 2, 8);
    scenario.tuning.t0 = T0;
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    world.stop(NodeId(4)).unwrap();
    world
}

/// How many decrees are ordered in this time.
fn ordered_in(world: &mut World<'_>, lasting: Duration) -> u64 {
    let before = world.decrees();
    world.run(lasting, |_| false).unwrap();
    world.decrees().since(before)
}

/// Node 3 needs an answer from node 4. The runner must not take the fills for a stall.
#[test]
fn the_judge_expects_repeated_fills_for_a_node_that_cannot_rejoin() {
    let mut world = four_of_five();
    assert!(!world.may_abstain_for_ever());
    world.restart(NodeId(3), DiskFate::AllLost, UNIT).unwrap();
    let ordered = ordered_in(&mut world, T0 * 40);
    assert!(ordered > 3 * FILL, "{ordered}");
    assert!(world.may_abstain_for_ever());
}

/// If each new leader began with the shortest pause, calls would wait behind NOOPs for as long as
/// leaders change.
#[test]
fn a_new_leader_keeps_the_pauses_between_fills() {
    let mut world = four_of_five();
    world.restart(NodeId(3), DiskFate::AllLost, UNIT).unwrap();
    world.run(T0 * 300, |_| false).unwrap();
    assert_eq!(world.leader(), NodeId(0));
    world.hand_over(NodeId(1)).unwrap();
    let ordered = ordered_in(&mut world, T0 * 40);
    assert_eq!(world.leader(), NodeId(1));
    assert!(ordered < 3 * FILL, "{ordered}");
    assert!(ordered_in(&mut world, T0 * 600) >= FILL, "it never fills");
}

/// Calls and the leader's lookups wait behind each NOOP that is learned and not executed.
#[test]
fn a_fill_does_not_outrun_the_execution() {
    let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, UNIT_NS);
    scenario.limits = limits(256, 128, 1024);
    scenario.tuning.t0 = T0;
    scenario.tuning.in_flight_max = 8;
    scenario.execution_max_ns = 2 * UNIT_NS;
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    world.restart(NodeId(3), DiskFate::AllLost, UNIT).unwrap();
    let backlog = |world: &World<'_>| {
        let leader = world.leader();
        world.delivered_by(leader).since(world.executed_by(leader))
    };
    let outruns = world.run(T0 * 200, |world| backlog(world) > 32).unwrap();
    assert!(!outruns, "{} decrees wait", backlog(&world));
    assert!(world.decrees().0 > 2 * 256);
}
