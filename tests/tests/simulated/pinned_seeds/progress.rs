//! Seeds in which the product or the simulator stalled, or a judge reported a false stall.

use twostep_engine::__private::record_marks;
use twostep_sim::__private::draw_without_members;
use twostep_sim::scenario::Mix;

use super::{is_clean_and_marks, is_clean_and_reaches};

/// It guards no fix. Fewer than 2 of 100 seeds draw such an order.
#[test]
#[ignore = "in .ci/run"]
fn an_order_of_thousands_of_decrees_is_judged() {
    is_clean_and_reaches(89, "order of thousands of decrees");
}

#[test]
#[ignore = "in .ci/run"]
fn the_time_is_set_back_beside_a_lying_reporter() {
    is_clean_and_marks(761_001_702, "operator waits before it sets the time back");
}

#[test]
#[ignore = "in .ci/run"]
fn a_mirror_that_starts_behind_the_retention_fetches_a_snapshot() {
    is_clean_and_marks(16, "late mirror fetched a snapshot");
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_without_its_disk_rejoins_after_its_first_peers_have_died_or_left() {
    is_clean_and_marks(742_338_915, "operator helps past a dead and replaced peer");
}

/// One of three learners dies, and another one has skipped a decree with a snapshot.
#[test]
#[ignore = "in .ci/run"]
fn one_copy_of_a_decree_of_version_1_is_not_owed_to_a_follower() {
    // Many runs of this scenario reach the gap, so the test does not depend on one of them.
    let reaches_gap = |seed| {
        let drawn = draw_without_members(&Mix::default(), 270_313_016);
        let (report, marks) = record_marks(|| drawn.run(seed));
        assert!(report.is_clean(), "{report:?}");
        marks.times("unprovable decree not owed to the last follower") > 0
    };
    assert!((0..64).any(reaches_gap));
}

/// The client asked only the leader, which had a lease but no state.
#[test]
fn a_fresh_read_needs_no_leader_that_learns() {
    is_clean_and_marks(44_000_369, "fresh read avoids a leader that does not learn");
}
