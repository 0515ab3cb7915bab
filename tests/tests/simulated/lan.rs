//! A LAN with the default time-outs, links of 1 Gbit/s, and the measured costs of processors.
//! Nodes with such costs have no journals.

use std::time::Duration;

use twostep_engine::configuration::Tuning;
use twostep_engine::quorum::FaultModel;
use twostep_sim::__private::Rogue;
use twostep_sim::scale::model::{CpuCosts, ScaleModel};
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

pub const MS: Duration = Duration::from_millis(1);
pub const T0: Duration = Duration::from_millis(250);
pub const SECOND: Duration = Duration::from_secs(1);
pub const MBIT: u64 = 1_000_000 / 8;
pub const WITH_LIARS: [FaultModel; 2] = [FaultModel::Lean, FaultModel::Fab];
pub const MODELS: [FaultModel; 3] = [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash];

/// Each client keeps `calls` puts of about 1 KiB open.
pub fn lan(model: FaultModel, count: usize, calls: usize) -> Scenario {
    twostep_crypto::remember_signatures();
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, 250_000);
    scenario.tuning = Tuning::default();
    scenario.links.rate = Some(1000 * MBIT);
    let costs = CpuCosts {
        message: 4500,
        kib: 800,
        request: 200,
        signature: 50_000,
    };
    scenario.scale = Some(ScaleModel { costs, weight: 1 });
    let clients = &mut scenario.clients;
    (clients.count, clients.put_per_mille) = (count, 1000);
    (clients.sessions, clients.pipeline) = (calls.div_ceil(64), calls.min(64));
    (clients.retry, clients.retry_max) = (SECOND / 5, SECOND * 2);
    scenario
}

pub fn pass(world: &mut World<'_>, time: Duration) {
    world.run(time, |_| false).expect("clean");
}

pub fn rogue(world: &mut World<'_>) -> Rogue {
    Rogue::open(world).expect("clean").expect("a session")
}

/// The median and the longest time of the calls since the last question.
pub fn median_and_longest(world: &mut World<'_>) -> (Duration, Duration) {
    let mut times = world.take_times();
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() - 1])
}
