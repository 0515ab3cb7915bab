//! Nodes that miss a birth, and come back.

use twostep_engine::quorum::FaultModel::{Crash, Fab, Lean};
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;
use twostep_sim::membership::Membership;
use twostep_sim::testing::limits;
use twostep_sim::world::World;

use crate::epochs::{T0, changing, finish, members, replaced, run_until, scenario};

#[test]
fn a_node_that_slept_or_lost_its_disk_follows_two_births() {
    for fate in [DiskFate::TailLost, DiskFate::AllLost] {
        let mut world = changing(scenario(Fab), &members(Lean), &Honest);
        world.restart(NodeId(2), fate, T0 * 40).unwrap();
        run_until(&mut world, |world| !world.changes());
        world.reconfigure(&members(Crash));
        run_until(&mut world, |world| !world.changes());
        assert_eq!(world.journal_of(NodeId(2)), None, "it is still down");
        run_until(&mut world, |world| world.correct_learners().len() == 3);
        finish(&mut world).unwrap();
        assert!(matches!(world.journal_of(NodeId(2)), Some((2, _))));
    }
}

#[test]
fn a_removed_node_that_comes_back_ends() {
    let mut world = changing(scenario(Lean), &replaced(Lean), &Honest);
    world.restart(NodeId(2), DiskFate::Kept, T0 * 20).unwrap();
    finish(&mut world).unwrap();
    assert_eq!(world.journal_of(NodeId(2)), None);
}

/// Only nodes 0 and 1 bring the state along, and it takes both to certify it.
#[test]
fn the_epoch_waits_for_a_learner_that_the_next_one_cannot_do_without() {
    let mut world = changing(scenario(Crash), &replaced(Lean), &Honest);
    world.restart(NodeId(1), DiskFate::Kept, T0 * 60).unwrap();
    finish(&mut world).unwrap();
}

/// Of three learners, node 0 signs checkpoints but no snapshot. If node 1 missed the end, nobody
/// could certify a state for it.
#[test]
fn a_change_waits_for_the_third_of_three_learners() {
    let mut scenario = scenario(Lean);
    scenario.few_learners = true;
    scenario.byzantine_nodes = vec![ByzantineNode::new(0, &["tag-padder"])];
    let nodes = ByzantineNodes::new(scenario.byzantine_nodes.clone(), 1);
    let mut world = World::new(scenario, 1, &nodes, false);
    run_until(&mut world, |world| world.committed > 0);
    world.restart(NodeId(1), DiskFate::Kept, T0 * 24).unwrap();
    world.reconfigure(&Membership::of(world.configuration()));
    finish(&mut world).unwrap();
    assert_eq!(world.configuration().epoch().0, 1);
    assert!(world.reached.times("change waited for a learner") > 0);
}

/// Node 0 signs no snapshot, so the next epoch needs the state of node 1. That one is cut off for far longer than any
/// timer, or runs and learns nothing. Only node 2, which leaves, can serve it afterwards.
#[test]
fn a_node_that_leaves_waits_for_a_needed_learner() {
    for (model, is_cut) in [(Lean, true), (Lean, false), (Fab, true), (Fab, false)] {
        let mut scenario = scenario(model);
        scenario.byzantine_nodes = vec![ByzantineNode::new(0, &["snapshot-withholder"])];
        let nodes = ByzantineNodes::new(scenario.byzantine_nodes.clone(), 1);
        let mut world = changing(scenario, &replaced(model), &nodes);
        run_until(&mut world, |world| world.end().is_some());
        let late = NodeSet::one(NodeId(1));
        let others = world.configuration().nodes().minus(late);
        if is_cut {
            world.cut(others, late, T0 * 150);
            world.cut(late, others, T0 * 150);
        } else {
            let others = Vec::from_iter(others.iter().map(|node| node.0));
            for kind in ["Accepted", "Pulled", "Chunk"] {
                world.lose(&others, 1, kind, u32::MAX);
            }
        }
        world.run(T0 * 149, |_| false).unwrap();
        let epoch_of = |node| world.journal_of(NodeId(node)).map(|(epoch, _)| epoch);
        assert_eq!(
            [1, 2, 3].map(epoch_of),
            [Some(0), Some(0), Some(1)],
            "{model}"
        );
        world.clear_intercepts();
        finish(&mut world).unwrap();
        assert_eq!(world.configuration().epoch().0, 1, "{model}");
        assert_eq!(world.journal_of(NodeId(2)), None, "{model}: it has left");
    }
}

