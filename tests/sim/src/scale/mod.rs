//! How fast clusters of many nodes can be: the real protocol code, on links with rates and delays,
//! with measured costs of processors. `bench/scale.md` has the results.

use std::fmt;
use std::time::Duration;

use twostep_engine::configuration::Limits;
use twostep_engine::message::batch::request_bytes;
use twostep_engine::quorum::FaultModel;

use self::model::{CpuCosts, ScaleModel};
use crate::factory::Honest;
use crate::network::{End, LinkProfile};
use crate::scenario::{ClientLoad, Scenario};
use crate::topology::Topology;
use crate::workload;
use crate::world::World;

pub use crate::scale_model as model;

/// Measured with `twostep bench` on a virtual machine with two cores (`bench/scale.md`).
const COSTS: CpuCosts = CpuCosts {
    message: 4500,
    kib: 800,
    request: 200,
    signature: 50_000,
};
/// One way, within a region.
const NEAR: Duration = Duration::from_micros(500);
/// Clients put values of 0 to 2047 bytes.
const VALUE_BYTES: usize = 1024;
/// Two in each region.
const CLIENTS: usize = 10;
/// The most operations per second that are simulated one by one.
const SIMULATED_MAX: u64 = 10_000;
/// At about this many operations per second, cores become the limit.
const CORE_MAX: u64 = 250_000;

/// One cluster under full load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Case {
    pub nodes: usize,
    /// Whether the nodes and clients are spread over five regions.
    pub regions: bool,
    /// What each uplink carries. Gigabits per second.
    pub gbit: u64,
    /// Whether a leader with full links sends shards in place of bodies.
    pub shards: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Measured {
    /// Operations per second at full load.
    pub throughput: f64,
    /// The median time of operations at full load.
    pub loaded: Duration,
    /// The median time of operations while each client makes one call at a time.
    pub idle: Duration,
    /// How busy the busiest uplink was. 1: all the time.
    pub uplink: f64,
    /// How busy the busiest core was.
    pub core: f64,
}

/// What a cluster has to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Uplink,
    Core,
    /// Neither is busy: the leader has as much in flight as it may.
    Window,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Limit::Uplink => "uplink",
            Limit::Core => "core",
            Limit::Window => "window",
        })
    }
}

impl Measured {
    pub fn limit(&self) -> Limit {
        const BUSY: f64 = 0.85;
        if self.uplink.max(self.core) < BUSY {
            Limit::Window
        } else if self.uplink > self.core {
            Limit::Uplink
        } else {
            Limit::Core
        }
    }
}

impl Case {
    /// The mode and the number of faults that this many nodes tolerate.
    pub fn model(&self) -> (FaultModel, usize) {
        match (self.nodes - 1) / 5 {
            f if self.nodes % 5 == 4 => (FaultModel::Lean, f + 1),
            0 => (FaultModel::Crash, (self.nodes - 1) / 2),
            f => (FaultModel::Fab, f),
        }
    }

    /// Bytes per second.
    fn rate(&self) -> u64 {
        self.gbit * 1_000_000_000 / 8
    }

    /// Operations per second that the uplinks and cores allow, about.
    fn ceiling(&self) -> u64 {
        let copies = if self.shards { 1 } else { self.nodes - 1 };
        let bytes = request_bytes(workload::put(0, VALUE_BYTES).len()) * copies;
        (self.rate() / bytes as u64).min(CORE_MAX)
    }

    /// With clients that make one call at a time.
    fn scenario(&self, near: Duration) -> Scenario {
        let (model, f) = self.model();
        let near = u64::try_from(near.as_nanos()).expect("short");
        let mut scenario = Scenario::unit(model, f, Topology::Shared, near);
        scenario.links = LinkProfile {
            rate: Some(self.rate()),
            regions: self.regions,
            ..LinkProfile::unit(if self.regions { 0 } else { near })
        };
        scenario.tuning.t0 = Duration::from_millis(if self.regions { 2000 } else { 500 });
        scenario.tuning.log_bytes_max = 8 << 20;
        scenario.tuning.sends_shards = self.shards;
        scenario.clients = ClientLoad {
            count: CLIENTS,
            retry: Duration::from_millis(200),
            retry_max: Duration::from_secs(2),
            deadline: Duration::from_secs(30),
            put_per_mille: 1000,
            ..scenario.clients
        };
        scenario.scale = Some(ScaleModel {
            costs: COSTS,
            weight: 1,
        });
        scenario
    }

