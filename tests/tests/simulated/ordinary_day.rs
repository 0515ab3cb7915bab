//! Ordinary days: nobody lies, so the cluster must be fair to all its users (guarantee 8).

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_sim::__private::{Day, DayEvent, ScenarioInLayout, draw_day, draw_mixed};
use twostep_sim::runner::SeedReport;
use twostep_sim::scenario::{Mix, SimOptions};

/// Bytes per second.
const MBIT: u64 = 125_000;

/// Runs the first day that fits, with only these events. It must be clean and reach the situations.
#[track_caller]
fn is_fair(fits: impl Fn(&Day) -> bool, events: &[DayEvent], situations: &[&str]) -> SeedReport {
    let fits = |drawn: &ScenarioInLayout| drawn.day.as_ref().is_some_and(&fits);
    is_fair_if(fits, events, situations)
}

#[track_caller]
fn is_fair_if(
    fits: impl Fn(&ScenarioInLayout) -> bool,
    events: &[DayEvent],
    situations: &[&str],
) -> SeedReport {
    twostep_crypto::remember_signatures();
    let mut days = (0..1000).map(|seed| (seed, draw_day(seed)));
    let found = days.find(|(_, drawn)| fits(drawn));
    let (seed, mut drawn) = found.expect("some day fits");
    drawn.day.as_mut().expect("it is a day").events = events.to_vec();
    let report = drawn.run(seed);
    assert!(report.is_clean(), "{report:?}");
    for situation in situations {
        let times = report.reached.times(situation);
        assert!(times > 0, "no `{situation}` in {report:?}");
    }
    report
}

fn is_crowded(day: &Day) -> bool {
    day.read_only_consumers > 200
}

fn is_loopback(day: &Day) -> bool {
    day.link_rate > 1000 * MBIT && !is_crowded(day)
}

#[test]
fn consumers_that_commit_each_second_depose_no_leader() {
    let report = is_fair(is_crowded, &[], &["deletion by an agreed age"]);
    assert!(report.reached.times("cursor committed") > 9000);
}

#[test]
fn light_neighbours_cost_a_burst_little() {
    let events = [DayEvent::Burst];
    is_fair(is_loopback, &events, &["burst timed beside neighbours"]);
}

#[test]
fn a_returning_node_catches_up_in_time_and_gets_each_body_about_once() {
    for rate in [5, 20, 50] {
        let fits = |day: &Day| day.link_rate == rate * MBIT && !is_crowded(day);
        let events = [DayEvent::Outage(Duration::from_secs(8))];
        is_fair(fits, &events, &["lag timed"]);
    }
}

#[test]
fn a_rolling_restart_and_a_backup_fail_no_call() {
    let events = [DayEvent::RollingRestart, DayEvent::Backup];
    let situations = ["restart changed the leader", "backup restored"];
    is_fair(is_loopback, &events, &situations);
}

#[test]
fn a_replacement_a_repeated_import_and_a_slow_consumer_fail_no_call() {
    let events = [
        DayEvent::Replacement,
        DayEvent::RepeatedImport,
        DayEvent::SlowConsumer,
    ];
    let situations = ["epoch began", "deletion up to a consumer"];
    is_fair(is_loopback, &events, &situations);
}

#[test]
fn a_repeated_import_beyond_its_limit_stops_no_other_call() {
    let fits = |drawn: &ScenarioInLayout| {
        let repeats =
            |day: &Day| is_loopback(day) && day.events.contains(&DayEvent::RepeatedImport);
        drawn.resources.allowances.is_some() && drawn.day.as_ref().is_some_and(repeats)
    };
    let situations = ["bundle ordered after a lookup", "wasteful retry not timed"];
    is_fair_if(fits, &[DayEvent::RepeatedImport], &situations);
}

#[test]
fn full_quotas_stop_only_the_appends_of_their_clients() {
    let fits = |drawn: &ScenarioInLayout| {
        let has_quota = |day: &Day| day.quota_bytes.is_some() && !is_crowded(day);
        drawn.resources.allowances.is_some() && drawn.day.as_ref().is_some_and(has_quota)
    };
    let situations = [
        "append ended at the quota",
        "client learned of its full quota",
        "quota freed by the retention",
    ];
    is_fair_if(fits, &[DayEvent::LoweredQuota], &situations);
}

#[test]
fn calls_continue_after_disks_were_short_and_exhausted() {
    let events = [false, true].map(|exhausts| DayEvent::FullDisks { exhausts });
    let situations = ["all disks short", "all disks exhausted"];
    is_fair(is_loopback, &events, &situations);
}

#[test]
fn the_same_seed_gives_the_same_day() {
    let run = || is_fair(is_loopback, &[], &["signature took time"]);
    assert_eq!(run(), run());
}

#[test]
fn mixed_seeds_are_days_unless_a_flag_demands_another_cluster() {
    let days = |model| {
        let fixed = SimOptions {
            model,
            ..SimOptions::default()
        };
        let mix = Mix {
            fixed,
            ..Mix::default()
        };
        let is_day = |seed: &u64| draw_mixed(&mix, *seed).day.is_some();
        (0..500).filter(is_day).count()
    };
    assert!((25..=60).contains(&days(None)));
    assert_eq!(days(Some(FaultModel::Lean)), days(None));
    assert_eq!(days(Some(FaultModel::Fab)), 0);
}
