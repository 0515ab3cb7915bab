//! How long calls pause at a fault or a change, on a LAN and with the default timeouts. The tests
//! of `processes` tell the same stories without a bound, because a busy machine can prolong any
//! pause.

use std::time::Duration;

use twostep_engine::client::ClientTuning;
use twostep_engine::configuration::{Roles, Tuning};
use twostep_engine::machine::JournalState;
use twostep_engine::quorum::FaultModel::{self, Crash, Fab, Lean};
use twostep_engine::types::NodeId;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::{Honest, NodeFactory};
use twostep_sim::membership::Membership;
use twostep_sim::scenario::{Fault, FaultKind, Scenario};
use twostep_sim::testing::nodes;
use twostep_sim::topology::{Topology, roles};
use twostep_sim::world::World;

const DELAY_NS: u64 = 200_000;
const SYNC_NS: u64 = 1_000_000;
/// Each story begins after this many calls, and ends with as many.
const CALLS: u64 = 40;
const SECOND: Duration = Duration::from_secs(1);

fn lan(model: FaultModel) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, DELAY_NS);
    scenario.tuning = Tuning::default();
    scenario.syncs.delay_min_ns = SYNC_NS;
    scenario.syncs.delay_max_ns = SYNC_NS;
    let usual = ClientTuning::default();
    scenario.clients.retry = usual.retry;
    scenario.clients.retry_max = usual.retry_max;
    scenario.clients.deadline = usual.deadline;
    scenario
}

fn under_load(scenario: Scenario, nodes: &dyn NodeFactory) -> World<'_> {
    let mut world = World::new(scenario, 1, nodes, false);
    assert_eq!(world.run(SECOND, |it| it.committed >= CALLS), Ok(true));
    world
}

/// Runs until `is_over` holds and [`CALLS`] more calls are answered. No answer may follow the one
/// before it by more than `pause_max`.
#[track_caller]
fn assert_pauses(world: &mut World<'_>, pause_max: Duration, is_over: impl Fn(&World<'_>) -> bool) {
    let until = world.now + 10 * SECOND;
    let mut left = CALLS;
    while left > 0 {
        let before = world.committed;
        let answered = world.run(pause_max, |world| world.committed > before);
        assert_eq!(answered, Ok(true), "a pause after {before} calls");
        assert!(world.now < until, "the story never ends");
        left -= u64::from(is_over(world));
    }
    assert_eq!(world.unknown(), 0);
}

fn members(model: FaultModel, f: usize) -> Membership {
    let roles = roles(model, f, Topology::Shared);
    Membership { model, f, roles }
}

#[track_caller]
fn assert_change_is_short(world: &mut World<'_>, next: &Membership) {
    let epoch = world.configuration().epoch();
    world.reconfigure(next);
    let has_begun = |world: &World<'_>| world.configuration().epoch() > epoch;
    assert_pauses(world, Duration::from_millis(150), has_begun);
    assert_eq!(world.configuration().nodes(), next.nodes());
}

fn with_spares(model: FaultModel) -> World<'static> {
    let mut scenario = lan(model);
    scenario.spares = 5;
    under_load(scenario, &Honest)
}

#[test]
fn replacing_a_dead_node_and_renewing_the_epoch_pause_calls_briefly() {
    let mut world = with_spares(Lean);
    world.stop(NodeId(2)).unwrap();
    let mut next = members(Lean, 1);
    let roles = std::mem::take(&mut next.roles[2]);
    next.roles.push(roles);
    assert_change_is_short(&mut world, &next);
    assert_change_is_short(&mut world, &next);
}

#[test]
fn adding_and_removing_a_node_pause_calls_briefly() {
    let mut world = with_spares(Lean);
    let mut next = members(Lean, 1);
    // The number of learners is fixed, so the new node takes that role from another.
    next.roles[2].learner = false;
    next.roles.push(Roles {
        learner: true,
        ..Roles::default()
    });
    assert_change_is_short(&mut world, &next);
    // A node that leaves keeps its place, without a role.
    next.roles[4] = Roles::default();
    next.roles[2].learner = true;
    assert_change_is_short(&mut world, &next);
}

