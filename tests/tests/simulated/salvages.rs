//! Disasters in mixed worlds.

use crate::producers::is_clean_and_reaches;

#[test]
fn votes_restore_an_answer_and_a_producer_continues() {
    is_clean_and_reaches(
        70_000_011,
        &[
            "answer salvaged from votes",
            "producer continued after a salvage",
        ],
    );
}
