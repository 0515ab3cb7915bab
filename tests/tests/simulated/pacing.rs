//! Below the peak, calls take about as long as a lone one: at any delay, rate, fixed cost and number of
//! clients (protocol.md section 3, *In flight*).

use std::time::Duration;

use twostep_engine::client::call_history::End;
use twostep_engine::configuration::Tuning;
use twostep_engine::quorum::FaultModel;
use twostep_sim::factory::Honest;
use twostep_sim::scale::model::{CpuCosts, ScaleModel};
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

/// How long a caller rests after each answer, on average. So calls arrive at random times.
const REST: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
struct Cell {
    /// One way. Microseconds.
    delay: u64,
    /// Calls a second.
    rate: u64,
    /// What each message costs its sender and its receiver. Microseconds.
    cost: u64,
    clients: usize,
}

impl Cell {
    fn scenario(self, callers: usize) -> Scenario {
        let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, self.delay * 1000);
        scenario.tuning = Tuning {
            // On a LAN only a lone call would get it.
            tentative: self.delay >= 10_000,
            ..Tuning::default()
        };
        let load = &mut scenario.clients;
        (load.retry, load.retry_max) = (Duration::from_millis(200), Duration::from_secs(2));
        load.deadline = Duration::from_secs(30);
        load.count = self.clients.min(callers);
        load.sessions = callers.div_ceil(load.count);
        load.rest_max_ns = u64::try_from(2 * REST.as_nanos()).expect("short");
        let costs = CpuCosts {
            message: self.cost * 1000,
            kib: 800,
            request: 200,
            signature: 50_000,
        };
        scenario.scale = Some(ScaleModel { costs, weight: 1 });
        scenario
    }

    /// The median time of a call.
    fn p50(self, callers: usize) -> Duration {
        let mut world = World::new(self.scenario(callers), 1, &Honest, false);
        let second = Duration::from_secs(1);
        world.run(second, |_| false).expect("clean");
        world.keep_observed();
        world.run(second, |_| false).expect("clean");
        for client in 0..self.clients.min(callers) {
            let mut ends = world.calls_of(client).iter().map(|call| &call.end);
            assert!(
                ends.all(|end| matches!(end, End::Committed { .. })),
                "{self:?}"
            );
        }
        let mut times = world.take_times();
        times.sort_unstable();
        times[times.len() / 2]
    }

    /// On a long route calls keep their three delays. On a LAN they wait for about one decree.
    fn is_flat(self) -> bool {
        let lone = self.p50(1);
        let callers = (REST + lone).as_micros() * u128::from(self.rate) / 1_000_000;
        let loaded = self.p50(usize::try_from(callers).expect("few"));
        println!("{self:?}: {loaded:.1?}, and {lone:.1?} alone");
        let per_cent = if self.delay >= 10_000 { 112 } else { 300 };
        loaded * 100 <= lone * per_cent
    }
}

fn all_are_flat(delays: &[u64], rates: &[u64], costs: &[u64], clients: &[usize]) {
    let mut steep = Vec::new();
    for &delay in delays {
        for &rate in rates {
            for &cost in costs {
                let cells = clients.iter().map(|&clients| Cell {
                    delay,
                    rate,
                    cost,
                    clients,
                });
                steep.extend(cells.filter(|cell| !cell.is_flat()));
            }
        }
    }
    assert!(steep.is_empty(), "{steep:?}");
}

#[test]
fn overlapping_decrees_keep_three_delays() {
    all_are_flat(&[10_000], &[500], &[5], &[2]);
}

#[test]
#[ignore = "slow"]
fn calls_below_the_peak_hardly_wait() {
    all_are_flat(&[100, 10_000, 40_000], &[100, 2000], &[5, 50], &[1, 10]);
}
