//! Seeds that have found a fault. Each must still reach the branch that mends it. All but those of
//! `plain` are of the mixed draw.

mod plain;
mod progress;

use twostep_engine::__private::record_marks;
use twostep_sim::__private::draw_without_members;
use twostep_sim::runner::SeedReport;
use twostep_sim::scenario::Mix;

/// These seeds found their faults with the real allowances and without quotas or members.
fn run(seed: u64) -> SeedReport {
    let mut drawn = draw_without_members(&Mix::default(), seed);
    drawn.resources.allowances = None;
    drawn.resources.has_quotas = false;
    drawn.run(seed)
}

#[track_caller]
fn is_clean_and_reaches(seed: u64, situation: &'static str) {
    let report = run(seed);
    let times = report.reached.times(situation);
    assert!(report.is_clean() && times > 0, "{report:?}");
}

/// Fails if the seed has drifted, so that the fix with this mark changes nothing in its run.
#[track_caller]
fn is_clean_and_marks(seed: u64, mark: &str) {
    let (report, marks) = record_marks(|| run(seed));
    assert!(report.is_clean(), "{report:?}");
    assert!(
        marks.times(mark) > 0,
        "seed {seed} misses `{mark}`: {marks:?}"
    );
}
