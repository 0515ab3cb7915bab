//! A neighbour costs a client about what that neighbour uses (protocol.md section 3, *Shares* and
//! *In flight*).

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

use crate::lan::{MBIT, MS, SECOND, lan, pass};

/// The first clients are heavy, and keep `calls` puts of about 1 KiB in flight together. The others
/// are light.
#[derive(Clone, Copy, Debug)]
struct Scene {
    /// Links of 10 ms and 50 Mbit/s, or a LAN.
    is_wan: bool,
    calls: usize,
    heavy: usize,
    light: usize,
    /// How often each light client calls.
    every: Duration,
}

#[derive(Debug)]
struct Outcome {
    /// The calls of each heavy client.
    served: Vec<u64>,
    light_served: u64,
    light_p50: Duration,
}

const LAN: Scene = Scene {
    is_wan: false,
    calls: 2048,
    heavy: 1,
    light: 0,
    every: SECOND,
};

const WAN: Scene = Scene {
    is_wan: true,
    calls: 1024,
    ..LAN
};

impl Scene {
    fn scenario(self) -> Scenario {
        let (clients, calls) = (self.heavy + self.light, self.calls / self.heavy);
        let mut scenario = lan(FaultModel::Lean, clients, calls);
        if self.is_wan {
            scenario.links =
                Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 10_000_000).links;
            scenario.links.rate = Some(50 * MBIT);
        }
        scenario.clients.deadline = SECOND * 30;
        scenario
    }

    fn run(self) -> Outcome {
        let mut world = World::new(self.scenario(), 1, &Honest, false);
        world.set_clients_busy(false);
        pass(&mut world, SECOND * 2);
        (0..self.heavy).for_each(|client| world.ask(client, u64::MAX));
        let lasting = if self.is_wan { SECOND * 4 } else { SECOND };
        self.call_lightly(&mut world, lasting);
        let begun = world.now.0;
        self.call_lightly(&mut world, lasting);
        assert_eq!(world.regency_changes(), 0, "{self:?}");
        let times_of = |client| {
            world.calls_of(client).iter().filter_map(|call| {
                let answered = call.answered.filter(|at| *at > begun)?;
                Some(Duration::from_nanos(answered - call.invoked))
            })
        };
        let light = self.heavy..self.heavy + self.light;
        let mut times: Vec<_> = light.flat_map(times_of).collect();
        times.sort_unstable();
        assert!(self.light == 0 || !times.is_empty(), "{self:?}");
        let outcome = Outcome {
            served: Vec::from_iter((0..self.heavy).map(|client| times_of(client).count() as u64)),
            light_served: times.len() as u64,
            light_p50: times.get(times.len() / 2).copied().unwrap_or_default(),
        };
        println!("{self:?}: {outcome:?}");
        outcome
    }

    /// The light clients call in turn, at even distances.
    fn call_lightly(self, world: &mut World<'_>, lasting: Duration) {
        let gap = self.every / u32::try_from(self.light.max(1)).expect("few");
        let mut clients = (self.heavy..self.heavy + self.light).cycle();
        let until = world.now + lasting;
        while world.now < until {
            if let Some(client) = clients.next() {
                world.ask(client, 1);
            }
            pass(world, gap.min(until.since(world.now)));
        }
    }

    fn served(self) -> u64 {
        self.run().served.iter().sum()
    }
}

#[track_caller]
fn assert_keeps_nine_tenths(served: u64, alone: u64) {
    assert!(served * 10 >= alone * 9, "{served} of {alone} calls");
}

#[test]
fn a_call_in_each_second_costs_a_heavy_client_little() {
    assert_keeps_nine_tenths(Scene { light: 1, ..LAN }.served(), LAN.served());
}

#[test]
fn heavy_clients_together_get_as_much_as_one_and_equal_parts() {
    for one in [LAN, WAN] {
        let alone = one.served();
        for heavy in [2, 4] {
            let served = Scene { heavy, ..one }.run().served;
            assert_keeps_nine_tenths(served.iter().sum(), alone);
            let least = served.iter().min().expect("there are clients");
            assert!(
                served.iter().all(|calls| *calls < least * 3 / 2),
                "{served:?}"
            );
        }
    }
}

/// The light clients always have a call in flight, and together use a twentieth of the links.
#[test]
fn light_clients_do_not_shrink_the_grant_of_a_heavy_one() {
    let (light, every) = (8, MS * 50);
    let beside = Scene {
        light,
        every,
        ..WAN
    }
    .run();
    assert_keeps_nine_tenths(beside.served[0] + beside.light_served, WAN.served());
    assert!(beside.light_p50 < MS * 100, "{beside:?}");
}

/// The bundles of the floods have up to 256 KiB. The leader's link needs 6.3 ms for three copies of one.
#[test]
fn a_light_client_waits_for_about_one_bundle_of_any_number_of_floods() {
    for heavy in [1, 3] {
        let scene = Scene {
            calls: 2048 * heavy,
            heavy,
            light: 1,
            every: MS * 23,
            ..LAN
        };
        let outcome = scene.run();
        assert!(outcome.light_p50 < MS * 10, "{outcome:?}");
    }
}
