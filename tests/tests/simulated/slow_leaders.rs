//! Leaders that make progress, but too slowly (protocol.md section 4, "Turn-around"). All time-outs are
//! the defaults of a LAN, and a message takes 1 ms.

use std::time::Duration;

use twostep_engine::configuration::Tuning;
use twostep_engine::quorum::FaultModel;
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::factory::Honest;
use twostep_sim::scenario::{Fault, FaultKind, LeaderFault, Scenario};
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

const T0: Duration = Duration::from_millis(250);
const SECOND: Duration = Duration::from_secs(1);
const WITH_LIARS: [FaultModel; 2] = [FaultModel::Lean, FaultModel::Fab];

fn lan(model: FaultModel) -> Scenario {
    let mut scenario = Scenario::unit(model, 1, Topology::Shared, 1_000_000);
    scenario.tuning = Tuning::default();
    let clients = &mut scenario.clients;
    (clients.count, clients.pipeline, clients.rest_max_ns) = (4, 1, 200_000_000);
    (clients.retry, clients.retry_max) = (SECOND / 5, SECOND * 2);
    scenario
}

/// The median time of the calls from second 20 to second 40, and how often the leader has changed.
fn under(model: FaultModel, strategy: &'static str) -> (Duration, u64) {
    let liars = ByzantineNodes::new(vec![ByzantineNode::new(0, &[strategy])], 1);
    let mut world = World::new(lan(model), 1, &liars, false);
    world.run(SECOND * 20, |_| false).expect("clean");
    world.keep_observed();
    world.run(SECOND * 20, |_| false).expect("clean");
    let mut times = world.take_times();
    times.sort_unstable();
    let outcome = (times[times.len() / 2], world.regency_changes());
    println!("{model}, {strategy}: {outcome:?}");
    outcome
}

#[test]
fn a_leader_that_hoards_calls_is_replaced_although_it_orders_old_ones() {
    for model in WITH_LIARS {
        let (median, changes) = under(model, "call-hoarder");
        assert!(
            median < T0 / 10 && changes == 1,
            "{model}: {median:?}, {changes}"
        );
    }
}

#[test]
#[ignore = "in .ci/run"]
fn a_leader_that_stays_below_each_time_out_keeps_the_median_call_within_two_t0() {
    for model in WITH_LIARS {
        let (median, changes) = under(model, "call-holder");
        assert_eq!(changes, 0, "{model}: it stays below");
        assert!(T0 < median && median <= T0 * 2, "{model}: {median:?}");
        let (median, _) = under(model, "pace-liar");
        assert!(median <= T0 * 2, "{model}: {median:?}");
    }
}

#[test]
fn a_leader_behind_a_slow_link_is_replaced() {
    for (late_ms, changes) in [(300, 1), (150, 0)] {
        let mut scenario = lan(FaultModel::Lean);
        let (fault, lasting) = (LeaderFault::Slow(late_ms * 1_000_000), SECOND * 60);
        let what = FaultKind::Leader { fault, lasting };
        scenario.faults.push(Fault { at: 20, what });
        // No retry tells the others of a call.
        (scenario.clients.retry, scenario.clients.retry_max) = (SECOND, SECOND);
        let mut world = World::new(scenario, 1, &Honest, false);
        world.run(SECOND * 10, |_| false).expect("clean");
        assert_eq!(world.regency_changes(), changes, "{late_ms} ms");
    }
}

#[test]
fn slow_disks_everywhere_depose_nobody() {
    for model in [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash] {
        let mut scenario = lan(model);
        (scenario.syncs.delay_min_ns, scenario.syncs.delay_max_ns) = (300_000_000, 600_000_000);
        let mut world = World::new(scenario, 1, &Honest, false);
        // Only the leader syncs before its first proposal, so the others have measured nothing yet.
        world.run(SECOND * 2, |_| false).expect("clean");
        let first = world.regency_changes();
        world.run(SECOND * 30, |_| false).expect("clean");
        assert!(world.committed > 60, "{model}: {}", world.committed);
        assert_eq!(world.regency_changes(), first, "{model}");
    }
}
