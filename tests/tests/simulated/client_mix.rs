//! Clients that share an identity, use the whole store, and are revoked. The checkers accept the
//! engine, and find the faults of release 0.1.

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_sim::factory::NodeFactory;
use twostep_sim::runner::{SeedReport, run_byzantine, run_scenario};
use twostep_sim::scenario::{ClientMix, OldRelease, Scenario, SimOptions};

const MODELS: [FaultModel; 3] = [FaultModel::Lean, FaultModel::Crash, FaultModel::Fab];

/// Two processes share an identity, and a third client is revoked.
fn scenario(model: FaultModel, old: OldRelease, seed: u64) -> Scenario {
    let options = SimOptions {
        visits: seed % 2 == 1,
        ..SimOptions::of(model, 1)
    };
    let mut scenario = Scenario::draw(&options, seed);
    let limits = &mut scenario.limits;
    limits.sessions_per_client_max = limits.sessions_max;
    scenario.clients.read_per_mille = 500;
    scenario.clients.mix = ClientMix {
        shared: (0, 1),
        old,
        store_per_mille: 500,
        ttl_ms_max: u32::try_from(scenario.tuning.t0.as_millis()).unwrap() + 1,
        floods: true,
        revoked: Some((2, 100)),
    };
    scenario
}

fn has_wrong_answer(report: &SeedReport) -> bool {
    let violation = report.violation.as_ref();
    violation.is_some_and(|what| what.starts_with("Linearizability"))
}

#[test]
#[ignore = "in .ci/run"]
fn all_answers_are_right_if_the_nodes_or_the_clients_are_new() {
    let olds = [OldRelease::Nobody, OldRelease::Clients, OldRelease::Nodes];
    let worlds = MODELS
        .into_iter()
        .flat_map(|model| olds.map(|old| (model, old)));
    let reports = (0..)
        .zip(worlds)
        .map(|(seed, (model, old))| run_byzantine(scenario(model, old, seed), seed));
    let reports: Vec<SeedReport> = reports.collect();
    for report in &reports {
        assert!(report.is_clean(), "{report:?}");
    }
    for situation in [
        "answer for a shared identity, old clients",
        "answer for a shared identity, old nodes",
        "client came back",
        "client revoked",
        "key on a lease",
        "keyed append to repeat after unknown",
        "call answered as unknown",
        "never judged",
        "lease ran out",
        "operation in parts",
        "over 1000 keys ran out at once",
    ] {
        let reaches = |report: &SeedReport| report.reached.times(situation) > 0;
        assert!(reports.iter().any(reaches), "{situation}");
    }
}

#[test]
fn old_nodes_give_old_clients_the_answers_of_other_processes() {
    let run = |seed| run_byzantine(scenario(FaultModel::Lean, OldRelease::Both, seed), seed);
    assert!((0..20).map(run).any(|report| has_wrong_answer(&report)));
}

/// Their stores keep the rules of protocol version 1.
struct OldStores;

impl NodeFactory for OldStores {
    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        let store: Box<dyn StateMachine> = Box::new(KeyValue::new());
        let mut executor = Executor::new(configuration, store);
        executor.machine_mut().enter_version(1);
        executor
    }
}

#[test]
fn old_stores_show_keys_that_have_run_out() {
    let world = |seed| scenario(FaultModel::Lean, OldRelease::Nobody, seed);
    let mut reports = (20..40).map(|seed| run_scenario(world(seed), seed, &OldStores));
    assert!(reports.any(|report| has_wrong_answer(&report)));
}
