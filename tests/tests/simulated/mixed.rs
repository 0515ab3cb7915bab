//! The mixed draw of `twostep sim --faults all`, the lies of rare paths, and the bounds of a seed.

use twostep_engine::machine::{Effects, Input, Machine};
use twostep_engine::protocol::Setup;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, Time};
use twostep_sim::disk::DiskFate;
use twostep_sim::factory::{Honest, NodeFactory};
use twostep_sim::runner::{SeedReport, run_byzantine, run_scenario, run_seed};
use twostep_sim::scenario::{
    ClientMix, EpochChanges, Fault, FaultKind, Faults, Mix, Scenario, SimOptions,
};
use twostep_sim::testing::UNIT_NS;
use twostep_sim::topology::Topology;

/// Runs clean seeds until one has reached what is wanted.
fn reach(
    seeds: impl IntoIterator<Item = u64>,
    run: impl Fn(u64) -> SeedReport,
    wanted: impl Fn(&SeedReport) -> bool,
) {
    twostep_crypto::remember_signatures();
    let reaches = |seed| {
        let report = run(seed);
        assert!(report.is_clean(), "{report:?}");
        wanted(&report)
    };
    assert!(seeds.into_iter().any(reaches), "no seed reached it");
}

/// A correct party receives a lie of this strategy, in a run that has this situation.
fn is_tolerated(strategy: &'static str, model: FaultModel, f: usize, situation: &str) {
    is_tolerated_from(0, strategy, model, f, situation);
}

/// Begins the search at the seed `first`.
fn is_tolerated_from(
    first: u64,
    strategy: &'static str,
    model: FaultModel,
    f: usize,
    situation: &str,
) {
    let fixed = SimOptions {
        strategy: Some(strategy),
        ..SimOptions::of(model, f)
    };
    let mix = Mix {
        fixed,
        ..Mix::default()
    };
    reach(
        (first..100).chain(0..first),
        |seed| run_byzantine(mix.scenario(seed), seed),
        |report| report.lies[strategy].received > 0 && report.reached.times(situation) > 0,
    );
}

#[test]
#[ignore = "in .ci/run"]
fn lies_in_shards_are_tolerated() {
    for (model, first) in [(FaultModel::Lean, 92), (FaultModel::Fab, 0)] {
        is_tolerated_from(first, "shard-liar", model, 1, "shard of a correct leader");
        is_tolerated("shard-forger", model, 1, "shard passed on");
    }
}

#[test]
#[ignore = "slow"]
fn lies_in_shards_are_tolerated_at_length() {
    is_tolerated(
        "shard-liar",
        FaultModel::Lean,
        1,
        "shard of a correct leader",
    );
}

#[test]
#[ignore = "slow"]
fn lies_in_endorsements_and_verdicts_are_tolerated() {
    is_tolerated("false-endorser", FaultModel::Lean, 1, "plan endorsed");
    is_tolerated(
        "verdict-forger",
        FaultModel::Lean,
        1,
        "dispute of a correct leader",
    );
}

#[test]
fn lies_in_births_are_tolerated() {
    is_tolerated("birth-forger", FaultModel::Lean, 1, "epoch began");
}

#[test]
#[ignore = "in .ci/run"]
fn lies_in_promises_are_tolerated() {
    is_tolerated("promise-liar", FaultModel::Lean, 2, "false promises");
}

#[test]
fn clusters_of_version_1_switch_under_faults() {
    let mix = Mix::default();
    let seeds = (0..1000).filter(|seed| mix.scenario(*seed).version == 1);
    let run = |seed| run_byzantine(mix.scenario(seed), seed);
    reach(seeds, run, |report| {
        report.reached.times("version switched") > 0
    });
}

#[test]
#[ignore = "in .ci/run"]
fn clusters_of_versions_2_and_3_switch_under_faults() {
    let mix = Mix::default();
    for (version, switch) in [
        (2, "switch past a version"),
        (3, "switch to the next version"),
    ] {
        let may_switch = |seed: &u64| {
            let scenario = mix.scenario(*seed);
            scenario.version == version
                && scenario.f == 1
                && scenario.faults.iter().any(|fault| fault.what.ends_epoch())
        };
        reach(
            (0..1000).filter(may_switch),
            |seed| run_byzantine(mix.scenario(seed), seed),
            |report| report.reached.times(switch) > 0,
        );
    }
}

