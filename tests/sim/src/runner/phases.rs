//! Takes a world through the phases of a seed, and bounds the time of each.
//!
//! A seed has these phases. Only mixed seeds have the fourth and the last one.
//!
//! 1. **faults**: the drawn links, disks and faults, until enough is committed and certified and
//!    all faults are over;
//! 2. **progress**: the links and the disks heal. Once the last hung sync has ended and a correct
//!    proposer knows of work, every correct learner must learn a decree above all earlier ones
//!    within [`World::progress_bound`] and [`World::catch_up_bound`], else the seed stalls;
//! 3. **service**: on links with a rate, clients get answers about as fast as the links carry them;
//! 4. **years**: a few orders grow by thousands of decrees. An operator restarts, replaces and backs
//!    up nodes, and makes mistakes. Then messages arrive a day late;
//! 5. **rest**: clients make no more calls. Every call must end, every live learner must execute
//!    everything, and all states must be equal;
//! 6. **endings**: a lying leader must serve lone calls in time, and a distant follower must begin.
//!    A missing link must cost little, and a lying client must not depose correct leaders. Then all
//!    writers die, and the leader too. A fresh read and a new follower must get all that was acknowledged.
//!    At last, f+1 learners alone must serve the order.
//!
//! An ordinary day has its own course instead (`world/day/`).

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use twostep_engine::__private::record_marks;
use twostep_engine::types::{Decree, NodeId, NodeSet};

use super::progress_start::ProgressStart;
use crate::checkers::{Property, Violation};
use crate::scenario::{CHECKPOINTS_MIN, OPERATIONS_MIN};
use crate::world::{Goal, Unread, World};

/// Why a run ended early.
#[derive(Debug)]
pub(super) enum Failure {
    Violation(Violation),
    Stall(String),
    Output(io::Error),
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Failure {
        Failure::Violation(violation)
    }
}

/// The longest first phase, in units of T0: far above what 300 operations take with 30 % loss.
const FAULTS_T0_MAX: u32 = 20_000;

pub(super) const PANIC: &str = "panic: ";

/// The most events of a seed, and how many more each pair of nodes allows. Most seeds need less than a
/// hundredth of them.
const EVENTS_MAX: u64 = 10_000_000;
const EVENTS_PER_PAIR_MAX: u64 = 400_000;

/// The calls that clients make on narrow links after healing.
const SERVED: usize = 100;

/// The calls between two steps of the operator.
const CALLS_PER_STEP: u64 = 20;

/// The time until progress after healing, in 1000 of its bound.
pub(super) type Recovery = u64;

pub(super) type OnStep<'a> = &'a mut dyn FnMut(&mut World<'_>) -> io::Result<()>;

/// The marks of the gate, and their names as situations.
const GATE_MARKS: [(&str, &str); 3] = [
    ("gate.headroom_used_up", "headroom used up"),
    ("gate.ordered_after_lookup", "bundle ordered after a lookup"),
    ("gate.retry_not_timed", "wasteful retry not timed"),
];

/// No message shows what the gate does, so a world with small allowances counts its marks.
pub(super) fn run_guarded(
    world: &mut World<'_>,
    seed: u64,
    on_step: OnStep<'_>,
) -> Result<Recovery, Failure> {
    if world.resources.allowances.is_none() {
        return run_caught(world, seed, on_step);
    }
    let (result, marks) = record_marks(|| run_caught(world, seed, on_step));
    for (mark, situation) in GATE_MARKS {
        world.reached.note_times(situation, marks.times(mark));
    }
    result
}

/// A failed assertion of the engine is a violation of its seed, and the other seeds go on.
fn run_caught(world: &mut World<'_>, seed: u64, on_step: OnStep<'_>) -> Result<Recovery, Failure> {
    catch_unwind(AssertUnwindSafe(|| run_phases(world, seed, on_step))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Failure::Violation(Violation {
            property: Property::Conduct,
            at: world.now,
            what: format!("{PANIC}{}", text.unwrap_or_default()),
        }))
    })
}

