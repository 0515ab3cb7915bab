//! The loads of several clients as one. They share a thread, start together, and have one report.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::client::host::ClientLoop;

use super::{Load, on_keys};
use crate::config::LoadConfig;
use crate::keys::KeySpace;
use crate::load_error::LoadError;
use crate::report::{Latencies, LoadReport, Sample, per_second};

/// Makes one load for each of `configs`, all in the calling thread. Each has its own identity and
/// links. With `space` they work on keys that were [filled](super::fill).
///
/// # Errors
/// As [`run`](super::run).
pub fn run_many(
    configs: Vec<LoadConfig>,
    space: Option<KeySpace>,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    let team = Team::of(configs.len(), on_second);
    let mut loads = Vec::new();
    for (place, config) in configs.into_iter().enumerate() {
        config.check().map_err(LoadError::Config)?;
        let steps = space.map(|space| on_keys::steps(&config, space, false));
        let steps = steps.transpose()?.map(|steps| steps.of_client(place));
        loads.push(Load::new(config, steps, Rc::clone(&team), place)?);
    }
    ClientLoop::run_together(&mut loads)?;
    let reports = loads.into_iter();
    let mut reports: Vec<_> = reports
        .map(|(client, load)| load.report(client.core()))
        .collect();
    // A load that fails stops the others, and its error names the cause.
    reports.sort_by_key(|report| matches!(report, Err(LoadError::Stopped)));
    let reports = reports.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(team.borrow_mut().finish(&reports))
}

pub(super) struct Team<F> {
    pub latencies: Latencies,
    /// By place.
    pub standings: Vec<Standing>,
    pub has_failed: bool,
    seconds: u64,
    on_second: F,
}

/// How one load stood at the end of its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standing {
    /// Whether its sessions are open.
    pub is_ready: bool,
    pub errors: u64,
    pub unknown: u64,
    pub in_flight: u64,
}

impl<F: FnMut(&Sample)> Team<F> {
    pub fn of(loads: usize, on_second: F) -> Rc<RefCell<Team<F>>> {
        Rc::new(RefCell::new(Team {
            latencies: Latencies::new(),
            standings: vec![Standing::default(); loads],
            has_failed: false,
            seconds: 0,
            on_second,
        }))
    }

    pub fn others_are_ready(&self, own: usize) -> bool {
        let mut standings = self.standings.iter().enumerate();
        standings.all(|(place, one)| place == own || one.is_ready)
    }

    /// Ends a second of this true length.
    pub fn end_second(&mut self, length: Duration) {
        self.seconds += 1;
        let (operations, p50_us, p99_us) = self.latencies.end_second();
        let sum = |figure: fn(&Standing) -> u64| self.standings.iter().map(figure).sum();
        let sample = Sample {
            second: self.seconds,
            operations,
            ops_per_s: per_second(operations, length),
            p50_us,
            p99_us,
            errors: sum(|one| one.errors),
            unknown: sum(|one| one.unknown),
            in_flight: sum(|one| one.in_flight),
        };
        (self.on_second)(&sample);
    }

    /// One report of loads that ran at the same time, on one thread.
    pub fn finish(&mut self, loads: &[LoadReport]) -> LoadReport {
        let longest = |time: fn(&LoadReport) -> f64| loads.iter().map(time).fold(0.0, f64::max);
        let mut all = LoadReport {
            sessions: loads.iter().map(|load| load.sessions).sum(),
            rate: loads.iter().map(|load| load.rate).sum(),
            seconds: longest(|load| load.seconds),
            client_cpu_s: longest(|load| load.client_cpu_s),
            ..LoadReport::together(loads)
        };
        self.latencies.finish(&mut all);
        all.ops_per_s = per_second(all.operations, Duration::from_secs_f64(all.seconds));
        all
    }
}