/// Node 1 hears nothing, and the others cannot tell it from a liar. Node 2 leaves once the state is certified.
#[test]
fn a_late_learner_that_runs_pauses_a_change_only_for_a_bounded_time() {
    for (model, pause_max) in [(Lean, 1), (Crash, 16)] {
        let mut world = changing(scenario(model), &replaced(model), &Honest);
        run_until(&mut world, |world| world.end().is_some());
        let late = NodeSet::one(NodeId(1));
        world.cut(world.configuration().nodes().minus(late), late, T0 * 150);
        run_until(&mut world, |world| world.end() == Some(world.decrees()));
        let has_begun = |world: &World<'_>| world.configuration().epoch().0 == 1;
        assert_eq!(
            world.run(T0 * (pause_max + 2), has_begun),
            Ok(true),
            "{model}"
        );
        let has_left = |world: &World<'_>| world.journal_of(NodeId(2)).is_none();
        assert_eq!(world.run(T0 * 50, has_left), Ok(true), "{model}");
    }
}

/// Node 2 misses the end, and node 1 dies before the first snapshot.
#[test]
fn one_learner_is_enough_to_bring_the_state_out_of_mode_crash() {
    let mut world = changing(scenario(Crash), &members(Lean), &Honest);
    world.restart(NodeId(2), DiskFate::Kept, T0 * 40).unwrap();
    run_until(&mut world, |world| {
        matches!(world.journal_of(NodeId(1)), Some((1, _)))
    });
    world.stop(NodeId(1)).unwrap();
    finish(&mut world).unwrap();
}

/// Node 1 dies, so the end needs the signature of node 2, which leaves.
#[test]
fn a_node_does_not_leave_with_the_only_certificate_of_the_end() {
    let mut world = changing(scenario(Crash), &replaced(Crash), &Honest);
    run_until(&mut world, |world| world.end() == Some(world.decrees()));
    let [first, second, leaving] = [0, 1, 2].map(|node| NodeSet::one(NodeId(node)));
    world.cut(leaving, first.union(second), T0 * 4);
    world.lose(&[1], 0, "Checkpoint", u32::MAX);
    world.lose(&[0], 1, "Checkpoint", u32::MAX);
    world.run(T0 * 3, |_| false).unwrap();
    world.stop(NodeId(1)).unwrap();
    finish(&mut world).unwrap();
}

/// The late learner never executes the change, so only the snapshot tells it where the epoch ends.
/// Node 1 dies, so the end needs the late learner.
#[test]
fn a_snapshot_after_a_change_tells_a_learner_where_the_epoch_ends() {
    const LATE: NodeId = NodeId(2);
    for model in [Crash, Lean] {
        let mut scenario = scenario(model);
        scenario.limits = limits(16, 2, 4);
        // With a longer log, the late learner would pull the change.
        scenario.tuning.log_decrees_max = 16;
        // Otherwise the leader proposes all decrees up to the end at once.
        scenario.tuning.in_flight_max = 1;
        let mut world = World::new(scenario, 1, &Honest, false);
        run_until(&mut world, |world| world.committed > 0);
        world.restart(LATE, DiskFate::Kept, T0 * 20).unwrap();
        run_until(&mut world, |world| world.decrees().0 > 48);
        world.reconfigure(&members(model));
        run_until(&mut world, |world| world.end().is_some());
        let decided = world.decrees();
        run_until(&mut world, |world| world.decrees() > decided.plus(6));
        // The order stands still below the end, until the late learner has a state.
        (0..4).for_each(|to| world.lose(&[0, 1, 2, 3], to, "Propose", u32::MAX));
        run_until(&mut world, |world| world.snapshots_installed > 0);
        let installed = world.delivered_by(LATE);
        let end = world.end().expect("the epoch has not ended");
        assert!((decided..end).contains(&installed), "{model}: {installed}");
        world.stop(NodeId(1)).unwrap();
        world.clear_intercepts();
        finish(&mut world).unwrap();
        assert_eq!(world.configuration().epoch().0, 1, "{model}");
        assert_eq!(world.snapshots_installed, 1, "{model}: it keeps its state");
    }
}
