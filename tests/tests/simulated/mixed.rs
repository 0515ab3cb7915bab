//! The mixed draw of `twostep sim --faults all`, the lies of rare paths, and the bounds of a seed.

use twostep_engine::machine::{Effects, Input, Machine};
use twostep_engine::protocol::Setup;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, Time};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::{Honest, NodeFactory};
use twostep_sim::runner::{SeedReport, run_byzantine, run_scenario, run_seed};
use twostep_sim::scenario::{
    ClientMix, EpochChanges, Fault, FaultKind, Faults, Mix, Scenario, SimOptions,
};
use twostep_sim::testing::UNIT_NS;
use twostep_sim::topology::Topology;

/// Runs clean seeds until one has reached what is wanted.
fn reach(
    seeds: impl IntoIterator<Item = u64>,
    run: impl Fn(u64) -> SeedReport,
    wanted: impl Fn(&SeedReport) -> bool,
) {
    twostep_crypto::remember_signatures();
    let reaches = |seed| {
        let report = run(seed);
        assert!(report.is_clean(), "{report:?}");
        wanted(&report)
    };
    let seed = seeds.into_iter().find(|seed| reaches(*seed));
    println!("seed {} reaches it", seed.expect("no seed reached it"));
}

/// A correct party receives a lie of this strategy, in a run that has this situation.
fn is_tolerated(strategy: &'static str, model: FaultModel, f: usize, situation: &str) {
    is_tolerated_from(0, strategy, model, f, situation);
}

/// Begins the search at the seed `first`.
fn is_tolerated_from(
    first: u64,
    strategy: &'static str,
    model: FaultModel,
    f: usize,
    situation: &str,
) {
    let fixed = SimOptions {
        strategy: Some(strategy),
        ..SimOptions::of(model, f)
    };
    let mix = Mix {
        fixed,
        ..Mix::default()
    };
    reach(
        (first..100).chain(0..first),
        |seed| run_byzantine(mix.scenario(seed), seed),
        |report| report.lies[strategy].received > 0 && report.reached.times(situation) > 0,
    );
}

#[test]
#[ignore = "in .ci/run"]
fn lies_in_shards_are_tolerated() {
    for (model, first) in [(FaultModel::Lean, 92), (FaultModel::Fab, 0)] {
        is_tolerated_from(first, "shard-liar", model, 1, "shard of a correct leader");
        is_tolerated("shard-forger", model, 1, "shard passed on");
    }
}

#[test]
#[ignore = "slow"]
fn lies_in_shards_are_tolerated_at_length() {
    is_tolerated(
        "shard-liar",
        FaultModel::Lean,
        1,
        "shard of a correct leader",
    );
}

#[test]
#[ignore = "slow"]
fn lies_in_endorsements_and_verdicts_are_tolerated() {
    is_tolerated("false-endorser", FaultModel::Lean, 1, "plan endorsed");
    is_tolerated(
        "verdict-forger",
        FaultModel::Lean,
        1,
        "dispute of a correct leader",
    );
}

#[test]
fn lies_in_births_are_tolerated() {
    is_tolerated("birth-forger", FaultModel::Lean, 1, "epoch began");
}

#[test]
#[ignore = "in .ci/run"]
fn lies_in_promises_are_tolerated() {
    is_tolerated("promise-liar", FaultModel::Lean, 2, "false promises");
}

#[test]
fn clusters_of_version_1_switch_under_faults() {
    let mix = Mix::default();
    let seeds = (0..1000).filter(|seed| mix.scenario(*seed).version == 1);
    let run = |seed| run_byzantine(mix.scenario(seed), seed);
    reach(seeds, run, |report| {
        report.reached.times("version switched") > 0
    });
}

#[test]
#[ignore = "in .ci/run"]
fn clusters_of_versions_2_and_3_switch_under_faults() {
    let mix = Mix::default();
    for (version, switch) in [
        (2, "switch past a version"),
        (3, "switch to the next version"),
    ] {
        let may_switch = |seed: &u64| {
            let scenario = mix.scenario(*seed);
            scenario.version == version
                && scenario.f == 1
                && scenario.faults.iter().any(|fault| fault.what.ends_epoch())
        };
        reach(
            (0..1000).filter(may_switch),
            |seed| run_byzantine(mix.scenario(seed), seed),
            |report| report.reached.times(switch) > 0,
        );
    }
}

/// If tentative answers named only their own decree, clients would accept false replies here.
#[test]
#[ignore = "in .ci/run"]
fn no_client_accepts_replies_that_rest_on_a_value_that_lost() {
    twostep_crypto::remember_signatures();
    let splits = |(_, scenario): &(u64, Scenario)| {
        let mut liars = scenario.byzantine_nodes.iter();
        scenario.f == 1
            && scenario.version >= 3
            && liars.any(|liar| liar.strategies == ["chain-splitter"])
    };
    let worlds = (0..5000).map(|seed| (seed, Mix::default().scenario(seed)));
    let mut false_chains = 0;
    for (seed, scenario) in worlds.filter(splits).take(4) {
        let report = run_byzantine(scenario, seed);
        assert!(report.is_clean(), "{report:?}");
        false_chains += report.reached.times("tentative chain on a value that lost");
    }
    assert!(false_chains > 0);
}

