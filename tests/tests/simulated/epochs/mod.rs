//! Stories around the birth of an epoch, and wrong rules that they find (protocol.md section 13).

mod absent;
mod clients;
mod idle;
mod opening;
mod power_cuts;
mod reads;
mod wrong_rules;

use std::time::Duration;

use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;
use twostep_sim::checkers::Violation;
use twostep_sim::factory::NodeFactory;
use twostep_sim::membership::Membership;
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::{Topology, roles};
use twostep_sim::world::World;

const UNIT_NS: u64 = 1_000_000;
const T0: Duration = Duration::from_nanos(20 * UNIT_NS);

/// A cluster with f = 1, a small window, slow syncs and three spare nodes.
fn scenario(model: FaultModel) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, UNIT_NS);
    let limits = &mut scenario.limits;
    (
        limits.window,
        limits.checkpoint_every,
        limits.snapshot_every,
    ) = (4, 2, 8);
    (scenario.spares, scenario.tuning.t0) = (3, T0);
    (scenario.clients.retry, scenario.clients.retry_max) = (T0 * 2, T0 * 4);
    scenario.syncs.delay_max_ns = UNIT_NS;
    scenario
}

fn members(model: FaultModel) -> Membership {
    let roles = roles(model, 1, Topology::Shared);
    Membership { model, f: 1, roles }
}

/// A new node takes the roles of node 2.
fn replaced(model: FaultModel) -> Membership {
    let mut next = members(model);
    let roles: Roles = std::mem::take(&mut next.roles[2]);
    next.roles.push(roles);
    next
}

/// A world whose admin has just asked for `next`.
fn changing<'f>(scenario: Scenario, next: &Membership, nodes: &'f dyn NodeFactory) -> World<'f> {
    let mut world = World::new(scenario, 1, nodes, false);
    world.reconfigure(next);
    world
}

#[track_caller]
fn run_until(world: &mut World<'_>, done: impl FnMut(&World<'_>) -> bool) {
    assert_eq!(world.run(T0 * 200, done), Ok(true));
}

/// Runs until all nodes have followed the change and serve calls. Then judges states and calls.
#[track_caller]
fn finish(world: &mut World<'_>) -> Result<(), Violation> {
    let followed = world.run(T0 * 200, |world| !world.has_faults())?;
    assert!(followed, "nodes {:?} are behind", world.behind());
    let enough = world.committed + 5;
    assert!(world.run(T0 * 200, |world| world.committed >= enough)?);
    world.set_clients_busy(false);
    assert!(world.run(T0 * 200, |world| world.unresolved() == 0)?);
    world.compare_states()?;
    world.judge_calls().map(drop)
}
