//! The first snapshot of an epoch, beside a learner that is late or lags.

use twostep_engine::quorum::FaultModel::Lean;
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::__private::{fill_disk, slow_down};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::world::World;

use crate::epochs::{T0, changing, finish, replaced, run_until, scenario};

/// Node 1 is late. Its only source and the new node die before the next epoch has decided anything, so that epoch
/// needs the votes of node 1. `on_entered` runs when node 3 has begun it.
fn without_source(on_entered: impl FnOnce(&mut World<'_>)) -> World<'static> {
    let mut world = changing(scenario(Lean), &replaced(Lean), &Honest);
    run_until(&mut world, |world| world.end().is_some());
    let late = NodeSet::one(NodeId(1));
    let others = world.configuration().nodes().minus(late);
    world.cut(others, late, T0 * 20);
    run_until(&mut world, |world| {
        matches!(world.journal_of(NodeId(3)), Some((1, _)))
    });
    on_entered(&mut world);
    let new = world.configuration().nodes().minus(others).minus(late);
    run_until(&mut world, |world| {
        new.iter().all(|it| world.journal_of(it).is_some())
    });
    for node in new.iter().chain([NodeId(2)]) {
        world.stop(node).unwrap();
    }
    world
}

#[track_caller]
fn await_base_snapshot(world: &mut World<'_>) {
    let base = world.configuration().base();
    let is_held = |world: &World<'_>| world.reached.times("snapshot at the base of an epoch") >= 2;
    run_until(world, |world| is_held(world) && world.snapshot == base);
    assert_eq!(world.decrees(), base, "the snapshot has needed no decision");
}

#[test]
fn a_late_learner_follows_although_its_source_and_the_new_node_are_gone() {
    let mut world = without_source(|_| {});
    await_base_snapshot(&mut world);
    finish(&mut world).unwrap();
    assert_eq!(world.reached.times("operator named a member"), 0);
}

#[test]
fn a_restart_makes_the_snapshot_at_the_base_again() {
    let mut world = without_source(|world| {
        world.lose(&[0], 3, "Snapshot", u32::MAX);
        world.lose(&[3], 0, "Snapshot", u32::MAX);
    });
    world.run(T0 * 40, |_| false).unwrap();
    world.restart(NodeId(3), DiskFate::Kept, T0).unwrap();
    world.clear_intercepts();
    await_base_snapshot(&mut world);
    finish(&mut world).unwrap();
}

/// The disk fills at each moment of the first milliseconds. In some of them, the image is being written.
#[test]
fn the_snapshot_at_the_base_is_made_again_after_a_full_disk() {
    let mut failures = 0;
    for moment in 0..10 {
        let mut world = without_source(|world| {
            world.run(T0 / 50 * moment, |_| false).unwrap();
            fill_disk(world, NodeId(3), T0 * 30);
        });
        finish(&mut world).unwrap();
        failures += world.reached.times("snapshot at the base not written");
    }
    assert!(failures > 0);
}

/// Node 1 learns the first checkpoint while it fetches the state of the base. Node 0 signs no later snapshot.
#[test]
fn a_learner_signs_the_snapshots_that_it_makes_after_an_installation() {
    let mut world = without_source(|world| world.set_clients_busy(false));
    await_base_snapshot(&mut world);
    let base = world.configuration().base();
    for node in [1, 3] {
        world.lose(&[0], node, "Snapshot", u32::MAX);
        world.lose(&[node], 0, "Snapshot", u32::MAX);
    }
    world.lose(&[0, 3], 1, "Chunk", 4);
    run_until(&mut world, |world| world.snapshot > base);
}

/// Node 0 signs no snapshot. What node 1 signs arrives many snapshots later, while calls continue.
#[test]
fn a_learner_that_never_catches_up_still_certifies_the_first_snapshot() {
    let mut scenario = scenario(Lean);
    scenario.byzantine_nodes = vec![ByzantineNode::new(0, &["snapshot-withholder"])];
    let nodes = ByzantineNodes::new(scenario.byzantine_nodes.clone(), 1);
    let mut world = changing(scenario, &replaced(Lean), &nodes);
    run_until(&mut world, |world| world.end().is_some());
    let lag_ns = u64::try_from((T0 * 100).as_nanos()).unwrap();
    slow_down(&mut world, NodeId(1), lag_ns, T0 * 1000);
    world.lose(&[3], 1, "Snapshot", u32::MAX);
    run_until(&mut world, |world| world.configuration().epoch().0 == 1);
    let base = world.configuration().base();
    run_until(&mut world, |world| world.snapshot > base);
    let snapshots_since = world.decrees().since(world.snapshot) / 8;
    assert!(snapshots_since > 10, "{snapshots_since}");
    run_until(&mut world, |world| world.correct_learners().len() == 3);
}
