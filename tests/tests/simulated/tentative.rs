//! Tentative execution, in modes `lean` and `fab`. `two_steps.rs` counts its message delays.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_sim::factory::Honest;
use twostep_sim::scenario::{Faults, Scenario, SimOptions};
use twostep_sim::testing::run_clean;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

#[test]
#[ignore = "in .ci/run"]
fn liars_and_crashes_take_no_answer_back() {
    lie_and_crash(3);
}

#[test]
#[ignore = "slow"]
fn liars_and_crashes_take_no_answer_back_at_length() {
    lie_and_crash(40);
}

fn lie_and_crash(seeds: u64) {
    let options = |model, f| SimOptions {
        faults: Faults::All,
        tentative: true,
        ..SimOptions::of(model, f)
    };
    for model in [FaultModel::Lean, FaultModel::Fab] {
        run_clean(&options(model, 1), 0..seeds);
        run_clean(&options(model, 2), 0..seeds.div_ceil(10));
    }
}

/// The mean time of a call if nodes and clients are spread over five regions.
fn mean_time(clients: usize, tentative: bool) -> Duration {
    let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 0);
    scenario.links.regions = true;
    scenario.clients.count = clients;
    let (tuning, load) = (&mut scenario.tuning, &mut scenario.clients);
    (tuning.t0, tuning.tentative) = (Duration::from_secs(2), tentative);
    (load.retry, load.retry_max) = (tuning.t0 * 2, tuning.t0 * 16);
    load.deadline = tuning.t0 * 1000;
    let mut world = World::new(scenario, 1, &Honest, false);
    let opened = world.run(Duration::from_secs(10), World::sessions_open);
    assert_eq!(opened, Ok(true));
    world.keep_observed();
    let enough = |world: &World<'_>| world.committed >= 1000;
    assert_eq!(world.run(Duration::from_secs(1000), enough), Ok(true));
    let times = world.take_times();
    times.iter().sum::<Duration>() / u32::try_from(times.len()).expect("few calls")
}

#[test]
#[ignore = "in .ci/run"]
fn over_distance_answers_come_sooner() {
    for (clients, per_cent) in [(1, 60), (5, 95)] {
        let [without, with] = [false, true].map(|tentative| mean_time(clients, tentative));
        println!("{clients} clients: {without:?} without, {with:?} with tentative execution");
        assert!(with * 100 < without * per_cent);
    }
}
