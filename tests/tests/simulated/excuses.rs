//! How slow a lying leader and a lying client can make calls. These tests measure the figures of
//! `docs/security.md`.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};
use twostep_sim::__private::slow_down;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::world::World;

use crate::lan::{MBIT, SECOND, T0, WITH_LIARS, lan, median_and_longest, pass, rogue};

/// Clients, and the open calls of each: from a lone call to more than half the peak.
const LOADS: [(usize, usize); 4] = [(1, 1), (20, 1), (4, 16), (4, 63)];

/// The bytes of the accomplice's calls, and its pause.
type Help = (usize, Duration);
/// 400 KB a second.
const MANY: Help = (16 << 10, Duration::from_millis(40));
/// Enough to look busy, in so few decrees that a held retry is not overtaken by a window of them.
const FEW: Help = (8 << 10, Duration::from_millis(80));

#[derive(Debug)]
struct Service {
    median: Duration,
    per_second: u64,
    is_replaced: bool,
}

/// The calls of this time, after clients have met the liar for 5 s. It leads first.
fn under(
    scenario: Scenario,
    (strategies, help): (&[&'static str], Help),
    lasting: Duration,
) -> Service {
    at_distance(scenario, (strategies, help), lasting, 0)
}

/// The same while the messages of node 3 take this much longer. It ends early once a correct leader has led for long.
fn at_distance(
    scenario: Scenario,
    (strategies, help): (&[&'static str], Help),
    lasting: Duration,
    distance_ns: u64,
) -> Service {
    let model = scenario.model;
    let liars = Vec::from_iter((!strategies.is_empty()).then(|| ByzantineNode::new(0, strategies)));
    let liars = ByzantineNodes::new(liars, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    slow_down(&mut world, NodeId(3), distance_ns, lasting * 2);
    world.set_clients_busy(false);
    let mut accomplice = rogue(&mut world);
    let mut help = |world: &mut World<'_>, lasting| {
        let helped = accomplice.keep_busy(world, help, lasting, |_| false);
        helped.expect("clean");
    };
    help(&mut world, SECOND);
    world.set_clients_busy(true);
    help(&mut world, SECOND * 5);
    world.keep_observed();
    let before = world.committed;
    let mut seconds = 0;
    let mut lied = 0;
    while seconds < lasting.as_secs() && seconds < 3 * lied + 20 {
        help(&mut world, SECOND);
        seconds += 1;
        lied += u64::from(world.leader() == NodeId(0));
    }
    let (median, _) = median_and_longest(&mut world);
    let service = Service {
        median,
        per_second: (world.committed - before) / seconds,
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
        let [burst, longer] = [35, 120]
            .map(|seconds| under(resting(model, LOADS[0]), (&["heir"], FEW), SECOND * seconds));
        assert!(
            !burst.is_replaced && longer.is_replaced,
            "{burst:?}, {longer:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_lying_leader_adds_more_than_two_t0_to_the_median_call() {
    let liars: [(&[&str], Help); 8] = [
        (&["probe-jammer"], (32 << 10, FEW.1)),
        (&["busy-hoarder"], FEW),
        (&["busy-holder"], FEW),
        (&["busy-holder", "throttler"], FEW),
        (&["learner-delayer"], FEW),
        (&["burst-faker"], FEW),
        (&["heir"], FEW),
        (&["launderer"], FEW),
    ];
    let mut added = Vec::new();
    for (model, load, distance_ns) in [
        (FaultModel::Lean, LOADS[0], 0),
        (FaultModel::Lean, LOADS[1], 40_000_000),
        (FaultModel::Fab, LOADS[0], 40_000_000),
    ] {
        let scenario = || resting(model, load);
        let usual = at_distance(scenario(), (&[], FEW), SECOND * 30, distance_ns).median;
        for liar in liars {
            let service = at_distance(scenario(), liar, SECOND * 600, distance_ns);
            added.push(service.median.saturating_sub(usual));
        }
    }
    assert!(added.iter().all(|it| *it <= T0 * 2), "{added:?}");
    assert!(added.iter().any(|it| *it > T0), "some liar has an effect");
}

/// The median call of ten minutes, and for how many seconds node 2 has led. Under each other leader, the accomplice sends
/// retries that fill the links for one second in four. Under node 2 it sends a part of what they carry, evenly.
/// With 100 per cent it always fills them.
fn beside_spikes(strategies: &[&'static str], mbits: usize, per_cent: usize) -> (Duration, u32) {
    let mut scenario = resting(FaultModel::Lean, LOADS[1]);
    scenario.links.rate = Some(mbits as u64 * MBIT);
    let liars = Vec::from_iter((!strategies.is_empty()).then(|| ByzantineNode::new(2, strategies)));
    let liars = ByzantineNodes::new(liars, 1);
    let mut world = World::new(scenario, 1, &liars, false);
    let mut accomplice = rogue(&mut world);
    let mut led = 0;
    // The leader sends three copies.
    let capacity = mbits * 1_000_000 / 8 / 3;
    world.keep_observed();
    for second in 0..600 {
        let leader = NodeSet::one(world.leader());
        if leader.contains(NodeId(2)) && !strategies.is_empty() {
            led += 1;
            let help = (capacity * per_cent / 100 / 20, SECOND / 20);
            let helped = accomplice.keep_busy(&mut world, help, SECOND, |_| false);
            helped.expect("clean");
            continue;
        }
        for _ in (0..capacity)
            .step_by(200 << 10)
            .filter(|_| second % 4 == 0 || per_cent == 100)
        {
            accomplice.send(&mut world, leader, true, (1, 200 << 10));
        }
        pass(&mut world, SECOND);
    }
    let median = median_and_longest(&mut world).0;
    let changes = world.regency_changes();
    println!(
        "{strategies:?}, {mbits} Mbit/s, {per_cent} %: {median:?}, led {led} s, {changes} changes"
    );
    (median, led)
}

#[test]
#[ignore = "slow"]
fn neither_the_peaks_of_other_leaders_nor_a_hand_over_excuse_a_liar() {
    for (mbits, per_cent) in [(20, 15), (100, 60)] {
        let (usual, _) = beside_spikes(&[], mbits, 0);
        for strategy in ["heir", "launderer"] {
            let (median, led) = beside_spikes(&[strategy], mbits, per_cent);
            assert!(
                median <= usual + T0 * 2 && (30..100).contains(&led),
                "{strategy}"
            );
        }
    }
}

/// One bundle fills these links for T0, so each leader is late for all clients, and the liar has an excuse.
#[test]
#[ignore = "slow"]
fn an_excused_liar_is_no_worse_than_a_flood_of_its_accomplice() {
    let (flooded, _) = beside_spikes(&[], 20, 100);
    let (median, led) = beside_spikes(&["heir"], 20, 60);
    assert!(median <= flooded + T0 * 2 && led > 100);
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
    for _ in 0..300 {
        if world.leader() != NodeId(2) {
            let leader = NodeSet::one(world.leader());
            (0..6).for_each(|_| accomplice.send(&mut world, leader, true, (1, 200 << 10)));
            pass(&mut world, SECOND);
        }
    }
    assert_eq!(world.leader(), NodeId(2));
    let is_replaced = |world: &World<'_>| world.leader() != NodeId(2);
    let helped = accomplice.keep_busy(&mut world, FEW, SECOND * 60, is_replaced);
    assert_eq!(helped, Ok(true));
}

#[test]
#[ignore = "slow"]
fn a_throttled_client_with_many_calls_still_gets_answers() {
    let service = under(
        lan(FaultModel::Lean, 1, 512),
        (&["busy-holder", "throttler"], MANY),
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