    /// The same with twice the calls in flight that the cluster needs to be busy, if answers take this
    /// long.
    fn loaded(&self, idle: Duration, near: Duration) -> Scenario {
        let mut scenario = self.scenario(near);
        let weight = self.ceiling().div_ceil(SIMULATED_MAX);
        // On a LAN, some decrees are in flight, each with its fixed cost.
        let lan = if self.regions { idle } else { idle * 3 };
        let answer = lan.max(Duration::from_millis(10)).as_nanos();
        let calls = u128::from(self.ceiling() / weight) * answer * 2 / 1_000_000_000;
        let calls = usize::try_from(calls).expect("few").div_ceil(CLIENTS);
        scenario.clients.sessions = calls.div_ceil(64).max(1);
        scenario.clients.pipeline = calls.div_ceil(scenario.clients.sessions).max(1);
        let weight = usize::try_from(weight).expect("small");
        scenario.scale = scenario.scale.map(|scale| ScaleModel { weight, ..scale });
        scenario.limits = Limits {
            body_bytes_max: (1 << 20) / u32::try_from(weight).expect("small"),
            request_bytes_max: 4096,
            // Learners keep what came after the last two snapshots.
            snapshot_every: scenario.limits.checkpoint_every,
            ..scenario.limits
        };
        scenario
    }

    /// Simulates it: first one call of each client at a time, then full load.
    pub fn measure(&self) -> Measured {
        self.measure_at(NEAR)
    }

    /// The same with this delay, one way within a region.
    pub fn measure_at(&self, near: Duration) -> Measured {
        let mut world = World::new(self.scenario(near), 1, &Honest, false);
        world.keep_observed();
        let done = |world: &World<'_>| world.committed >= 3 * CLIENTS as u64;
        world.run(Duration::from_secs(60), done).expect("clean");
        let idle = median(&mut world);

        let scenario = self.loaded(idle, near);
        let weight = scenario.scale.map_or(1, |scale| scale.weight);
        // The leader first measures what whole bodies carry, and then tries shards.
        let (settles, lasts) = match (self.regions, self.shards) {
            (false, false) => (0.5, 0.5),
            (false, true) => (1.5, 0.5),
            (true, _) => (6.0, 2.0),
        };
        let mut world = World::new(scenario, 1, &Honest, false);
        let run = |world: &mut World<'_>, seconds| {
            let lasting = Duration::from_secs_f64(seconds);
            world.run(lasting, |_| false).expect("clean");
        };
        run(&mut world, settles);
        world.keep_observed();
        let before = Usage::of(&world);
        run(&mut world, lasts);
        let used = Usage::of(&world).since(&before);
        Measured {
            throughput: used.committed as f64 * weight as f64 / lasts,
            loaded: median(&mut world),
            idle,
            uplink: used.sent_bytes as f64 / self.rate() as f64 / lasts,
            core: used.worked.as_secs_f64() / lasts,
        }
    }
}

/// What a cluster has done so far.
struct Usage {
    committed: u64,
    /// By node.
    sent_bytes: Vec<u64>,
    worked: Vec<Duration>,
}

/// The busiest nodes between two times.
struct Busiest {
    committed: u64,
    sent_bytes: u64,
    worked: Duration,
}

impl Usage {
    fn of(world: &World<'_>) -> Usage {
        let nodes = || world.configuration().nodes().iter();
        Usage {
            committed: world.committed,
            sent_bytes: nodes()
                .map(|node| world.sent_bytes(End::Node(node)))
                .collect(),
            worked: nodes().map(|node| world.worked(node)).collect(),
        }
    }

    fn since(&self, before: &Usage) -> Busiest {
        let sent = self.sent_bytes.iter().zip(&before.sent_bytes);
        let worked = self.worked.iter().zip(&before.worked);
        Busiest {
            committed: self.committed - before.committed,
            sent_bytes: sent.map(|(now, then)| now - then).max().unwrap_or(0),
            worked: worked
                .map(|(now, then)| *now - *then)
                .max()
                .unwrap_or_default(),
        }
    }
}

/// The median time of the operations since the last call.
fn median(world: &mut World<'_>) -> Duration {
    let mut times = world.take_times();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
