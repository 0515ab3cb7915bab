//! Single seeds that once found a fault, and must stay clean. Those that are tied to their fix are in
//! `marked_seeds`. The slow tests add small ranges, fixed and fresh; the long swarm is `twostep sim`.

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
fn swarm_without_its_leader(model: FaultModel, first: u64, count: u64) {
    let options = SimOptions {
        topology: Some(Topology::Shared),
        leader_stops: true,
        ..SimOptions::of(model, 1)
    };
    run_clean(&options, first..first + count);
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

#[test]
#[ignore = "in .ci/run"]
fn fixed_seeds_are_clean_in_mode_fab() {
    // A learner knew a value from votes alone and asked for its body where that was pruned.
    swarm(FaultModel::Fab, 1, 236, 1);
    // All nodes stopped when one had stored a decree and none had delivered it.
    swarm(FaultModel::Fab, 1, 450, 1);
    // A node lost its disk, its journal kept nothing, and it never came to rest.
    swarm(FaultModel::Fab, 1, 561, 1);
    // The log had dropped decrees that a repaired learner had to execute again.
    swarm(FaultModel::Fab, 1, 3215, 1);
}

#[test]
fn fixed_seeds_are_clean_in_mode_lean() {
    // A node took a plan up that bound less than it had voted for, and thought its journal was old.
    swarm(FaultModel::Lean, 1, 228, 1);
}

#[test]
#[ignore = "in .ci/run"]
fn fixed_seeds_are_clean_in_mode_crash() {
    for seed in [
        // All nodes stopped before one had executed a snapshot's decree. After the restart they
        // executed it first.
        189,
        // A node lost its disk, its journal kept nothing, and it never came to rest.
        599,
        // The only holder of a snapshot did not know that it was certified, and dropped it.
        478_289_406_278_655,
        // A learner that came back without its disk was expected to be as far as the others at
        // once.
        4134,
        20_910,
        // All clocks were set back while a proposal was on its way, with what the leader's had shown before.
        15_939_159,
    ] {
        swarm(FaultModel::Crash, 1, seed, 1);
    }
}

#[test]
fn the_order_goes_on_under_another_leader() {
    // A repaired node started again and sent once more what its records hold of its damaged state.
    swarm_without_its_leader(FaultModel::Fab, 12_591, 1);
}

fn with_visits(model: FaultModel) -> SimOptions {
    SimOptions {
        visits: true,
        ..SimOptions::of(model, 1)
    }
}

/// Clients come late, go and come back, while the learners keep hardly more sessions than they use.
#[test]
fn clients_may_come_and_go() {
    for model in [FaultModel::Fab, FaultModel::Crash] {
        let options = with_visits(model);
        // Clients repeated an Open, or a call, of a session that the learners had dropped.
        run_clean(&options, 7_000_035..7_000_036);
        run_clean(&options, 7_000_075..7_000_076);
    }
}

/// Epochs end while links and disks fail, nodes restart, and leaders change.
#[test]
#[ignore = "in .ci/run"]
fn the_order_goes_on_in_the_next_epoch() {
    let options = |model, f| SimOptions {
        epochs: EpochChanges::Renewals,
        ..SimOptions::of(model, f)
    };
    let liars = |model, f| SimOptions {
        faults: Faults::All,
        ..options(model, f)
    };
    // A node executed the last decrees when it had just given up, and its journal lacked them.
    let few_learners = SimOptions {
        few_learners: true,
        ..liars(FaultModel::Lean, 1)
    };
    run_clean(&few_learners, 24_000_140..24_000_141);
    // A node that had just learned the end did not wait for its own execution.
    run_clean(&few_learners, 54_000_053..54_000_054);
    // The last two learners with a state could not certify it.
    run_clean(&liars(FaultModel::Crash, 2), 14_440_057..14_440_058);
    // A node came back after the others had left two epochs, and waited for them in each.
    run_clean(&options(FaultModel::Crash, 1), 14_437_051..14_437_052);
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
#[ignore = "in .ci/run"]
fn seeds_in_which_changes_found_a_fault_are_clean() {
    let run = run_changes;
    // A state became corrupt after the cluster had changed to mode `crash`, which does not bear
    // that.
    run(FaultModel::Fab, 10_476..10_477);
    // The reads of a simulated client filled all places, and it took that for impossible.
    run(FaultModel::Crash, 9_102_303..9_102_304);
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
