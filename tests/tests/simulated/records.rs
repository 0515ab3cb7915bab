//! Records, offsets and compression in mixed worlds.

use std::collections::BTreeSet;

use twostep_sim::__private::draw_mixed;
use twostep_sim::scenario::Mix;

#[test]
fn compressed_batches_keep_their_offsets_keys_and_headers() {
    are_reached_from(
        100,
        &[
            "compressed batch of a producer",
            "record at a follower",
            "malformed batch refused",
            "mark returned",
            "offset looked up",
            "digest withheld from an old reader",
        ],
    );
}

#[test]
#[ignore = "in .ci/run"]
fn offsets_outlast_a_switch_and_two_restores() {
    are_reached_from(
        100,
        &["offsets after a switch", "offsets after a second restore"],
    );
}

/// Runs the seeds with records until they have together reached all these situations.
#[track_caller]
fn are_reached_from(first: u64, situations: &[&str]) {
    twostep_crypto::remember_signatures();
    let mut missing = BTreeSet::from_iter(situations);
    for seed in first..first + 200 {
        let drawn = draw_mixed(&Mix::default(), seed);
        if drawn.resources.records.is_none() {
            continue;
        }
        let report = drawn.run(seed);
        assert!(report.is_clean(), "{report:?}");
        missing.retain(|one| report.reached.times(one) == 0);
        if missing.is_empty() {
            return println!("seed {seed} reaches the last one");
        }
    }
    panic!("no seed reached {missing:?}");
}
