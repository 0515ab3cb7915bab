//! Runs one seed, or a range of seeds on all cores, and reports the results.

mod many_seeds;
mod phases;
mod progress_start;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;

use serde::Serialize;

pub use self::many_seeds::run_seeds;
use self::phases::{Failure, PANIC, Recovery, run_guarded};
use crate::byzantine::nodes::ByzantineNodes;
use crate::factory::NodeFactory;
use crate::lies::Lies;
use crate::reached::{Frequency, Reached};
use crate::scenario::layout::{Layout, ScenarioInLayout};
use crate::scenario::{ClientMix, Scenario, SimOptions};
use crate::world::World;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SeedReport {
    pub seed: u64,
    pub mode: String,
    pub f: usize,
    pub events: u64,
    pub decrees: u64,
    /// Operations that clients know to be committed.
    pub operations: u64,
    pub checkpoints: u64,
    /// Virtual time. Milliseconds.
    pub virtual_ms: u64,
    /// The time until progress after healing, in 1000 of its bound.
    pub recovery_per_mille: u64,
    /// Regencies above 0 that correct nodes entered.
    pub regency_changes: u64,
    pub snapshots_installed: u64,
    /// Questions of learners that journals answered.
    pub archived: u64,
    /// Reads that were answered without an order, and those that had to be ordered.
    pub reads: [u64; 2],
    /// Changes of the cluster, by kind.
    pub changes: BTreeMap<String, u64>,
    pub lies: BTreeMap<&'static str, Lies>,
    pub reached: Reached,
    /// The property that was violated, and how.
    pub violation: Option<String>,
    /// What did not happen in time.
    pub stall: Option<String>,
    /// The hash of all events, in hexadecimal.
    pub trace: String,
}

/// The results of a range of seeds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SimReport {
    pub seeds: u64,
    pub events: u64,
    /// Seeds that violated a property.
    pub violations: u64,
    /// Seeds in which something did not happen in time.
    pub stalls: u64,
    pub decrees: Spread,
    pub operations: Spread,
    pub checkpoints: Spread,
    /// Regencies above 0 that correct nodes entered, in all seeds.
    pub regency_changes: u64,
    pub seeds_with_regency_change: u64,
    /// The longest time until progress after healing, in 1000 of its bound.
    pub recovery_per_mille_max: u64,
    /// Reads that were answered without an order, and those that had to be ordered, in all seeds.
    pub reads: [u64; 2],
    /// Changes of the cluster in all seeds, by kind.
    pub changes: BTreeMap<String, u64>,
    pub strategies: BTreeMap<&'static str, Played>,
    pub reached: BTreeMap<&'static str, Frequency>,
    /// The first [`FAILURES_MAX`] seeds that violated or stalled.
    pub failures: Vec<SeedReport>,
}

/// How often a strategy was played in a range of seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Played {
    pub seeds: u64,
    /// Seeds in which a correct party received a lie of this strategy.
    pub seeds_received: u64,
    pub lies_sent: u64,
    pub lies_received: u64,
}

/// A report lists this many failing seeds.
pub const FAILURES_MAX: usize = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Spread {
    pub min: u64,
    /// The lower one if there are two.
    pub median: u64,
}

impl Spread {
    fn of(mut numbers: Vec<u64>) -> Spread {
        numbers.sort_unstable();
        let at = |place: usize| numbers.get(place).copied().unwrap_or(0);
        Spread {
            min: at(0),
            median: at(numbers.len().saturating_sub(1) / 2),
        }
    }
}

impl SeedReport {
    pub fn is_clean(&self) -> bool {
        self.violation.is_none() && self.stall.is_none()
    }

    /// Whether an assertion failed, and no checker.
    pub fn panicked(&self) -> bool {
        self.violation
            .as_ref()
            .is_some_and(|what| what.contains(PANIC))
    }
}

pub fn run_seed(options: &SimOptions, seed: u64) -> SeedReport {
    run_byzantine(Scenario::draw(options, seed), seed)
}

/// Runs a scenario with its Byzantine nodes.
pub fn run_byzantine(scenario: Scenario, seed: u64) -> SeedReport {
    ScenarioInLayout::by_topology(scenario).run(seed)
}

pub fn run_scenario(scenario: Scenario, seed: u64, nodes: &dyn NodeFactory) -> SeedReport {
    run_world(World::new(scenario, seed, nodes, false), seed)
}

fn run_world(mut world: World<'_>, seed: u64) -> SeedReport {
    let result = run_guarded(&mut world, seed, &mut |_| Ok(()));
    report(&world, seed, result)
}

/// Runs one seed and writes each event as a line.
pub fn trace(options: &SimOptions, seed: u64, out: &mut dyn Write) -> io::Result<SeedReport> {
    trace_byzantine(Scenario::draw(options, seed), seed, out)
}

