//! State transfer: a learner that is beyond all logs, or whose state is damaged, installs a
//! certified snapshot.

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::configuration::Limits;
use twostep_engine::machine::{Event, Input, Machine};
use twostep_engine::message::Message;
use twostep_engine::protocol::Setup;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet};
use twostep_sim::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use twostep_sim::disk::DiskFate;
use twostep_sim::runner::{SeedReport, run_byzantine};
use twostep_sim::scenario::{Fault, FaultKind, Scenario, SimOptions};
use twostep_sim::testing::{UNIT_NS, limits, machines, nodes, stepped_by};
use twostep_sim::topology::Topology;
use twostep_sim::world::{Observation, Observed, World};

const SEEDS: u64 = 4;
const LAGGARD: NodeId = NodeId(2);

/// Runs seeds with one fault.
fn run_all(
    model: FaultModel,
    fault: impl Fn(&Scenario) -> FaultKind,
    prepare: impl Fn(&mut Scenario),
) -> Vec<SeedReport> {
    let options = SimOptions {
        topology: Some(Topology::Shared),
        ..SimOptions::of(model, 1)
    };
    let run = |seed| {
        let mut scenario = Scenario::draw(&options, seed);
        prepare(&mut scenario);
        let what = fault(&scenario);
        scenario.faults = vec![Fault { at: 60, what }];
        run_byzantine(scenario, seed)
    };
    (0..SEEDS).map(run).collect()
}

/// Runs seeds with tiny logs and the most frequent snapshots. Returns how many snapshots were
/// installed.
fn installed(model: FaultModel, liar: bool, fault: impl Fn(&Scenario) -> FaultKind) -> u64 {
    installed_with(model, liar, fault, |limits| {
        limits.snapshot_every = limits.checkpoint_every;
    })
}

fn installed_with(
    model: FaultModel,
    liar: bool,
    fault: impl Fn(&Scenario) -> FaultKind,
    set: impl Fn(&mut Limits),
) -> u64 {
    let reports = run_all(model, fault, |scenario| {
        scenario.tuning.log_decrees_max = 1;
        set(&mut scenario.limits);
        if liar {
            scenario.byzantine_nodes = vec![ByzantineNode::new(1, &["snapshot-liar"])];
        }
    });
    assert!(reports.iter().all(SeedReport::is_clean), "{reports:?}");
    let installed = reports.iter().map(|report| report.snapshots_installed);
    installed.sum()
}

/// The laggard is cut off until it is beyond every log.
fn deaf(scenario: &Scenario) -> FaultKind {
    let others: NodeSet = (0..6).map(NodeId).filter(|node| *node != LAGGARD).collect();
    FaultKind::Cut {
        from: others,
        to: NodeSet::one(LAGGARD),
        lasting: scenario.tuning.t0 * 30,
    }
}

/// Runs seeds with tiny logs and no snapshot. Returns whether the laggard catches up, and how much
/// journals served.
fn caught_up(archives: bool) -> (bool, u64) {
    let reports = run_all(FaultModel::Fab, deaf, |scenario| {
        scenario.tuning.log_bytes_max = 1;
        scenario.limits.snapshot_every = scenario.limits.checkpoint_every << 20;
        scenario.limits.snapshot_every_bytes = u64::MAX;
        scenario.archives = archives;
    });
    let sound = reports.iter().all(|report| report.violation.is_none());
    assert!(sound, "{reports:?}");
    let all = reports.iter().all(|report| report.stall.is_none());
    (all, reports.iter().map(|report| report.archived).sum())
}

#[test]
fn a_learner_beyond_the_logs_learns_from_journals_above_the_newest_snapshot() {
    let (caught_up, archived) = caught_up(true);
    assert!(caught_up && archived > 0, "{archived}");
}

#[test]
#[ignore = "slow"]
fn without_journals_that_answer_it_waits_for_a_snapshot() {
    assert_eq!(caught_up(false), (false, 0));
}

#[test]
fn a_learner_beyond_the_logs_installs_a_snapshot_and_continues() {
    assert!(installed(FaultModel::Fab, false, deaf) > 0);
}

/// Runs seeds in which the laggard misses many snapshots. Returns how many it installs.
fn installed_after_a_long_cut(log_decrees: usize, is_external: bool) -> u64 {
    let reports = run_all(FaultModel::Fab, deaf, |scenario| {
        let tuning = &mut scenario.tuning;
        (tuning.log_decrees_max, tuning.log_bytes_max) = (log_decrees, 64 << 20);
        tuning.snapshots_may_differ = is_external;
        scenario.limits.snapshot_every = scenario.limits.checkpoint_every;
    });
    assert!(reports.iter().all(SeedReport::is_clean), "{reports:?}");
    let installed = reports.iter().map(|report| report.snapshots_installed);
    installed.sum()
}

/// On its way it signs snapshots that the others have left behind.
#[test]
#[ignore = "in .ci/run"]
fn a_learner_within_the_logs_installs_no_snapshot() {
    for is_external in [false, true] {
        assert_eq!(installed_after_a_long_cut(1 << 20, is_external), 0);
    }
}

#[test]
fn an_external_state_beyond_the_logs_installs_a_snapshot() {
    assert!(installed_after_a_long_cut(1, true) > 0);
}

