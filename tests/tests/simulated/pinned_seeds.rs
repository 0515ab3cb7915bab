//! Seeds of the mixed draw that have found a fault. Each must still reach its situation.

use twostep_sim::runner::run_byzantine;
use twostep_sim::scenario::Mix;

#[track_caller]
fn is_clean_and_reaches(seed: u64, situation: &'static str) {
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    let times = report.reached.times(situation);
    assert!(report.is_clean() && times > 0, "{report:?}");
}

#[test]
#[ignore = "slow"]
fn an_order_of_thousands_of_decrees_is_judged() {
    is_clean_and_reaches(89, "order of thousands of decrees");
}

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
#[ignore = "slow"]
fn a_follower_takes_agreed_decrees_while_a_silent_learner_might_have_more() {
    is_clean_and_reaches(781_000_141, "follower timed beside a faulty learner");
}

#[test]
#[ignore = "slow"]
fn a_late_learner_pulls_often_enough_before_its_epoch_ends() {
    is_clean_and_reaches(781_000_321, "epoch began");
}

#[test]
#[ignore = "slow"]
fn an_epoch_waits_for_a_learner_that_has_just_restarted() {
    is_clean_and_reaches(786_002_127, "epoch began");
}

#[test]
#[ignore = "slow"]
fn quick_digests_of_one_slow_source_do_not_shrink_the_flight() {
    for seed in [782_000_200, 783_000_422] {
        is_clean_and_reaches(seed, "follower timed beside a faulty learner");
    }
}

#[test]
#[ignore = "slow"]
fn an_admin_repeats_its_request_after_its_session_has_lapsed() {
    is_clean_and_reaches(783_000_044, "epoch began");
}

#[test]
fn a_refused_program_leaves_no_results_in_the_order() {
    is_clean_and_reaches(784_001_259, "wrong program refused");
}

#[test]
fn a_silent_learner_takes_no_room_in_a_small_window() {
    for seed in [784_001_887, 784_002_111] {
        is_clean_and_reaches(seed, "follower timed beside a faulty learner");
    }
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
fn births_for_dead_nodes_fill_no_narrow_link() {
    is_clean_and_reaches(754_648_550, "epoch began");
}

#[test]
#[ignore = "slow"]
fn the_time_is_set_back_beside_a_lying_reporter() {
    is_clean_and_reaches(761_001_702, "agreed time set back");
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

/// A leader restarted with the first list of clients, epochs after the revocation.
#[test]
#[ignore = "slow"]
fn a_call_of_a_revoked_client_stops_no_later_epoch() {
    is_clean_and_reaches(62_008_419, "client revoked");
}

/// In mode `crash` one learner had the decree only on its disk, and the other one lagged.
#[test]
#[ignore = "slow"]
fn a_refused_question_leaves_no_mirror_with_a_laggard() {
    is_clean_and_reaches(62_003_407, "decree for a held question");
}

#[test]
fn a_mirror_that_starts_behind_the_retention_fetches_a_snapshot() {
    is_clean_and_reaches(16, "mirror fetched a snapshot");
}

/// The watched keys had run out behind more than one decree removes.
#[test]
#[ignore = "slow"]
fn a_watch_learns_of_keys_that_wait_for_their_removal() {
    is_clean_and_reaches(614_414_022, "watch compared at the end");
}

#[test]
#[ignore = "slow"]
fn a_node_without_its_disk_rejoins_after_its_first_peers_have_died_or_left() {
    is_clean_and_reaches(742_338_915, "operator named a member");
}

#[test]
#[ignore = "slow"]
fn the_order_of_version_1_need_not_be_on_disk() {
    is_clean_and_reaches(270_120_236, "order of version 1 not kept");
}

#[test]
fn the_admin_repeats_the_newer_of_two_unanswered_changes() {
    is_clean_and_reaches(270_102_448, "client revoked");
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

#[test]
#[ignore = "slow"]
fn the_slow_calls_of_a_lying_client_are_not_blamed_on_a_missing_link() {
    is_clean_and_reaches(270_310_134, "call timed without a link");
}

/// One of three learners dies, and another one has skipped a decree with a snapshot.
#[test]
#[ignore = "slow"]
fn one_copy_of_a_decree_of_version_1_is_not_owed_to_a_follower() {
    is_clean_and_reaches(270_313_016, "writers and leader died");
}

/// Only a client hears of a regency before the node that has claimed it loses its disk.
#[test]
#[ignore = "slow"]
fn a_client_gives_up_a_regency_that_no_node_remembers() {
    is_clean_and_reaches(270_314_519, "call timed without a link");
}