/// If tentative answers named only their own decree, clients would accept false replies here.
#[test]
#[ignore = "in .ci/run"]
fn no_client_accepts_replies_that_rest_on_a_value_that_lost() {
    twostep_crypto::remember_signatures();
    let splits = |(_, scenario): &(u64, Scenario)| {
        let mut liars = scenario.byzantine_nodes.iter();
        scenario.f == 1
            && scenario.version >= 3
            && liars.any(|liar| liar.strategies == ["chain-splitter"])
    };
    let worlds = (0..5000).map(|seed| (seed, Mix::default().scenario(seed)));
    let mut false_chains = 0;
    for (seed, scenario) in worlds.filter(splits).take(4) {
        let report = run_byzantine(scenario, seed);
        assert!(report.is_clean(), "{report:?}");
        false_chains += report.reached.times("tentative chain on a value that lost");
    }
    assert!(false_chains > 0);
}

#[test]
#[ignore = "slow"]
fn an_order_of_thousands_of_decrees_is_judged() {
    is_clean_and_reaches(89, "order of thousands of decrees");
}

/// The runner gives an operator only to worlds with a mix of clients.
#[test]
fn each_mixed_world_has_a_mix_of_clients() {
    assert!((0..200).all(|seed| Mix::default().scenario(seed).clients.mix != ClientMix::default()));
}

/// The admin gives up a change while the Open of its new node is on its way. The learners refuse
/// that Open, also if their table is full.
#[test]
fn a_dismissed_node_displaces_no_session() {
    let options = SimOptions {
        model: Some(FaultModel::Crash),
        faults: Faults::All,
        epochs: EpochChanges::All,
        archives: true,
        visits: true,
        ..SimOptions::default()
    };
    // The first one reaches it. A change of the protocol may move the situation to another one.
    let seeds = (115..600).chain(0..115);
    reach(
        seeds,
        |seed| run_seed(&options, seed),
        |report| report.reached.times("barred Open at a full table") > 0,
    );
}

fn calm() -> Scenario {
    Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS)
}

#[test]
fn a_stall_is_reported_within_some_hundred_t0() {
    let mut scenario = calm();
    let stop = |node| Fault {
        at: 10,
        what: FaultKind::Crash {
            node: NodeId(node),
            fate: DiskFate::Kept,
            rejoin_after: None,
        },
    };
    scenario.faults = vec![stop(4), stop(5)];
    let t0_ms = scenario.tuning.t0.as_millis();
    let report = run_scenario(scenario, 1, &Honest);
    assert!(
        report
            .stall
            .is_some_and(|what| what.starts_with("no progress"))
    );
    assert!(u128::from(report.virtual_ms) < 500 * t0_ms);
}

/// A node that wants a tick in each nanosecond, or fails an assertion.
#[derive(Clone, Copy)]
struct Broken {
    panics: bool,
    now: Time,
}

impl Machine for Broken {
    fn step(&mut self, now: Time, _: Input<'_>, _: &mut dyn Effects) {
        assert!(!self.panics, "a regency fell");
        self.now = now;
    }

    fn deadline(&self) -> Option<Time> {
        Some(Time(self.now.0 + 1))
    }
}

