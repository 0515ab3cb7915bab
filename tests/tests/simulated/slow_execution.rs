//! Back pressure from a slow state machine (protocol.md section 3, *Slow execution*).

use std::time::Duration;

use twostep_engine::configuration::Tuning;
use twostep_engine::quorum::FaultModel;
use twostep_sim::factory::Honest;
use twostep_sim::scenario::Scenario;
use twostep_sim::topology::Topology;
use twostep_sim::world::World;

/// A decree takes up to a second, however many calls it has. Each of 64 clients rests between its calls.
#[test]
#[ignore = "in .ci/run"]
fn one_decree_takes_all_that_waits_and_the_leader_stays() {
    for model in [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash] {
        let mut scenario = Scenario::unit(model, 1, Topology::Shared, 1_000_000);
        (scenario.tuning, scenario.execution_max_ns) = (Tuning::default(), 1_000_000_000);
        (scenario.clients.count, scenario.clients.pipeline) = (64, 1);
        scenario.clients.rest_max_ns = 1_000_000_000;
        scenario.clients.retry = Duration::from_millis(200);
        scenario.clients.retry_max = Duration::from_secs(2);
        scenario.clients.deadline = Duration::from_mins(1);
        let mut world = World::new(scenario, 1, &Honest, false);
        world
            .run(Duration::from_secs(30), |_| false)
            .expect("clean");
        let (calls, decrees) = (world.committed, world.decrees().0);
        assert!(
            calls > 500 && calls > 8 * decrees,
            "{model}: {calls} calls in {decrees} decrees"
        );
        assert!(
            world.regency_changes() <= 2,
            "{model}: {}",
            world.regency_changes()
        );
    }
}
