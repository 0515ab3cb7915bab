//! Runs many seeds on all cores, and sums their reports.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

use super::{FAILURES_MAX, SeedReport, SimReport, Spread};

/// As [`run_range`](super::run_range), with another function that runs a seed.
pub fn run_seeds(
    seeds: Range<u64>,
    run: impl Fn(u64) -> SeedReport + Sync,
    mut each: impl FnMut(&SeedReport) -> bool,
) -> SimReport {
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let next = AtomicU64::new(seeds.start);
    let stop = AtomicBool::new(false);
    let (sender, receiver) = mpsc::sync_channel(threads * 4);
    let mut totals = Totals::default();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let (sender, next, stop, run, end) = (sender.clone(), &next, &stop, &run, seeds.end);
            scope.spawn(move || {
                twostep_crypto::remember_signatures();
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end || sender.send(run(seed)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        // Threads finish out of order. Reports wait here until it is their turn.
        let mut early = BTreeMap::new();
        let mut expected = seeds.start;
        for report in receiver {
            early.insert(report.seed, report);
            while let Some(report) = early.remove(&expected) {
                expected += 1;
                if !stop.load(Ordering::Relaxed) {
                    let go_on = each(&report);
                    totals.add(report);
                    stop.store(!go_on, Ordering::Relaxed);
                }
            }
        }
    });
    totals.finish()
}

/// The sums so far, and the numbers of each seed.
#[derive(Debug, Default)]
struct Totals {
    report: SimReport,
    decrees: Vec<u64>,
    operations: Vec<u64>,
    checkpoints: Vec<u64>,
}

impl Totals {
    fn add(&mut self, seed: SeedReport) {
        self.decrees.push(seed.decrees);
        self.operations.push(seed.operations);
        self.checkpoints.push(seed.checkpoints);
        let sum = &mut self.report;
        sum.seeds += 1;
        sum.events += seed.events;
        sum.violations += u64::from(seed.violation.is_some());
        sum.stalls += u64::from(seed.stall.is_some());
        sum.regency_changes += seed.regency_changes;
        sum.seeds_with_regency_change += u64::from(seed.regency_changes > 0);
        sum.recovery_per_mille_max = sum.recovery_per_mille_max.max(seed.recovery_per_mille);
        for (sum, reads) in sum.reads.iter_mut().zip(seed.reads) {
            *sum += reads;
        }
        for (kind, count) in &seed.changes {
            *sum.changes.entry(kind.clone()).or_default() += count;
        }
        for (name, lies) in &seed.lies {
            let played = sum.strategies.entry(name).or_default();
            played.seeds += 1;
            played.seeds_received += u64::from(lies.received > 0);
            played.lies_sent += lies.sent;
            played.lies_received += lies.received;
        }
        seed.reached.add_to(&mut sum.reached);
        if !seed.is_clean() && sum.failures.len() < FAILURES_MAX {
            sum.failures.push(seed);
        }
    }

    fn finish(self) -> SimReport {
        SimReport {
            decrees: Spread::of(self.decrees),
            operations: Spread::of(self.operations),
            checkpoints: Spread::of(self.checkpoints),
            ..self.report
        }
    }
}
