//! Scenarios with Byzantine nodes and clients, and with correct leaders that have a bad connection.

use std::time::Duration;

use twostep_engine::configuration::Roles;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::{
    Constraints, Fault, FaultKind, LeaderFault, OPERATIONS_MIN, Scenario, add_within, held,
};
use crate::byzantine::clients::{ByzantineClient, CLIENT_STRATEGIES, client_by_name};
use crate::byzantine::nodes::ByzantineNode;
use crate::byzantine::{CUNNING, STRATEGIES, by_name};
use crate::random::Random;
use crate::topology::{Topology, node_id};

/// If one Byzantine node plays this, all of them do: alone it has no effect.
const COLLUSION: &str = "favouring-leader";

/// A scenario as without Byzantine nodes, in which they take the place of nodes that stop. One
/// plays `strategy`.
pub(super) fn draw(
    constraints: &Constraints,
    strategy: Option<&'static str>,
    seed: u64,
) -> Scenario {
    let random = &mut Random::fork(seed, "byzantine");
    let topology = if random.chance(850) {
        Topology::Shared
    } else {
        Topology::Separate
    };
    let constraints = &Constraints {
        topology: constraints.topology.or(Some(topology)),
        leader_stops: true,
        ..*constraints
    };
    let mut scenario = Scenario::draw_correct(constraints, seed);
    let leader_faults = leader_faults(&mut Random::fork(seed, "leaders"), scenario.tuning.t0);
    scenario.faults.extend(leader_faults);
    scenario.faults.sort_by_key(|fault| fault.at);
    // Mode `crash`, and some seeds of mode `fab`, have crashes only.
    let only_crashes = random.chance(100) && strategy.is_none();
    if constraints.model == FaultModel::Crash || only_crashes {
        return scenario;
    }
    // With f > 1 one of the faults may be a crash.
    let mut crashes = random.chance(300) && constraints.f > 1;
    let mut crashed = None;
    scenario.faults.retain(|fault| match fault.what {
        FaultKind::Crash { node, .. } => {
            let stays = std::mem::take(&mut crashes);
            crashed = crashed.or(stays.then_some(node));
            stays
        }
        FaultKind::Corrupt { .. } => false,
        _ => true,
    });
    scenario.byzantine_nodes =
        byzantine_nodes(random, constraints, scenario.topology, crashed, strategy);
    scenario.byzantine_clients = byzantine_clients(seed, scenario.clients.count, strategy);
    if strategy.is_none() {
        let roles = constraints.roles(scenario.topology);
        make_cunning(&mut scenario, &roles, &mut Random::fork(seed, "cunning"));
    }
    scenario
}

/// In some seeds each liar plays one cunning strategy alone. Any other lie would cost it the lead.
fn make_cunning(scenario: &mut Scenario, roles: &[Roles], random: &mut Random) {
    if !random.chance(150) {
        return;
    }
    for liar in &mut scenario.byzantine_nodes {
        let roles = &roles[usize::from(liar.node.0)];
        let fitting: Vec<_> = CUNNING.iter().filter(|entry| (entry.fits)(roles)).collect();
        if !fitting.is_empty() {
            liar.strategies = vec![random.pick(&fitting).name];
        }
    }
}

/// In half of the seeds one or two leaders in a row are cut off or slow, long enough to be
/// replaced.
fn leader_faults(random: &mut Random, t0: Duration) -> Vec<Fault> {
    let count = if random.chance(500) {
        random.between(1, 2)
    } else {
        0
    };
    let slow_max_ns = u64::try_from(t0.as_nanos()).expect("T0 is short") * 3;
    let mut one = || Fault {
        at: random.below(OPERATIONS_MIN),
        what: FaultKind::Leader {
            fault: match random.below(4) {
                0 => LeaderFault::Mute,
                1 => LeaderFault::Deaf,
                2 => LeaderFault::Alone,
                _ => LeaderFault::Slow(random.between(slow_max_ns / 3, slow_max_ns)),
            },
            lasting: random.times(t0, 4, 12),
        },
    };
    (0..count).map(|_| one()).collect()
}

/// Up to f faulty nodes of each role, the crashed one included. Each Byzantine node plays one to
/// three strategies.
fn byzantine_nodes(
    random: &mut Random,
    constraints: &Constraints,
    topology: Topology,
    crashed: Option<NodeId>,
    strategy: Option<&'static str>,
) -> Vec<ByzantineNode> {
    let roles = constraints.roles(topology);
    let mut candidates: Vec<usize> = (0..roles.len()).collect();
    let mut order = random.draw(&mut candidates, roles.len());
    // Often the first leaders: a Byzantine node does most harm while it leads.
    if random.chance(700) {
        let first = usize::from(random.chance(400));
        order.insert(0, first);
        if random.chance(500) {
            order.insert(1, 1 - first);
        }
    }
    let wanted = strategy.and_then(by_name);
    order.sort_by_key(|node| wanted.is_some_and(|entry| !(entry.fits)(&roles[*node])));
    let mut used = crashed.map_or([0; 3], |node| held(roles[usize::from(node.0)]));
    let mut nodes: Vec<ByzantineNode> = Vec::new();
    for place in order {
        let (node, roles) = (node_id(place), roles[place]);
        let known = crashed == Some(node) || nodes.iter().any(|one| one.node == node);
        if known || !add_within(constraints.f, &mut used, roles) {
            continue;
        }
        let fits = STRATEGIES.iter().filter(|entry| (entry.fits)(&roles));
        let mut names: Vec<&'static str> = fits.map(|entry| entry.name).collect();
        let count = random.count(1, 3);
        let mut strategies = random.draw(&mut names, count);
        // The wanted strategy comes first, and mostly alone, so that others do not hide its effect.
        if let Some(entry) = wanted.filter(|_| nodes.is_empty()) {
            strategies.retain(|name| *name != entry.name && random.chance(300));
            strategies.insert(0, entry.name);
        }
        nodes.push(ByzantineNode { node, strategies });
    }
    if nodes.iter().any(|one| one.strategies.contains(&COLLUSION)) {
        for one in &mut nodes {
            one.strategies.retain(|name| *name != COLLUSION);
            one.strategies.insert(0, COLLUSION);
        }
    }
    nodes
}

/// In a third of the seeds the last one or two clients are Byzantine. If a strategy is wanted, they
/// play it or none.
fn byzantine_clients(
    seed: u64,
    clients: usize,
    strategy: Option<&'static str>,
) -> Vec<ByzantineClient> {
    let random = &mut Random::fork(seed, "lying clients");
    let wanted = strategy.and_then(client_by_name);
    if wanted.is_none() && (strategy.is_some() || !random.chance(333)) {
        return Vec::new();
    }
    let count = random.count(1, 2);
    let one = |client| ByzantineClient {
        client,
        strategy: wanted
            .unwrap_or_else(|| random.pick(&CLIENT_STRATEGIES))
            .name,
    };
    (clients - count..clients).map(one).collect()
}
