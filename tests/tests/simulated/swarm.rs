//! Small ranges of seeds, fixed and fresh. The long swarm is `twostep sim`, and single seeds are in
//! `pinned_seeds`.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use twostep_engine::quorum::FaultModel;
use twostep_sim::runner::{SimReport, run_seed};
use twostep_sim::scenario::{EpochChanges, Faults, SimOptions};
use twostep_sim::testing::run_clean;
use twostep_sim::topology::Topology;

fn swarm(model: FaultModel, f: usize, first: u64, count: u64) {
    run_clean(&SimOptions::of(model, f), first..first + count);
}

/// The first leader may be among the nodes that stop.
fn swarm_without_its_leader(model: FaultModel, first: u64, count: u64) -> SimReport {
    let options = SimOptions {
        topology: Some(Topology::Shared),
        leader_stops: true,
        ..SimOptions::of(model, 1)
    };
    run_clean(&options, first..first + count)
}

#[test]
#[ignore = "slow"]
fn ranges_of_seeds_are_clean() {
    swarm(FaultModel::Fab, 1, 0, 40);
    swarm(FaultModel::Fab, 2, 0, 6);
    swarm(FaultModel::Lean, 1, 0, 40);
    swarm(FaultModel::Lean, 2, 0, 6);
    swarm(FaultModel::Crash, 1, 0, 60);
    swarm(FaultModel::Crash, 2, 0, 10);
    swarm(FaultModel::Crash, 3, 0, 5);
    swarm_without_its_leader(FaultModel::Fab, 0, 25);
    swarm_without_its_leader(FaultModel::Lean, 0, 25);
    swarm_without_its_leader(FaultModel::Crash, 0, 40);
    for model in [FaultModel::Fab, FaultModel::Crash] {
        run_clean(&with_visits(model), 0..20);
    }
    for model in [FaultModel::Fab, FaultModel::Lean, FaultModel::Crash] {
        let options = SimOptions {
            epochs: EpochChanges::Renewals,
            ..SimOptions::of(model, 1)
        };
        run_clean(&options, 0..5);
    }
}

/// Clients come late, go and come back, while the learners keep hardly more sessions than they use.
fn with_visits(model: FaultModel) -> SimOptions {
    SimOptions {
        visits: true,
        ..SimOptions::of(model, 1)
    }
}

fn run_changes(model: FaultModel, seeds: Range<u64>) -> SimReport {
    let options = SimOptions {
        model: Some(model),
        faults: Faults::All,
        epochs: EpochChanges::All,
        ..SimOptions::default()
    };
    run_clean(&options, seeds)
}

/// A few seeds of draws that no other gating test runs.
#[test]
#[ignore = "in .ci/run"]
fn the_order_continues_under_another_leader_and_in_the_next_epoch() {
    let without_leader = swarm_without_its_leader(FaultModel::Fab, 0, 2);
    assert!(without_leader.seeds_with_regency_change > 0);
    for (model, f, few_learners) in [(FaultModel::Lean, 1, true), (FaultModel::Crash, 2, false)] {
        let options = SimOptions {
            few_learners,
            faults: Faults::All,
            epochs: EpochChanges::Renewals,
            ..SimOptions::of(model, f)
        };
        assert!(run_clean(&options, 0..1).changes.contains_key("births"));
    }
    for model in [FaultModel::Fab, FaultModel::Lean] {
        assert!(run_changes(model, 0..1).changes.contains_key("births"));
    }
}

/// Members, roles, f and the mode change, and admins withdraw and replace their changes.
#[test]
#[ignore = "slow"]
fn the_cluster_changes_while_nodes_fail_and_lie() {
    let run = |model, seeds| run_changes(model, seeds).changes;
    let mut changes = run(FaultModel::Crash, 0..20);
    changes.extend(run(FaultModel::Fab, 8..20));
    changes.extend(run(FaultModel::Lean, 0..4));
    for kind in [
        "crash to fab",
        "fab to crash",
        "f raised",
        "nodes joined",
        "nodes left",
        "liars in both",
        "replaced",
        "withdrawn",
    ] {
        assert!(changes.contains_key(kind), "{kind}: {changes:?}");
    }
}

#[test]
#[ignore = "slow"]
fn fresh_seeds_are_clean() {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the clock stands after 1970");
    let first = u64::from(since.subsec_nanos()) << 20 | since.as_secs() & 0xf_ffff;
    println!("fresh seeds from {first}");
    swarm(FaultModel::Fab, 1, first, 20);
    swarm(FaultModel::Crash, 1, first, 20);
}

#[test]
fn the_same_seed_is_the_same_run() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        let options = SimOptions::of(model, 1);
        assert_eq!(run_seed(&options, 11), run_seed(&options, 11));
        assert_ne!(run_seed(&options, 11).trace, run_seed(&options, 12).trace);
    }
}
