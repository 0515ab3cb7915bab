//! The loads of several clients as one. They share a thread, start together, and have one report.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use crate::report::{Latencies, LoadReport, Sample, per_second};

pub(crate) struct Team<F> {
    pub latencies: Latencies,
    /// By place.
    pub standings: Vec<Standing>,
    pub has_failed: bool,
    seconds: u64,
    on_second: F,
}

/// How one load stood at the end of its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standing {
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