/// Learners agree on them although their decrees are irregular, also after restarts and transfers.
#[test]
fn snapshots_that_are_due_by_bytes_serve_as_well() {
    let by_bytes = |limits: &mut Limits| {
        limits.snapshot_every = limits.checkpoint_every << 20;
        limits.snapshot_every_bytes = 4000;
    };
    let lost = |_: &Scenario| FaultKind::Crash {
        node: LAGGARD,
        fate: DiskFate::AllLost,
        rejoin_after: Some(Duration::from_millis(50)),
    };
    assert!(installed_with(FaultModel::Fab, false, deaf, by_bytes) > 0);
    assert!(installed_with(FaultModel::Crash, false, lost, by_bytes) > 0);
}

#[test]
fn a_learner_that_lies_about_snapshots_delays_nobody_for_long() {
    assert!(installed(FaultModel::Fab, true, deaf) > 0);
}

#[test]
#[ignore = "in .ci/run"]
fn a_node_without_its_disk_learns_from_a_snapshot() {
    let lost = |_: &Scenario| FaultKind::Crash {
        node: LAGGARD,
        fate: DiskFate::AllLost,
        rejoin_after: Some(Duration::from_millis(50)),
    };
    assert!(installed(FaultModel::Fab, false, lost) > 0);
    assert!(installed(FaultModel::Crash, false, lost) > 0);
}

#[test]
fn a_state_that_is_damaged_is_found_and_taken_from_others() {
    let damage = |_: &Scenario| FaultKind::Corrupt { node: LAGGARD };
    assert!(installed(FaultModel::Fab, false, damage) > 0);
}

/// The laggard is 120 ms from the others and misses many windows, so it reads ahead.
#[test]
fn a_distant_learner_closes_a_long_gap_beside_a_liar() {
    let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 120 * UNIT_NS);
    scenario.limits = limits(16, 8, 1 << 20);
    scenario.tuning.t0 = Duration::from_secs(2);
    let factory = ByzantineNodes::new(vec![ByzantineNode::new(1, &["slow-source"])], 1);
    let mut world = World::new(scenario, 1, &factory, false);
    let away = Duration::from_secs(200);
    assert_eq!(world.run(away, |world| world.committed > 10), Ok(true));
    world.cut(nodes([0, 1, 3]), NodeSet::one(LAGGARD), away);
    world.run(away, |_| false).expect("clean");
    let top = world.decrees();
    assert!(top.since(world.executed_by(LAGGARD)) > 300);
    let caught_up = |world: &World<'_>| world.executed_by(LAGGARD) >= top;
    assert_eq!(world.run(Duration::from_secs(5), caught_up), Ok(true));
    assert_eq!(world.snapshots_installed, 0);
}

const T0: Duration = Duration::from_millis(20);

/// The laggard's state is damaged after 60 calls, and its log in memory holds nothing. Chunks take `delay` to
/// reach it, so newer snapshots come meanwhile. Without `journals` the others have long logs. Returns whether it
/// catches up, while clients are `busy` or after they have stopped.
fn is_repaired(journals: bool, busy: bool, delay: Duration) -> bool {
    let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, UNIT_NS);
    scenario.limits = limits(16, 4, if delay.is_zero() { 32 } else { 4 });
    (scenario.tuning.t0, scenario.archives) = (T0 * 4, journals);
    let what = FaultKind::Corrupt { node: LAGGARD };
    scenario.faults = vec![Fault { at: 60, what }];
    let factory = machines(NodeSet::EMPTY, move |mut setup: Setup| {
        if journals || setup.me == LAGGARD {
            setup.tuning.log_bytes_max = 1;
        }
        let mut chunks = VecDeque::new();
        stepped_by(setup, move |replica, now, input, fx| {
            match input {
                Input::Message {
                    from,
                    message:
                        Message::Chunk {
                            decree,
                            place,
                            bytes,
                        },
                } => {
                    chunks.push_back((
                        now + delay,
                        from,
                        Message::Chunk {
                            decree,
                            place,
                            bytes,
                        },
                    ));
                }
                input => replica.step(now, input, fx),
            }
            while let Some((_, from, message)) = chunks.pop_front_if(|(at, ..)| *at <= now) {
                replica.step(now, Input::Message { from, message }, fx);
            }
        })
    });
    let mut world = World::new(scenario, 1, &factory, false);
    world.keep_observed();
    let diverged = |seen: &Observed| {
        matches!(
            seen.what,
            Observation::Event(LAGGARD, Event::Diverged { .. })
        )
    };
    while !world.take_observed().iter().any(diverged) {
        assert!(world.step() == Ok(true) && world.committed < 1000);
    }
    let certified = world.run(T0 * 100, |world| world.snapshot > Decree::NONE);
    assert_eq!(certified, Ok(true));
    world.set_clients_busy(busy);
    let top = world.decrees();
    let repaired = |world: &World<'_>| {
        world.snapshots_installed > 0
            && world.executed_by(LAGGARD) >= top.max(Decree(world.decrees().0 - 1))
    };
    let repaired = world.run(T0 * 100, repaired).expect("clean");
    world.compare_states().expect("equal states");
    repaired && world.snapshots_installed == 1
}

#[test]
fn a_damaged_state_is_repaired_from_a_snapshot_below_the_log() {
    for (journals, busy) in [(true, true), (true, false), (false, true), (false, false)] {
        assert!(
            is_repaired(journals, busy, Duration::ZERO),
            "journals: {journals}, busy: {busy}"
        );
    }
}

#[test]
fn a_repair_may_take_longer_than_several_snapshots() {
    assert!(is_repaired(true, true, T0 * 3));
}