fn run_phases(world: &mut World<'_>, seed: u64, on_step: OnStep<'_>) -> Result<Recovery, Failure> {
    if let Some(day) = world.day.clone() {
        world.run_day(day, seed)?;
        world.compare_states()?;
        world.judge_guarantees()?;
        return Ok(0);
    }
    let checkpoints = CHECKPOINTS_MIN * world.scenario.limits.checkpoint_every;
    let enough = |world: &World<'_>| {
        world.committed >= OPERATIONS_MIN && world.certified.0 >= checkpoints && !world.has_faults()
    };
    let limit = world.scenario.tuning.t0 * FAULTS_T0_MAX;
    let goal = Goal {
        committed: OPERATIONS_MIN,
        decree: Decree(checkpoints),
    };
    run_until(world, (limit, goal), on_step, enough, |world| {
        format!(
            "{} operations committed, checkpoint {} certified, {} delivered; behind epoch {}: {:?}",
            world.committed,
            world.certified,
            world.decrees(),
            world.configuration().epoch(),
            world.behind()
        )
    })?;

    let settled = world.heal();
    let before = world.decrees();
    let catch_up = world.catch_up_bound();
    let bound = world.progress_bound() + catch_up;
    let all_moved = |world: &World<'_>| {
        let mut learners = world.correct_learners().iter();
        learners.all(|node| world.delivered_by(node) > before)
    };
    // If no request waits, no client retries, and only learners that are behind still have to move.
    let retries = world.scenario.clients.retry_max * 2;
    let patience = retries + settled.since(world.now) + catch_up;
    let start = ProgressStart {
        settled,
        retried_by: world.now + (patience - retries / 4),
        before,
    };
    let starts = |world: &World<'_>| start.is_reached(world) || all_moved(world);
    let goal = Goal {
        decree: before.next(),
        ..goal
    };
    run_until(world, (patience, goal), on_step, starts, |_| {
        "no retried request reached a correct proposer after healing".to_owned()
    })?;
    let since = world.now;
    let describe = |world: &World<'_>| {
        let learners = world.correct_learners();
        let stuck = behind(learners, |node| world.delivered_by(node), before.next());
        format!("no decree above {before} after healing at {stuck}")
    };
    let moved = run_until(world, (bound, goal), on_step, all_moved, describe);
    match (moved, world.allowance_of_liar()) {
        (Err(Failure::Stall(_)), Some(more)) => {
            run_until(world, (more, goal), on_step, all_moved, describe)?;
        }
        (moved, _) => moved?,
    }
    // A run that needed the liar's allowance reports the whole bound.
    let took = world.now.since(since).min(bound).as_nanos();
    let recovery = u64::try_from(took * 1000 / bound.as_nanos()).expect("at most 1000");

    if let Some(bound) = world.service_bound(SERVED) {
        let enough = world.committed + SERVED as u64;
        let served = |world: &World<'_>| world.committed >= enough;
        let goal = Goal {
            committed: enough,
            ..goal
        };
        run_until(world, (bound, goal), on_step, served, |world| {
            let missing = enough - world.committed;
            format!("{missing} of {SERVED} calls on narrow links have no answer")
        })?;
    }

    run_long_order(world, seed, on_step)?;
    let mut sector_seed = Some(seed);
    while let Some(calls) = next_step(world, &mut sector_seed)? {
        let committed = world.committed + calls;
        let goal = Goal {
            committed,
            decree: world.decrees().plus(world.scenario.limits.window),
        };
        let serves = |world: &World<'_>| world.committed >= committed && !world.has_faults();
        run_until(world, (limit, goal), on_step, serves, |world| {
            let (missing, behind) = (committed.saturating_sub(world.committed), world.behind());
            format!(
                "{missing} calls after a step of the operator have no answer; behind: {behind:?}"
            )
        })?;
    }
    run_clock_jumps(world, seed, on_step)?;

    world.set_clients_busy(false);
    let bound = world.rest_bound();
    let at_rest = |world: &World<'_>| {
        let mut learners = world.live_learners().iter();
        let ended = world.unresolved() == 0 && world.answered <= world.decrees();
        ended && learners.all(|node| world.executed_by(node) == world.decrees())
    };
    // The last calls and the NOOPs after them fit into a few windows. A node that abstains for ever gets
    // a fill after each pause, until these have doubled to 64 intervals (protocol.md section 5.5).
    let limits = &world.scenario.limits;
    let fills = 7 * u64::from(world.may_abstain_for_ever());
    let noops = 4 * limits.window + fills * (3 * limits.window + limits.checkpoint_every);
    let goal = Goal {
        decree: world.decrees().plus(noops),
        ..goal
    };
    let replayed = bound + world.replay_bound();
    run_until(world, (replayed, goal), on_step, at_rest, |world| {
        let (calls, decrees) = (world.unresolved(), world.decrees());
        let behind = behind(
            world.live_learners(),
            |node| world.executed_by(node),
            decrees,
        );
        format!("{calls} calls have not ended; of {decrees} decrees executed: {behind}")
    })?;
    let certified = |world: &World<'_>| world.snapshot.max(world.unwritten) >= world.images.newest;
    run_until(world, (bound, goal), on_step, certified, |world| {
        format!("the snapshot of {} is not certified", world.images.newest)
    })?;
    world.compare_states()?;
    world.survey_learners()?;
    world.judge_guarantees()?;
    world.judge_calls()?;
    world.judge_store()?;
    if world.has_operator() {
        run_endings(world, seed)?;
        world.judge_guarantees()?;
    }
    Ok(recovery)
}

