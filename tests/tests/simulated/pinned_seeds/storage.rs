//! Seeds that found a fault in stored data.

use super::is_clean_and_reaches;

/// The scrub split a torn part while the keeper began another one in its place, and so hid that one.
#[test]
#[ignore = "slow"]
fn the_scrub_hides_no_part_that_the_keeper_writes() {
    is_clean_and_reaches(55_001_054, "rot in a snapshot");
}

/// A node spread a rotten certificate, which has no signatures, and another one thought it had diverged.
#[test]
#[ignore = "slow"]
fn a_rotten_certificate_of_mode_crash_is_not_believed() {
    is_clean_and_reaches(55_001_845, "start with rot");
}

/// A wrong program had executed only an ended epoch, whose results nobody compared, and was recorded.
#[test]
fn a_start_by_mistake_in_a_new_epoch_binds_nobody() {
    is_clean_and_reaches(55_007_021, "epoch began");
}

/// The floor of a new learner made the others miss decrees that retention had removed.
#[test]
#[ignore = "slow"]
fn a_learner_without_decrees_lowers_no_floor() {
    is_clean_and_reaches(55_007_404, "order removed by retention");
}

/// A node repaired the order in a file that its journal shares. Its status then hid the damage in the journal.
#[test]
#[ignore = "slow"]
fn damage_in_a_shared_file_counts_until_the_journal_is_scrubbed() {
    is_clean_and_reaches(59_000_348, "scrub found damage");
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_has_had_damage_gives_a_backup_that_restores() {
    is_clean_and_reaches(59_005_336, "backup restored");
}

#[test]
#[ignore = "slow"]
fn damage_in_a_segment_is_sought_in_the_order_that_shares_it() {
    is_clean_and_reaches(61_000_001, "rot in a journal");
}

#[test]
fn a_corrected_node_refills_below_decrees_that_no_learner_has() {
    is_clean_and_reaches(754_646_443, "wrong options corrected after a deletion");
}

#[test]
fn a_power_cut_gives_no_ended_journal_a_truncated_segment_back() {
    is_clean_and_reaches(754_646_992, "rot in a snapshot");
}

#[test]
fn a_refused_program_leaves_no_results_in_the_order() {
    is_clean_and_reaches(784_001_259, "wrong program refused");
}

#[test]
fn a_database_that_reports_its_rot_has_not_diverged() {
    is_clean_and_reaches(784_001_926, "rot in a database");
}

#[test]
fn a_liar_that_speaks_first_is_not_the_only_source_of_a_repair() {
    is_clean_and_reaches(784_002_605, "drip to a repair");
}

#[test]
fn an_estimate_of_waste_does_not_shorten_order_bytes() {
    is_clean_and_reaches(761_001_398, "deletion by node options");
}

#[test]
#[ignore = "slow"]
fn an_external_state_replays_a_long_order() {
    is_clean_and_reaches(754_648_354, "order of thousands of decrees");
}

#[test]
#[ignore = "slow"]
fn survivors_serve_their_last_decree_from_the_journal() {
    is_clean_and_reaches(761_004_384, "order read from f+1 learners");
}

#[test]
#[ignore = "slow"]
fn the_order_of_version_1_need_not_be_on_disk() {
    is_clean_and_reaches(270_120_236, "order of version 1 not kept");
}

#[test]
fn the_copy_of_a_diverged_learner_is_judged_while_it_executes_again() {
    is_clean_and_reaches(270_102_506, "snapshot installed");
}

/// A power cut leaves a part of an old epoch's journal, and then the only snapshot rots.
#[test]
#[ignore = "slow"]
fn a_half_removed_journal_of_an_old_epoch_prevents_no_start() {
    is_clean_and_reaches(270_310_259, "start with rot");
}
