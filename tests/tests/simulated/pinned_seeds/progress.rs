//! Seeds that found a stall of a client, a follower or an epoch.

use super::is_clean_and_reaches;

#[test]
#[ignore = "slow"]
fn an_order_of_thousands_of_decrees_is_judged() {
    is_clean_and_reaches(89, "order of thousands of decrees");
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
fn a_silent_learner_takes_no_room_in_a_small_window() {
    for seed in [784_001_887, 784_002_111] {
        is_clean_and_reaches(seed, "follower timed beside a faulty learner");
    }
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
fn the_admin_repeats_the_newer_of_two_unanswered_changes() {
    is_clean_and_reaches(270_102_448, "client revoked");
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
