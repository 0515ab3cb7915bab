//! `twostep sim`: clusters in one thread and in virtual time, with faults drawn from a seed.

mod worlds;

use std::io::{self, BufWriter, IsTerminal, Write};
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use serde_json::json;
use twostep_engine::quorum::FaultModel;
use twostep_sim::lesson::LESSONS;
use twostep_sim::mutants::{self, Mutant};
use twostep_sim::runner::{SeedReport, SimReport, run_seeds};
use twostep_sim::scenario::Faults;

use self::worlds::{WorldFlags, Worlds};
use crate::exit_code;
use crate::numbers::grouped;

/// How often a terminal shows progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct SimArgs {
    /// Show step by step how this algorithm decides one decree despite a crash. See
    /// engine/docs/consensus.md
    #[arg(long, value_name = "NAME", exclusive = true, value_parser = Vec::from_iter(LESSONS.iter().map(|(name, _)| *name)))]
    algorithm: Option<String>,
    /// The range of seeds to run, including A and excluding B
    #[arg(long, value_name = "A..B", value_parser = seeds, default_value = "0..100", conflicts_with = "seed")]
    seeds: Range<u64>,
    /// Run only this seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// With --seed: print every event. Use it to debug a violation
    #[arg(long, requires = "seed")]
    trace: bool,
    #[command(flatten)]
    worlds: WorldFlags,
    /// Make the nodes follow a deliberately wrong rule, such as `s1-literal`, to test the checkers.
    /// The command succeeds once a seed violates safety
    #[arg(long, value_name = "NAME", value_parser = rules, default_value = "standard",
        conflicts_with_all = ["mode", "f", "topology", "learners", "leader_stops", "faults", "strategy", "archives", "visits", "epochs", "tentative", "unmixed"])]
    rules: RulesFlag,
    /// Print the report as JSON on the last line
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug)]
enum RulesFlag {
    Standard,
    Wrong(&'static Mutant),
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("expected A..B such as 0..1000, found \"{text}\"");
    let (start, end) = text.split_once("..").ok_or_else(wrong)?;
    let range = start.parse().map_err(|_| wrong())?..end.parse().map_err(|_| wrong())?;
    if range.is_empty() {
        Err(format!("\"{text}\" holds no seed"))
    } else {
        Ok(range)
    }
}

fn rules(text: &str) -> Result<RulesFlag, String> {
    if text == "standard" {
        return Ok(RulesFlag::Standard);
    }
    let names = || {
        Vec::from_iter(twostep_sim::__private::all_mutants().map(|mutant| mutant.name)).join(", ")
    };
    mutants::by_name(text)
        .map(RulesFlag::Wrong)
        .ok_or_else(|| format!("expected standard or one of {}", names()))
}

/// Runs the seeds; ends with status 0 without violations and stalls. With wrong rules it ends with
/// status 0 if one was found.
pub fn run(args: &SimArgs) -> Result<ExitCode> {
    if let Some((_, script)) = LESSONS
        .iter()
        .find(|(name, _)| args.algorithm.as_deref() == Some(name))
    {
        print_line!("{}", script().finish());
        return Ok(ExitCode::SUCCESS);
    }
    if let RulesFlag::Wrong(mutant) = args.rules {
        return hunt(args, mutant);
    }
    let worlds = args.worlds.worlds()?;
    match args.seed {
        Some(seed) => one(args, &worlds, seed),
        None => many(args, &worlds),
    }
}

/// Prints a trace. None if the reader went away, as `| head` does.
fn print_trace(
    trace: impl FnOnce(&mut dyn Write) -> io::Result<SeedReport>,
) -> Result<Option<SeedReport>> {
    let mut out = BufWriter::new(io::stdout().lock());
    let report = trace(&mut out).and_then(|report| out.flush().map(|()| report));
    match report {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(None),
        report => Ok(Some(report?)),
    }
}

fn one(args: &SimArgs, worlds: &Worlds, seed: u64) -> Result<ExitCode> {
    twostep_crypto::remember_signatures();
    let report = if args.trace {
        print_trace(|out| worlds.scenario(seed).trace(seed, out))?
    } else {
        Some(worlds.scenario(seed).run(seed))
    };
    let Some(report) = report else {
        return Ok(ExitCode::SUCCESS);
    };
    if args.json {
        print_line!("{}", serde_json::to_string(&report)?);
    } else {
        print_line!("{}", seed_line(args, worlds, &report));
    }
    Ok(exit_code(report.is_clean()))
}

/// Looks for a seed in which a wrong rule violates safety.
fn hunt(args: &SimArgs, mutant: &Mutant) -> Result<ExitCode> {
    if let (Some(seed), true) = (args.seed, args.trace) {
        let report = print_trace(|out| mutant.trace(seed, out))?;
        return Ok(exit_code(
            report.is_none_or(|report| report.violation.is_some()),
        ));
    }
    let seeds = args
        .seed
        .map_or_else(|| args.seeds.clone(), |seed| seed..seed + 1);
    let mut tried = 0_u64;
    let found = mutant.hunt(seeds, || tried += 1);
    let (name, what) = (
        mutant.name,
        found.as_ref().and_then(|report| report.violation.as_ref()),
    );
    if args.json {
        let seed = found.as_ref().map(|report| report.seed);
        print_line!(
            "{}",
            json!({ "rules": name, "seeds": tried, "found": seed, "what": what })
        );
    } else if let (Some(report), Some(what)) = (&found, what) {
        let seed = report.seed;
        print_line!("found: seed {seed}: {what}");
        print_line!("  see it: twostep sim --rules {name} --seed {seed} --trace");
    } else {
        print_line!(
            "{name} was not found in {} seeds; try more with --seeds",
            grouped(tried)
        );
    }
    Ok(exit_code(found.is_some()))
}

fn many(args: &SimArgs, worlds: &Worlds) -> Result<ExitCode> {
    let began = Instant::now();
    let shows_progress = io::stderr().is_terminal();
    let (mut shown_at, mut done) = (began, 0_u64);
    let run = |seed| worlds.scenario(seed).run(seed);
    let report = run_seeds(args.seeds.clone(), run, |seed| {
        done += 1;
        if !seed.is_clean() {
            print_line!("{}", seed_line(args, worlds, seed));
        }
        if shows_progress && shown_at.elapsed() >= PROGRESS_EVERY {
            shown_at = Instant::now();
            let _ = write!(
                io::stderr(),
                "\r{} of {} seeds",
                grouped(done),
                grouped(args.seeds.end - args.seeds.start)
            );
        }
        true
    });
    if shows_progress {
        let _ = write!(io::stderr(), "\r\x1b[K");
    }
    if args.json {
        let mut line = serde_json::to_value(&report)?;
        let options = worlds.fixed();
        let drawn = options.faults == Faults::All;
        line["mode"] = match options.model {
            None if drawn => json!("drawn"),
            model => json!(model.unwrap_or(FaultModel::Fab).to_string()),
        };
        line["f"] = match options.f {
            None if drawn => json!("drawn"),
            f => json!(f.unwrap_or(1)),
        };
        print_line!("{line}");
    } else {
        print_report(&report, began.elapsed());
    }
    Ok(exit_code(report.violations == 0 && report.stalls == 0))
}

fn print_report(report: &SimReport, took: Duration) {
    print_line!(
        "{} seeds, {} events in {:.1} s: {} violations, {} stalls",
        grouped(report.seeds),
        grouped(report.events),
        took.as_secs_f64(),
        report.violations,
        report.stalls
    );
    print_line!(
        "per seed, least and median: decrees {} and {}, operations {} and {}, checkpoints {} and {}",
        report.decrees.min,
        report.decrees.median,
        report.operations.min,
        report.operations.median,
        report.checkpoints.min,
        report.checkpoints.median
    );
    if !report.changes.is_empty() {
        let counts = report.changes.iter();
        let counts: Vec<String> = counts
            .map(|(kind, count)| format!("{kind} {}", grouped(*count)))
            .collect();
        print_line!("changes: {}", counts.join(", "));
    }
    print_line!("{:<40} {:>8} {:>12}", "reached", "seeds", "times");
    let situations = report.reached.iter();
    let situations = situations.map(|(name, sum)| ((*name).to_owned(), sum.seeds, sum.times));
    let lies = report.strategies.iter().map(|(name, played)| {
        let name = format!("lie received: {name}");
        (name, played.seeds_received, played.lies_received)
    });
    for (name, seeds, times) in situations.chain(lies) {
        print_line!("  {name:<38} {:>8} {:>12}", grouped(seeds), grouped(times));
    }
}

fn seed_line(args: &SimArgs, worlds: &Worlds, report: &SeedReport) -> String {
    let what = match (&report.violation, &report.stall) {
        (Some(violation), _) => format!("VIOLATION: {violation}"),
        (None, Some(stall)) => format!("STALL: {stall}"),
        (None, None) => format!(
            "clean, {} decrees, {} operations, {} checkpoints in {} ms of virtual time, trace {}",
            report.decrees, report.operations, report.checkpoints, report.virtual_ms, report.trace
        ),
    };
    let hint = if report.is_clean() || args.trace {
        String::new()
    } else {
        format!("\n  see it: {}", worlds.replay(report.seed))
    };
    format!(
        "seed {} ({}, f = {}): {what}{hint}",
        report.seed, report.mode, report.f
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_names() {
        assert!(matches!(rules("standard"), Ok(RulesFlag::Standard)));
        for mutant in twostep_sim::__private::all_mutants() {
            assert!(
                matches!(rules(mutant.name), Ok(RulesFlag::Wrong(found)) if found.name == mutant.name)
            );
        }
        assert!(
            rules("s1")
                .unwrap_err()
                .starts_with("expected standard or one of s1-literal, ")
        );
    }

    #[test]
    fn seeds_are_a_range() {
        assert_eq!(seeds("0..10"), Ok(0..10));
        assert_eq!(seeds("3..3").unwrap_err(), "\"3..3\" holds no seed");
        assert_eq!(
            seeds("10").unwrap_err(),
            "expected A..B such as 0..1000, found \"10\""
        );
        assert!(seeds("0..=4").unwrap_err().starts_with("expected A..B"));
    }
}
