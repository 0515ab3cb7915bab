//! Byzantine nodes with each strategy alone and with all of them mixed: nothing is violated and
//! nothing stalls.

use twostep_engine::quorum::FaultModel;
use twostep_sim::byzantine::STRATEGIES;
use twostep_sim::byzantine::nodes::ByzantineNode;
use twostep_sim::runner::{run_byzantine, run_seed};
use twostep_sim::scenario::{FaultKind, Faults, Scenario, SimOptions};
use twostep_sim::testing::run_clean;
use twostep_sim::topology::Topology;

const SEEDS: u64 = 2;

#[test]
#[ignore = "slow"]
fn every_strategy_alone_is_tolerated_and_gets_to_act() {
    let options = SimOptions {
        topology: Some(Topology::Shared),
        ..SimOptions::default()
    };
    for entry in &STRATEGIES {
        let mut received = 0;
        for seed in 0..SEEDS {
            let mut scenario = Scenario::draw(&options, seed);
            scenario
                .faults
                .retain(|fault| matches!(fault.what, FaultKind::Cut { .. }));
            // These lie in a leader change, which the second strategy causes.
            let in_change = ["voucher-forger", "lying-reporter", "proof-hoarder"];
            let strategies = &[entry.name, "two-faced"];
            let count = 1 + usize::from(in_change.contains(&entry.name));
            scenario.byzantine_nodes = vec![ByzantineNode::new(0, &strategies[..count])];
            let report = run_byzantine(scenario, seed);
            let clean = report.is_clean();
            assert!(clean, "{} at seed {seed}: {report:?}", entry.name);
            received += report.lies[entry.name].received;
        }
        // Two seeds may have no leader change in which these have a part.
        let rare = matches!(entry.name, "voucher-forger" | "lying-reporter");
        assert!(received > 0 || rare, "{} never lied", entry.name);
    }
}

#[test]
#[ignore = "slow"]
fn mixed_liars_are_tolerated() {
    for (model, f, count) in [
        (FaultModel::Fab, 1, 60),
        (FaultModel::Fab, 2, 6),
        (FaultModel::Lean, 1, 60),
        (FaultModel::Crash, 1, 20),
    ] {
        let report = run_clean(&with_liars(model, f), 0..count);
        assert!(report.seeds_with_regency_change > 0);
    }
}

fn with_liars(model: FaultModel, f: usize) -> SimOptions {
    SimOptions {
        faults: Faults::All,
        ..SimOptions::of(model, f)
    }
}

/// One correct learner may be the only one that can help the others.
#[test]
#[ignore = "slow"]
fn mixed_liars_are_tolerated_by_fewer_learners() {
    for (model, f, count) in [
        (FaultModel::Fab, 1, 30),
        (FaultModel::Lean, 1, 40),
        (FaultModel::Lean, 2, 4),
    ] {
        let options = SimOptions {
            few_learners: true,
            ..with_liars(model, f)
        };
        run_clean(&options, 0..count);
    }
}

#[test]
fn the_same_seed_is_the_same_run_with_liars() {
    let options = SimOptions {
        faults: Faults::All,
        ..SimOptions::default()
    };
    assert_eq!(run_seed(&options, 11), run_seed(&options, 11));
}
