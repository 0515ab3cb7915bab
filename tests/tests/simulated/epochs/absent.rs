//! Nodes that miss a birth, and come back.

use twostep_engine::quorum::FaultModel::{Crash, Fab, Lean};
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;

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
