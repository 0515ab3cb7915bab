//! How slow a lying leader and a lying client can make calls. These tests measure the figures of
//! `docs/security.md`.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::world::World;

use crate::lan::{MS, SECOND, T0, WITH_LIARS, lan, median_and_longest, pass, rogue};

/// Clients, and the open calls of each: from a lone call to more than half the peak.
const LOADS: [(usize, usize); 4] = [(1, 1), (20, 1), (4, 16), (4, 63)];

#[derive(Debug)]
struct Service {
    median: Duration,
    longest: Duration,
    per_second: u64,
    is_replaced: bool,
}

/// The calls of 25 s, or until the liar is replaced and for a moment afterwards. Clients have met it for 5 s before.
fn under(
    model: FaultModel,
    strategies: &[&'static str],
    (clients, calls): (usize, usize),
) -> Service {
    let liars = ByzantineNodes::new(vec![ByzantineNode::new(0, strategies)], 1);
    let mut world = World::new(lan(model, clients, calls), 1, &liars, false);
    world.set_clients_busy(false);
    let mut accomplice = rogue(&mut world);
    let mut help = |world: &mut World<'_>, lasting| {
        let is_replaced = |world: &World<'_>| world.regency_changes() > 0;
        accomplice
            .keep_busy(world, (16 << 10, MS * 40), lasting, is_replaced)
            .expect("clean")
    };
    help(&mut world, SECOND);
    world.set_clients_busy(true);
    help(&mut world, SECOND * 5);
    world.keep_observed();
    let before = world.committed;
    let is_replaced = help(&mut world, SECOND * 25);
    if is_replaced {
        let enough = world.committed + (4 * clients * calls) as u64;
        assert_eq!(
            world.run(SECOND, |world| world.committed > enough),
            Ok(true)
        );
    }
    let (median, longest) = median_and_longest(&mut world);
    let per_second = (world.committed - before) / 25;
    let service = Service {
        median,
        longest,
        per_second,
        is_replaced,
    };
    println!("{model}, {strategies:?}, {clients} × {calls}: {service:?}");
    service
}

#[test]
fn the_calls_of_an_accomplice_excuse_no_leader() {
    for model in WITH_LIARS {
        let service = under(model, &["busy-hoarder"], LOADS[1]);
        assert!(
            service.is_replaced && service.longest <= T0 * 2,
            "{service:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_lying_leader_makes_the_median_call_longer_than_two_t0() {
    let liars: [&[&str]; 5] = [
        &["probe-jammer"],
        &["busy-hoarder"],
        &["busy-holder"],
        &["busy-holder", "throttler"],
        &["learner-delayer"],
    ];
    let mut all = Vec::new();
    for (strategies, load) in liars
        .into_iter()
        .flat_map(|one| LOADS.map(|load| (one, load)))
    {
        all.extend(WITH_LIARS.map(|model| under(model, strategies, load)));
    }
    assert!(
        all.iter()
            .all(|one| one.median <= T0 * 2 && one.longest <= SECOND * 5 / 2)
    );
    assert!(
        all.iter().any(|one| one.median > T0),
        "some liar has an effect"
    );
}

#[test]
#[ignore = "slow"]
fn a_throttled_client_with_many_calls_still_gets_answers() {
    let service = under(FaultModel::Lean, &["busy-holder", "throttler"], (1, 512));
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