/// The runner gives an operator only to worlds with a mix of clients.
#[test]
fn each_mixed_world_has_a_mix_of_clients() {
    assert!((0..200).all(|seed| Mix::default().scenario(seed).clients.mix != ClientMix::default()));
}

/// The admin gives up a change while the Open of its new node is on its way. The learners refuse
/// that Open, also if their table is full.
#[test]
fn a_dismissed_node_displaces_no_session() {
    let options = SimOptions {
        model: Some(FaultModel::Crash),
        faults: Faults::All,
        epochs: EpochChanges::All,
        archives: true,
        visits: true,
        ..SimOptions::default()
    };
    // The first one reaches it. A change of the protocol may move the situation to another one.
    let seeds = (162..600).chain(0..162);
    reach(
        seeds,
        |seed| {
            let mut scenario = Scenario::draw(&options, seed);
            let used = scenario.clients.count * scenario.clients.sessions;
            scenario.limits.sessions_max = used.try_into().unwrap();
            run_byzantine(scenario, seed)
        },
        |report| report.reached.times("barred Open at a full table") > 0,
    );
}

fn calm() -> Scenario {
    Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS)
}

#[test]
fn a_stall_is_reported_within_some_hundred_t0() {
    let mut scenario = calm();
    let stop = |node| Fault {
        at: 10,
        what: FaultKind::Crash {
            node: NodeId(node),
            fate: DiskFate::Kept,
            rejoin_after: None,
        },
    };
    scenario.faults = vec![stop(4), stop(5)];
    let t0_ms = scenario.tuning.t0.as_millis();
    let report = run_scenario(scenario, 1, &Honest);
    assert!(
        report
            .stall
            .is_some_and(|what| what.starts_with("no progress"))
    );
    assert!(u128::from(report.virtual_ms) < 500 * t0_ms);
}

/// A node that wants a tick in each nanosecond, or fails an assertion.
#[derive(Clone, Copy)]
struct Broken {
    panics: bool,
    now: Time,
}

impl Machine for Broken {
    fn step(&mut self, now: Time, _: Input<'_>, _: &mut dyn Effects) {
        assert!(!self.panics, "a regency fell");
        self.now = now;
    }

    fn deadline(&self) -> Option<Time> {
        Some(Time(self.now.0 + 1))
    }
}

impl NodeFactory for Broken {
    fn machine(&self, _: Setup) -> Box<dyn Machine> {
        Box::new(*self)
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_has_a_bound_on_its_events() {
    let nodes = Broken {
        panics: false,
        now: Time(0),
    };
    let stall = run_scenario(calm(), 1, &nodes).stall.unwrap();
    assert!(stall.starts_with("after 16000000 events"), "{stall}");
}

#[test]
fn a_panic_is_a_violation_of_its_seed() {
    let nodes = Broken {
        panics: true,
        now: Time(0),
    };
    let violation = run_scenario(calm(), 1, &nodes).violation.unwrap();
    assert!(violation.ends_with("panic: a regency fell"), "{violation}");
}

/// Proposers rightly forgot these retries. After healing, the cluster had no work for a while.
#[test]
fn retries_of_a_lapsed_session_start_no_bound_on_progress() {
    let options = SimOptions {
        epochs: EpochChanges::All,
        archives: true,
        visits: true,
        ..SimOptions::of(FaultModel::Crash, 1)
    };
    reach(
        300_631_019..300_631_200,
        |seed| run_seed(&options, seed),
        |report| report.reached.times("retry settled without an order") > 0,
    );
}

/// A node with a wrong clock counts among the f.
#[test]
fn only_liars_begin_with_a_wrong_clock() {
    for seed in 53_001_000..53_002_000 {
        let scenario = Mix::default().scenario(seed);
        let right = 0..scenario.limits.clock_error_max_us.cast_signed() * 1000;
        for (place, offset) in scenario.clocks.iter().enumerate() {
            let mut liars = scenario.byzantine_nodes.iter();
            let lies = liars.any(|one| usize::from(one.node.0) == place);
            assert!(lies || right.contains(offset), "seed {seed}, node {place}");
        }
    }
}

/// Without the horizon of keys, such a copy appends a second time.
#[test]
#[ignore = "in .ci/run"]
fn a_late_copy_meets_a_small_table_of_keys() {
    let mix = Mix::default();
    let appends = |seed: &u64| {
        let scenario = mix.scenario(*seed);
        scenario.version >= 4 && scenario.f == 1 && scenario.clients.mix.store_per_mille > 0
    };
    let situations = [
        "small table of keys",
        "messages a day late",
        "late copy of an append",
    ];
    reach(
        (0..1000).filter(appends),
        |seed| run_byzantine(mix.scenario(seed), seed),
        |report| situations.iter().all(|one| report.reached.times(one) > 0),
    );
}