/// Begins the next step of the years. Returns for how many calls it lasts. The last step takes
/// `sector_seed`.
fn next_step(
    world: &mut World<'_>,
    sector_seed: &mut Option<u64>,
) -> Result<Option<u64>, Violation> {
    if world.operate()? || world.endanger_retention()? {
        return Ok(Some(CALLS_PER_STEP));
    }
    if let Some(calls) = world.delay_messages() {
        return Ok(Some(calls));
    }
    match sector_seed.take() {
        Some(seed) => Ok(world.destroy_sector(seed)?.then_some(CALLS_PER_STEP)),
        None => Ok(None),
    }
}

/// Each lone call makes a decree, at the least cost. A learner that has missed them must catch up.
fn run_long_order(world: &mut World<'_>, seed: u64, on_step: OnStep<'_>) -> Result<(), Failure> {
    let Some(order) = world.begin_long_order(seed) else {
        return Ok(());
    };
    let limit = world.scenario.tuning.t0 * FAULTS_T0_MAX;
    let goal = Goal {
        committed: 0,
        decree: order.end,
    };
    while world.decrees() < order.end {
        world.ask(0, 1);
        let served =
            |world: &World<'_>| world.has_served_client_0() || world.decrees() >= order.end;
        run_until(world, (limit, goal), on_step, served, |world| {
            format!("a lone call after decree {} has no answer", world.decrees())
        })?;
    }
    world.end_long_order(&order)?;
    let has_caught_up = |world: &World<'_>| {
        order
            .absent
            .is_none_or(|node| world.executed_by(node) >= order.end)
    };
    run_until(world, (limit, goal), on_step, has_caught_up, |world| {
        let behind = behind(
            world.live_learners(),
            |node| world.executed_by(node),
            order.end,
        );
        format!("of {} decrees executed: {behind}", order.end)
    })
}

