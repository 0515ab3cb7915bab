//! Named producers in mixed worlds.

use twostep_sim::runner::run_byzantine;
use twostep_sim::scenario::Mix;

#[test]
fn two_processes_fence_each_other_and_share_generations() {
    is_clean_and_reaches(
        69_000_097,
        &[
            "pipeline fenced",
            "pipeline met a gap",
            "named append repeated",
            "sequence reused",
            "generation shared by two processes",
            "late copy of an open",
        ],
    );
}

/// If a rollback kept the forecast of sequences, a learner would execute the batch after a gap.
#[test]
fn a_rollback_frees_the_sequences_of_a_producer() {
    is_clean_and_reaches(
        69_000_301,
        &[
            "batch of a producer skipped by a leader",
            "named append in a tentative value that lost",
            "pipeline met a gap",
        ],
    );
}

#[test]
#[ignore = "in .ci/run"]
fn a_restore_fences_all_holders_and_keeps_next() {
    is_clean_and_reaches(69_000_016, &["producer restored"]);
}

/// If a seed has drifted, the seeds after it stand in for it.
#[track_caller]
pub fn is_clean_and_reaches(first: u64, situations: &[&str]) {
    twostep_crypto::remember_signatures();
    let reaches = |seed| {
        let report = run_byzantine(Mix::default().scenario(seed), seed);
        assert!(report.is_clean(), "{report:?}");
        situations.iter().all(|one| report.reached.times(one) > 0)
    };
    assert!(
        (first..first + 200).any(reaches),
        "no seed reached {situations:?}"
    );
}