impl NodeFactory for Broken {
    fn machine(&self, _: Setup) -> Box<dyn Machine> {
        Box::new(*self)
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_has_a_bound_on_its_events() {
    let nodes = Broken {
        panics: false,
        now: Time(0),
    };
    let stall = run_scenario(calm(), 1, &nodes).stall.unwrap();
    assert!(stall.starts_with("after 16000000 events"), "{stall}");
}

#[test]
fn a_panic_is_a_violation_of_its_seed() {
    let nodes = Broken {
        panics: true,
        now: Time(0),
    };
    let violation = run_scenario(calm(), 1, &nodes).violation.unwrap();
    assert!(violation.ends_with("panic: a regency fell"), "{violation}");
}

/// A lying leader served one correct learner, and a lying learner called the requests settled too.
#[test]
#[ignore = "in .ci/run"]
fn a_request_that_one_correct_learner_executed_keeps_waiting() {
    let seed = 810_002_872;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    assert!(
        report.is_clean() && report.lies["favouring-leader"].received > 0,
        "{report:?}"
    );
}

/// A learner acknowledged the end and lost it in a crash. The others left, and only one had the state.
#[test]
fn a_learner_acknowledges_the_end_of_an_epoch_only_from_its_disk() {
    let mix = Mix::default();
    let changes_few_learners = |seed: &u64| {
        let scenario = mix.scenario(*seed);
        scenario.few_learners && scenario.f == 1 && scenario.spares > 0
    };
    // The admin of the first seed withdraws both changes. Timing decides whether that comes too late.
    reach(
        (820_000_925..820_001_200).filter(changes_few_learners),
        |seed| run_byzantine(mix.scenario(seed), seed),
        |report| report.reached.times("epoch began") > 0,
    );
}

#[test]
fn a_read_may_name_a_decree_that_only_tentative_replies_have_proved() {
    let seed = 830_001_456;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    assert!(
        report.is_clean() && report.reached.times("tentative execution") > 0,
        "{report:?}"
    );
}

/// Mode `crash`: one node is down for good, so another one that lost its disk cannot rejoin.
#[test]
#[ignore = "slow"]
fn fills_for_a_node_that_cannot_rejoin_come_to_rest() {
    let seed = 830_002_741;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    let was_filled = report.decrees > 4 * report.operations;
    assert!(report.is_clean() && was_filled, "{report:?}");
}

/// A liar abstains for ever. The links lose so many messages that no leader finishes a fill.
#[test]
#[ignore = "slow"]
fn fills_pause_although_leaders_change() {
    let seed = 62_001_440;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    let was_filled = report.decrees > 4 * report.operations;
    assert!(report.is_clean() && was_filled, "{report:?}");
}

/// After healing, two lying leaders follow each other, and one correct learner has the only call.
#[test]
#[ignore = "slow"]
fn a_call_that_one_learner_alone_has_starts_the_bound_on_progress() {
    let seed = 940_001_142;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    assert!(report.is_clean(), "{report:?}");
}

/// Proposers rightly forgot these retries. After healing, the cluster had no work for a while.
#[test]
fn retries_of_a_lapsed_session_start_no_bound_on_progress() {
    let options = SimOptions {
        epochs: EpochChanges::All,
        archives: true,
        visits: true,
        ..SimOptions::of(FaultModel::Crash, 1)
    };
    reach(
        300_631_010..300_631_200,
        |seed| run_seed(&options, seed),
        |report| report.reached.times("retry settled without an order") > 0,
    );
}

/// The third of three learners was still catching up when the others left the epoch without it.
#[test]
fn an_epoch_waits_for_a_needed_learner_that_catches_up() {
    let seed = 950_000_223;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    assert!(
        report.is_clean() && report.reached.times("epoch began") > 0,
        "{report:?}"
    );
}

/// The client asked only the leader, which had a lease but no state.
#[test]
fn a_fresh_read_needs_no_leader_that_learns() {
    let seed = 44_000_369;
    let scenario = Mix::default().scenario(seed);
    assert!(scenario.clients.read_lease && scenario.topology == Topology::Separate);
    let report = run_byzantine(scenario, seed);
    assert!(
        report.is_clean() && report.reached.times("decree at the last follower") > 0,
        "{report:?}"
    );
}

/// After a power cut four learners fetched bodies again. Their repetitions filled the queues of all
/// archives, they gave their states up, and the epoch ended without them.
#[test]
#[ignore = "slow"]
fn learners_that_fetch_at_once_get_their_states_before_the_epoch_ends() {
    let seed = 51_001_999;
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    assert!(
        report.is_clean() && report.reached.times("epoch began") >= 3,
        "{report:?}"
    );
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

/// A node with a wrong clock counts among the f.
#[test]
fn only_liars_begin_with_a_wrong_clock() {
    for seed in 53_001_000..53_002_000 {
        let scenario = Mix::default().scenario(seed);
        let right = 0..scenario.limits.clock_error_max_us.cast_signed() * 1000;
        for (place, offset) in scenario.clocks.iter().enumerate() {
            let mut liars = scenario.byzantine_nodes.iter();
            let lies = liars.any(|one| usize::from(one.node.0) == place);
            assert!(lies || right.contains(offset), "seed {seed}, node {place}");
        }
    }
}

/// The order had mended its side of a shared file, and the status called the journal sound, too.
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
fn new_learners_of_version_1_lose_power_before_they_have_saved_any_order() {
    is_clean_and_reaches(742_339_511, "order of version 1 not kept");
}

#[test]
fn the_admin_repeats_the_newer_of_two_unanswered_changes() {
    is_clean_and_reaches(270_102_448, "client revoked");
}

#[test]
fn the_copy_of_a_diverged_learner_is_judged_while_it_executes_again() {
    is_clean_and_reaches(270_102_506, "snapshot installed");
}

#[track_caller]
fn is_clean_and_reaches(seed: u64, situation: &'static str) {
    let report = run_byzantine(Mix::default().scenario(seed), seed);
    let times = report.reached.times(situation);
    assert!(report.is_clean() && times > 0, "{report:?}");
}

/// Without the horizon of keys, such a copy appends a second time.
#[test]
#[ignore = "in .ci/run"]
fn a_late_copy_meets_a_small_table_of_keys() {
    let mix = Mix::default();
    let appends = |seed: &u64| {
        let scenario = mix.scenario(*seed);
        scenario.version >= 4 && scenario.f == 1 && scenario.clients.mix.store_per_mille > 0
    };
    let situations = [
        "small table of keys",
        "messages a day late",
        "late copy of an append",
    ];
    reach(
        (0..1000).filter(appends),
        |seed| run_byzantine(mix.scenario(seed), seed),
        |report| situations.iter().all(|one| report.reached.times(one) > 0),
    );
}
