//! The first snapshot of an epoch, beside a learner that is late or lags.

use twostep_engine::quorum::FaultModel::Lean;
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::__private::slow_down;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::Honest;

use crate::epochs::{T0, changing, finish, replaced, run_until, scenario};

/// Node 1 is late. Its only source and the new node die before the next epoch has decided anything, so that epoch
/// needs the votes of node 1. Node 3 may forget its image before it is certified.
#[test]
fn a_late_learner_follows_although_its_source_and_the_new_node_are_gone() {
    for restarts in [false, true] {
        let mut world = changing(scenario(Lean), &replaced(Lean), &Honest);
        run_until(&mut world, |world| world.end().is_some());
        let late = NodeSet::one(NodeId(1));
        let others = world.configuration().nodes().minus(late);
        world.cut(others, late, T0 * 20);
        if restarts {
            world.lose(&[0], 3, "Snapshot", u32::MAX);
            world.lose(&[3], 0, "Snapshot", u32::MAX);
        }
        run_until(&mut world, |world| world.configuration().epoch().0 == 1);
        let new = world.configuration().nodes().minus(others).minus(late);
        run_until(&mut world, |world| {
            new.iter().all(|it| world.journal_of(it).is_some())
        });
        for node in new.iter().chain([NodeId(2)]) {
            world.stop(node).unwrap();
        }
        let base = world.configuration().base();
        if restarts {
            world.run(T0 * 40, |_| false).unwrap();
            world.restart(NodeId(3), DiskFate::Kept, T0).unwrap();
            world.clear_intercepts();
        }
        run_until(&mut world, |world| world.snapshot == base);
        assert_eq!(world.decrees(), base, "the snapshot has needed no decision");
        finish(&mut world).unwrap();
        assert_eq!(world.reached.times("operator named a member"), 0);
    }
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