/// The same for a scenario with its Byzantine nodes.
pub fn trace_byzantine(
    scenario: Scenario,
    seed: u64,
    out: &mut dyn Write,
) -> io::Result<SeedReport> {
    ScenarioInLayout::by_topology(scenario).trace(seed, out)
}

impl ScenarioInLayout {
    /// Runs the scenario with its Byzantine nodes.
    pub fn run(self, seed: u64) -> SeedReport {
        let nodes = ByzantineNodes::new(self.scenario.byzantine_nodes.clone(), seed);
        run_world(self.drawn_world(seed, &nodes, false), seed)
    }

    /// Runs it, and writes each event as a line.
    pub fn trace(self, seed: u64, out: &mut dyn Write) -> io::Result<SeedReport> {
        let nodes = ByzantineNodes::new(self.scenario.byzantine_nodes.clone(), seed);
        trace_world(self.drawn_world(seed, &nodes, true), seed, out)
    }

    /// A world without an operator, for tests that stage a run.
    pub fn world(self, seed: u64, nodes: &dyn NodeFactory) -> World<'_> {
        World::with_operator(self, seed, nodes, (false, false))
    }

    fn drawn_world(self, seed: u64, nodes: &dyn NodeFactory, keep_lines: bool) -> World<'_> {
        let is_mixed = self.scenario.clients.mix != ClientMix::default();
        World::with_operator(self, seed, nodes, (keep_lines, is_mixed))
    }
}

/// Runs one scenario and writes each event as a line.
pub fn trace_scenario(
    scenario: Scenario,
    seed: u64,
    nodes: &dyn NodeFactory,
    out: &mut dyn Write,
) -> io::Result<SeedReport> {
    trace_world(World::new(scenario, seed, nodes, true), seed, out)
}

fn trace_world(mut world: World<'_>, seed: u64, out: &mut dyn Write) -> io::Result<SeedReport> {
    writeln!(out, "seed {seed}: {:#?}", world.scenario)?;
    if world.layout == Layout::SeparateLearners {
        writeln!(out, "separate learners, in place of the topology")?;
    }
    writeln!(out, "{:?}", world.resources)?;
    if let Some(day) = &world.day {
        writeln!(out, "{day:#?}")?;
    }
    let mut write_lines = |world: &mut World<'_>| {
        let mut lines = world.take_lines().into_iter();
        lines.try_for_each(|line| writeln!(out, "{line}"))
    };
    let result = match run_guarded(&mut world, seed, &mut write_lines) {
        Err(Failure::Output(error)) => return Err(error),
        result => result,
    };
    write_lines(&mut world)?;
    let report = report(&world, seed, result);
    match (&report.violation, &report.stall) {
        (Some(what), _) => writeln!(out, "VIOLATION {what}")?,
        (None, Some(what)) => writeln!(out, "STALL {what}")?,
        (None, None) => writeln!(
            out,
            "clean: {} operations in {} decrees",
            report.operations, report.decrees
        )?,
    }
    writeln!(out, "trace {}", report.trace)?;
    Ok(report)
}

/// Runs seeds on all cores. `each` gets the reports in the order of the seeds and returns whether
/// to continue.
pub fn run_range(
    options: &SimOptions,
    seeds: Range<u64>,
    each: impl FnMut(&SeedReport) -> bool,
) -> SimReport {
    run_seeds(seeds, |seed| run_seed(options, seed), each)
}

fn report(world: &World<'_>, seed: u64, result: Result<Recovery, Failure>) -> SeedReport {
    let recovery_per_mille = *result.as_ref().unwrap_or(&0);
    let (violation, stall) = match result {
        Ok(_) => (None, None),
        Err(Failure::Violation(violation)) => (Some(violation.to_string()), None),
        Err(Failure::Stall(what)) => (None, Some(what)),
        Err(Failure::Output(error)) => (None, Some(error.to_string())),
    };
    SeedReport {
        seed,
        mode: world.scenario.model.to_string(),
        f: world.scenario.f,
        events: world.events(),
        decrees: world.decrees().0,
        operations: world.committed,
        checkpoints: world.certified.0 / world.scenario.limits.checkpoint_every,
        virtual_ms: world.now.0 / 1_000_000,
        recovery_per_mille,
        regency_changes: world.regency_changes(),
        snapshots_installed: world.snapshots_installed,
        archived: world.archived,
        reads: world.reads(),
        changes: world.change_counts(),
        lies: world.lies(),
        reached: world.situations(),
        violation,
        stall,
        trace: world.trace_hash(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spread_is_the_minimum_and_the_median() {
        assert_eq!(Spread::of(vec![5, 1, 9]), Spread { min: 1, median: 5 });
        assert_eq!(Spread::of(vec![4, 1, 2, 3]), Spread { min: 1, median: 2 });
        assert_eq!(Spread::of(vec![]), Spread::default());
    }
}
