//! Byzantine nodes that delay the others: each delay stays within the bound of protocol.md.

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::scenario::Scenario;
use twostep_sim::testing::{UNIT, UNIT_NS, nodes};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

fn byzantine(nodes: &[u16], strategy: &'static str) -> Vec<ByzantineNode> {
    let actor = |node: &u16| ByzantineNode::new(*node, &[strategy]);
    nodes.iter().map(actor).collect()
}

fn all_have(world: &World<'_>, decree: Decree) -> bool {
    let learners = world.correct_learners();
    learners
        .iter()
        .all(|node| world.delivered_by(node) >= decree)
}

#[test]
fn progress_of_one_learner_does_not_keep_the_leader() {
    favour_one_learner(false);
}

/// With 2f+1 learners, liars and one correct learner are enough for each quorum. Nothing else waits here, so
/// no checkpoint would ever help the other correct one.
#[test]
fn one_of_few_learners_does_not_wait_for_ever_in_an_idle_cluster() {
    favour_one_learner(true);
}

fn favour_one_learner(few_learners: bool) {
    // A proposer, an acceptor and a learner: with one correct learner they make f+1
    // acknowledgements.
    let liars = byzantine(&[0, 4, 10], "favouring-leader");
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Separate, UNIT_NS);
    scenario.few_learners = few_learners;
    scenario.clients.count = 3;
    scenario.byzantine_nodes.clone_from(&liars);
    let liars = ByzantineNodes::new(liars, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    let favoured = |world: &World<'_>| world.decrees() >= Decree(1);
    assert_eq!(world.run(UNIT * 20, favoured), Ok(true));
    assert!(!all_have(&world, Decree(1)), "one learner has it");
    let done = world.run(world.progress_bound(), |world| all_have(world, Decree(1)));
    assert_eq!(done, Ok(true), "the others wait for a whole window");
    assert!(world.regency_changes() > 0);
}

#[test]
fn a_learner_catches_up_though_bodies_are_withheld() {
    let liars = byzantine(&[1], "body-withholder");
    let mut scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
    scenario.limits.window = 14;
    scenario.limits.checkpoint_every = 4;
    scenario.limits.snapshot_every = 24;
    scenario.tuning.t0 = UNIT * 15;
    scenario.tuning.in_flight_max = 10;
    scenario.clients.count = 5;
    scenario.clients.pipeline = 7;
    scenario.byzantine_nodes.clone_from(&liars);
    let liars = ByzantineNodes::new(liars, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    world.cut(nodes([0, 1, 2, 4, 5]), nodes([3]), UNIT * 200);
    assert_eq!(world.run(UNIT * 200, |_| false), Ok(false));
    let top = world.decrees();
    assert!(top >= Decree(40), "{top} decrees of which it has none");
    let done = world.run(world.progress_bound(), |world| all_have(world, top.next()));
    assert_eq!(done, Ok(true), "n3 is at {}", world.delivered_by(NodeId(3)));
}
