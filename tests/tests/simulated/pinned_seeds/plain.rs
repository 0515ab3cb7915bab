//! Seeds of the plain draw, each with its own options.

use twostep_engine::__private::record_marks;
use twostep_engine::quorum::FaultModel;
use twostep_sim::runner::{SeedReport, run_seed};
use twostep_sim::scenario::{EpochChanges, Faults, SimOptions};

#[track_caller]
fn is_clean_and_marks(options: &SimOptions, seed: u64, mark: &str) {
    let (report, marks) = record_marks(|| run(options, seed));
    assert!(report.is_clean(), "{report:?}");
    assert!(
        marks.times(mark) > 0,
        "seed {seed} misses `{mark}`: {marks:?}"
    );
}

fn run(options: &SimOptions, seed: u64) -> SeedReport {
    twostep_crypto::remember_signatures();
    run_seed(options, seed)
}

fn with_liars(model: FaultModel) -> SimOptions {
    SimOptions {
        model: Some(model),
        faults: Faults::All,
        ..SimOptions::default()
    }
}

fn changing_cluster() -> SimOptions {
    SimOptions {
        epochs: EpochChanges::All,
        ..with_liars(FaultModel::Crash)
    }
}

/// A liar fills the window, and a fifth of all messages is lost. If leaders repeat the bound
/// proposals blindly, no acceptor has them all before its leader is replaced.
#[test]
#[ignore = "in .ci/run"]
fn acceptors_ask_for_the_bound_proposals_that_they_lack() {
    is_clean_and_marks(
        &with_liars(FaultModel::Lean),
        208_254_122,
        "acceptor asks for a bound proposal",
    );
}

/// One correct learner and a liar may be all that acknowledged it.
#[test]
fn a_new_leader_proposes_again_what_few_learners_acknowledged() {
    let options = SimOptions {
        few_learners: true,
        faults: Faults::All,
        ..SimOptions::of(FaultModel::Fab, 1)
    };
    is_clean_and_marks(
        &options,
        7_340_077,
        "acknowledged decree proposed again for few learners",
    );
}

/// The witnesses of its votes may have left the epoch, and never answer.
#[test]
fn a_restarted_node_records_decrees_while_it_waits_for_witnesses() {
    let options = SimOptions {
        epochs: EpochChanges::Renewals,
        ..SimOptions::of(FaultModel::Fab, 1)
    };
    is_clean_and_marks(&options, 24_000_011, "decree recorded while promises wait");
}

/// Otherwise it starts again with each newer one, for ever.
#[test]
fn a_learner_is_offered_the_snapshot_that_it_already_fetches() {
    is_clean_and_marks(
        &SimOptions::of(FaultModel::Crash, 1),
        2281,
        "older snapshot offered again",
    );
}

/// The node comes back without its disk, and knows no address of the cluster.
#[test]
#[ignore = "in .ci/run"]
fn the_operator_helps_a_node_whose_first_peers_have_all_left() {
    let report = run(&changing_cluster(), 9_100_207);
    let helped = report.reached.times("operator named a member");
    assert!(report.is_clean() && helped > 0, "{report:?}");
}
