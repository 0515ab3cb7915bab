//! With 2f+1 learners one correct learner may be the only one that can help the others. What they lack
//! costs no correct leader its place.

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT_NS, open_sessions};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const VICTIM: u16 = 11;

/// An idle cluster with the proposers 0 to 3, the acceptors 4 to 9 and the learners 10 to 12.
fn idle() -> World<'static> {
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Separate, UNIT_NS);
    scenario.few_learners = true;
    let mut world = World::new(scenario, 1, &Honest, false);
    open_sessions(&mut world);
    world
}

/// Acceptor 9 and learner 12 lie: they serve only learner 10, and acknowledge everything. Acceptor 8 did
/// not get the proposal, so the victim lacks its vote.
#[test]
fn the_leader_repeats_what_one_learner_lacks() {
    let mut world = idle();
    let before = world.decrees();
    world.lose(&[0], 8, "Propose", 1);
    world.lose(&[9], VICTIM, "Accepted", u32::MAX);
    world.lose(&[12], VICTIM, "Pulled", u32::MAX);
    for node in 0..12 {
        world.lose(&[12], node, "Checkpoint", u32::MAX);
        world.lose(&[12], node, "Certificate", u32::MAX);
    }
    world.ask(0, 1);
    let t0 = world.scenario.tuning.t0;
    assert_eq!(world.run(t0 / 2, |_| false), Ok(false));
    assert_eq!(world.decrees(), before.next());
    assert_eq!(world.delivered_by(NodeId(VICTIM)), before);
    let helped = |world: &World<'_>| world.delivered_by(NodeId(VICTIM)) > before;
    assert_eq!(world.run(t0 * 4, helped), Ok(true));
    assert_eq!(world.regency_changes(), 0);
}

/// To the others it looks the same if the learner lies.
#[test]
fn a_learner_that_stays_behind_costs_noops_up_to_the_next_checkpoint() {
    let mut world = idle();
    for kind in ["Accepted", "Pulled"] {
        world.lose(&[4, 5, 6, 7, 8, 9, 10, 12], VICTIM, kind, u32::MAX);
    }
    world.ask(0, 1);
    let t0 = world.scenario.tuning.t0;
    assert_eq!(world.run(t0 * 40, |_| false), Ok(false));
    assert_eq!(world.regency_changes(), 0);
    let every = world.scenario.limits.checkpoint_every;
    assert_eq!(world.decrees(), Decree(every));
}