fn run_clock_jumps(world: &mut World<'_>, seed: u64, on_step: OnStep<'_>) -> Result<(), Failure> {
    let Some(jumps) = world.jump_clocks(seed)? else {
        return Ok(());
    };
    let limit = world.scenario.tuning.t0 * FAULTS_T0_MAX;
    let mut serve = |world: &mut World<'_>, may_wait: bool| {
        let goal = Goal {
            committed: world.committed + world.unresolved() as u64 + CALLS_PER_STEP,
            decree: world.decrees().plus(world.scenario.limits.window),
        };
        let is_over = |world: &World<'_>| {
            world.committed >= goal.committed || may_wait && world.stated_wait(&jumps).is_some()
        };
        run_until(world, (limit, goal), on_step, is_over, |_| {
            "calls have no answer after clocks jumped ahead and came back".to_owned()
        })
    };
    serve(world, true)?;
    if let Some(wait) = world.stated_wait(&jumps) {
        world.skip_wait(wait);
        serve(world, false)?;
    }
    world.end_absence();
    serve(world, false)
}

fn run_endings(world: &mut World<'_>, seed: u64) -> Result<(), Failure> {
    world.judge_copies()?;
    world.judge_catching_up(seed).map_err(Failure::Stall)?;
    if !world.distant_follower_begins()? {
        return Err(Failure::Stall("a distant follower never begins".to_owned()));
    }
    if let Some(what) = world.find_slow_call()? {
        return Err(Failure::Stall(what));
    }
    if let Some(what) = world.find_costly_link(seed)? {
        return Err(Failure::Stall(what));
    }
    if let Some(what) = world.find_unsteady_leaders()? {
        return Err(Failure::Stall(what));
    }
    let read = world
        .outlive_writers(seed)
        .and_then(|()| world.read_without_quorum(seed));
    read.map_err(|unread| match unread {
        Unread::Violation(violation) => Failure::Violation(violation),
        Unread::Stall(what) => Failure::Stall(what),
    })
}

/// Lists the nodes that have not reached a decree, each with its own.
fn behind(nodes: NodeSet, reached: impl Fn(NodeId) -> Decree, decree: Decree) -> String {
    let behind = nodes.iter().filter(|node| reached(*node) < decree);
    let behind: Vec<String> = behind
        .map(|node| format!("n{} at {}", node.0, reached(node)))
        .collect();
    behind.join(", ")
}

/// Runs until `done`. The run has stalled if that takes longer than `limit`, if it comes no nearer to
/// its goal for too long, or if it needs too many events.
fn run_until(
    world: &mut World<'_>,
    (limit, goal): (Duration, Goal),
    on_step: OnStep<'_>,
    done: impl Fn(&World<'_>) -> bool,
    describe: impl Fn(&World<'_>) -> String,
) -> Result<(), Failure> {
    let (until, t0) = (world.now + limit, world.scenario.tuning.t0);
    let (mut milestones, mut moved_at) = (world.milestones(goal), world.now);
    let nodes = (world.layout.roles(&world.scenario).len() + world.scenario.spares) as u64;
    let events_max = EVENTS_MAX + EVENTS_PER_PAIR_MAX * nodes * (nodes - 1) / 2;
    let mut look_at = world.now + t0;
    while !done(world) {
        let stall =
            |world: &World<'_>, why: String| Failure::Stall(format!("{why}: {}", describe(world)));
        if world.next_at().is_none_or(|at| at > until) {
            return Err(stall(world, format!("after {limit:?}")));
        }
        if world.events() > events_max {
            return Err(stall(world, format!("after {events_max} events")));
        }
        if world.now >= look_at {
            look_at = world.now + t0;
            let still = world.now.since(moved_at);
            let before = std::mem::replace(&mut milestones, world.milestones(goal));
            if milestones != before {
                moved_at = world.now;
            } else if world.is_too_long(still) {
                let times = still.div_duration_f64(t0);
                return Err(stall(world, format!("no progress for {times:.0} T0")));
            }
        }
        world.step()?;
        on_step(world).map_err(Failure::Output)?;
    }
    Ok(())
}
