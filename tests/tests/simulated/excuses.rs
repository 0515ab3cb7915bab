//! How slow a lying leader and a lying client can make calls. These tests measure the figures of
//! `docs/security.md`.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::world::World;

use crate::lan::{MBIT, MS, SECOND, T0, WITH_LIARS, lan, median_and_longest, pass, rogue};

/// Clients, and the open calls of each: from a lone call to more than half the peak.
const LOADS: [(usize, usize); 4] = [(1, 1), (20, 1), (4, 16), (4, 63)];

#[derive(Debug)]
struct Service {
    median: Duration,
    per_second: u64,
    is_replaced: bool,
}

/// The calls of this time, after clients have met the liar for 5 s. It leads first. Its accomplice sends 400 KB a second.
fn under(scenario: Scenario, strategies: &[&'static str], lasting: Duration) -> Service {
    let model = scenario.model;
    let liars = Vec::from_iter((!strategies.is_empty()).then(|| ByzantineNode::new(0, strategies)));
    let liars = ByzantineNodes::new(liars, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    world.set_clients_busy(false);
    let mut accomplice = rogue(&mut world);
    let mut help = |world: &mut World<'_>, lasting| {
        let helped = accomplice.keep_busy(world, (16 << 10, MS * 40), lasting, |_| false);
        helped.expect("clean");
    };
    help(&mut world, SECOND);
    world.set_clients_busy(true);
    help(&mut world, SECOND * 5);
    world.keep_observed();
    let before = world.committed;
    help(&mut world, lasting);
    let (median, _) = median_and_longest(&mut world);
    let service = Service {
        median,
        per_second: (world.committed - before) / lasting.as_secs(),
        is_replaced: world.regency_changes() > 0,
    };
    println!("{model}, {strategies:?}: {service:?}");
    service
}

/// Clients rest for up to a second after each call, so a fast leader does not outweigh a slow one with many calls.
fn resting(model: FaultModel, (clients, calls): (usize, usize)) -> Scenario {
    let mut scenario = lan(model, clients, calls);
    scenario.clients.rest_max_ns = 1_000_000_000;
    scenario
}

#[test]
fn the_calls_of_an_accomplice_excuse_a_leader_only_for_a_burst() {
    for model in WITH_LIARS {
        let [burst, longer] =
            [35, 50].map(|seconds| under(resting(model, LOADS[0]), &["heir"], SECOND * seconds));
        assert!(
            !burst.is_replaced && longer.is_replaced,
            "{burst:?}, {longer:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_lying_leader_adds_more_than_two_t0_to_the_median_call() {
    let liars: [&[&str]; 7] = [
        &["probe-jammer"],
        &["busy-hoarder"],
        &["busy-holder"],
        &["busy-holder", "throttler"],
        &["learner-delayer"],
        &["burst-faker"],
        &["heir"],
    ];
    let mut added = Vec::new();
    for (model, load, is_unequal) in [
        (FaultModel::Lean, LOADS[0], false),
        (FaultModel::Lean, LOADS[1], true),
        (FaultModel::Lean, LOADS[2], false),
        (FaultModel::Fab, LOADS[1], false),
    ] {
        let mut scenario = resting(model, load);
        if is_unequal {
            (scenario.links.regions, scenario.links.delay_max_ns) = (true, 10_000_000);
        }
        let usual = under(scenario.clone(), &[], SECOND * 30).median;
        for strategies in liars {
            let service = under(scenario.clone(), strategies, SECOND * 600);
            added.push(service.median.saturating_sub(usual));
        }
    }
    assert!(added.iter().all(|it| *it <= T0 * 2), "{added:?}");
    assert!(added.iter().any(|it| *it > T0), "some liar has an effect");
}

/// The accomplice overloads the links of nodes 0 and 1 with retries, until the liar leads. Then it sends little.
#[test]
#[ignore = "slow"]
fn a_liar_inherits_no_excuse_from_a_load_that_has_ended() {
    let mut scenario = resting(FaultModel::Lean, LOADS[1]);
    scenario.links.rate = Some(20 * MBIT);
    let liars = ByzantineNodes::new(vec![ByzantineNode::new(2, &["heir"])], 1);
    let mut world = World::new(scenario, 1, &liars, false);
    let mut accomplice = rogue(&mut world);
    let all = world.configuration().nodes();
    for _ in 0..300 {
        if world.leader() != NodeId(2) {
            (0..3).for_each(|_| accomplice.send(&mut world, all, true, (1, 200 << 10)));
            pass(&mut world, SECOND);
        }
    }
    assert_eq!(world.leader(), NodeId(2));
    let is_replaced = |world: &World<'_>| world.leader() != NodeId(2);
    let helped = accomplice.keep_busy(&mut world, (16 << 10, MS * 200), SECOND * 60, is_replaced);
    assert_eq!(helped, Ok(true));
}

#[test]
#[ignore = "slow"]
fn a_throttled_client_with_many_calls_still_gets_answers() {
    let service = under(
        lan(FaultModel::Lean, 1, 512),
        &["busy-holder", "throttler"],
        SECOND * 25,
    );
    assert!(
        !service.is_replaced && service.per_second >= 95,
        "{service:?}"
    );
}

#[test]
#[ignore = "slow"]
fn the_highest_of_these_loads_is_more_than_half_the_peak() {
    let [loaded, peak] = [LOADS[3], (10, 512)].map(|(clients, calls)| {
        let mut world = World::new(lan(FaultModel::Lean, clients, calls), 1, &Honest, false);
        pass(&mut world, SECOND);
        let before = world.committed;
        pass(&mut world, SECOND / 2);
        (world.committed - before) * 2
    });
    println!("{loaded} of {peak} calls a second");
    assert!(loaded * 2 > peak);
}