#[test]
fn another_mode_pauses_calls_briefly() {
    assert_change_is_short(&mut with_spares(Crash), &members(Fab, 1));
}

#[test]
fn a_change_to_nine_nodes_pauses_calls_briefly() {
    assert_change_is_short(&mut with_spares(Lean), &members(Lean, 2));
}

/// Node 3 learns, node 5 only accepts.
#[test]
fn a_dead_node_that_does_not_lead_pauses_no_call() {
    for node in [3, 5] {
        let mut world = under_load(lan(Fab), &Honest);
        world.stop(NodeId(node)).unwrap();
        // It lasts for more than a window, so checkpoints must do without the node, too.
        let enough = world.decrees().0 + 2 * world.scenario.limits.window;
        let pause_max = Duration::from_millis(10);
        assert_pauses(&mut world, pause_max, |world| world.decrees().0 > enough);
        assert_eq!(world.regency_changes(), 0);
    }
}

#[test]
fn a_dead_leader_pauses_calls_briefly() {
    for model in [Fab, Lean, Crash] {
        let mut world = under_load(lan(model), &Honest);
        world.stop(world.leader()).unwrap();
        assert_pauses(&mut world, SECOND, |it| it.regency_changes() > 0);
    }
}

#[test]
fn a_lying_leader_pauses_calls_briefly() {
    for strategy in ["equivocating-leader", "censoring-leader"] {
        let mut scenario = lan(Lean);
        scenario.clients.count = 4;
        scenario.clients.rest_max_ns = 20_000_000;
        scenario.byzantine_nodes = vec![ByzantineNode::new(0, &[strategy])];
        let nodes = ByzantineNodes::new(scenario.byzantine_nodes.clone(), 1);
        let mut world = World::new(scenario, 1, &nodes, false);
        world.keep_observed();
        let is_deposed = |world: &World<'_>| world.leader() != NodeId(0);
        assert_eq!(world.run(SECOND, is_deposed), Ok(true), "{strategy}");
        assert_pauses(&mut world, SECOND, is_deposed);
        let longest = world.take_times().into_iter().max().unwrap();
        assert!(longest < SECOND, "{strategy}: a call took {longest:?}");
    }
}

#[test]
fn calls_continue_soon_after_a_partition() {
    let mut world = under_load(lan(Lean), &Honest);
    let lasting = Duration::from_millis(1500);
    world.cut(nodes(0..2), nodes(2..4), lasting);
    world.cut(nodes(2..4), nodes(0..2), lasting);
    let before = world.committed;
    world.run(lasting, |_| false).unwrap();
    assert!(
        world.committed <= before + 1,
        "only the call in flight ends"
    );
    let next_retry = world.scenario.clients.retry_max;
    assert_pauses(&mut world, next_retry + SECOND, |_| true);
}

/// The leader alone, acceptors alone, and the leader with another learner.
#[test]
fn calls_continue_and_nodes_catch_up_soon_after_full_disks_have_room() {
    let lasting = 4 * SECOND;
    for full in [&[0][..], &[4, 5], &[0, 1]] {
        let mut scenario = lan(Fab);
        scenario.clients.rest_max_ns = 40_000_000;
        let fill = |node: &u16| Fault {
            at: CALLS,
            what: FaultKind::Journal {
                node: NodeId(*node),
                state: JournalState::Full,
                lasting,
            },
        };
        scenario.faults = full.iter().map(fill).collect();
        let mut world = World::new(scenario, 1, &Honest, false);
        assert_eq!(world.run(60 * SECOND, |it| !it.has_faults()), Ok(true));
        let has_stopped = world.committed <= CALLS + 1;
        assert_eq!(has_stopped, full.len() > 1, "{full:?}");
        let next = world.decrees().0 + 1;
        let before = world.committed;
        let is_back = |world: &World<'_>| {
            let mut learners = world.configuration().learners().iter();
            world.committed > before && learners.all(|node| world.executed_by(node).0 >= next)
        };
        assert_eq!(world.run(10 * SECOND, is_back), Ok(true), "{full:?}");
    }
}
