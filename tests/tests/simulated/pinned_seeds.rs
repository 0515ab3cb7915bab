//! Seeds that have found a fault. Each must still reach the branch that mends it. All but those of
//! `plain` are of the mixed draw.

mod plain;
mod progress;
mod storage;

use twostep_engine::__private::record_marks;
use twostep_sim::runner::run_byzantine;
use twostep_sim::scenario::Mix;

#[track_caller]
fn is_clean_and_reaches(seed: u64, situation: &'static str) {
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    let times = report.reached.times(situation);
    assert!(report.is_clean() && times > 0, "{report:?}");
}

/// Fails if the seed has drifted, so that the fix with this mark changes nothing in its run.
#[track_caller]
fn is_clean_and_marks(seed: u64, mark: &str) {
    let (report, marks) = record_marks(|| run_byzantine(Mix::default().scenario(seed), seed));
    assert!(report.is_clean(), "{report:?}");
    assert!(
        marks.times(mark) > 0,
        "seed {seed} misses `{mark}`: {marks:?}"
    );
}
