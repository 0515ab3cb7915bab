//! Collects the reports of all loops for a status request or for the log.
//!
//! There is one round at a time. Requests that come during a round wait for the next one. A round
//! ends when every loop has reported, or when its time is over: a lane that hangs must not block
//! all status requests. Late reports carry the number of their round, so the collector can ignore
//! them.

use std::time::{Duration, Instant};

use tracing::warn;

use super::execution::ExecutionReport;
use crate::node::links::report::LinksReport;
use crate::node::observe::control::{ANSWER_TIME_MAX, Answer, PendingRequest, REQUESTS_MAX};

/// How long a round may take. It ends a second before the requester gives up, who then learns which
/// loops did not report.
pub(crate) const ROUND_TIME_MAX: Duration = ANSWER_TIME_MAX.saturating_sub(Duration::from_secs(1));

/// Why reports are collected.
pub(crate) enum Purpose {
    /// To answer a status request, with digests or without.
    Status {
        pending: PendingRequest,
        digests: bool,
    },
    /// To log the readiness.
    Readiness,
}

#[derive(Default)]
pub(crate) struct StatusCollector {
    /// The purposes of the present round; empty between rounds.
    purposes: Vec<Purpose>,
    /// The purposes of the next round.
    waiting: Vec<Purpose>,
    round: u64,
    /// When the round ends at the latest.
    until: Option<Instant>,
    /// The lanes that have not reported.
    missing: Vec<usize>,
    links: Option<LinksReport>,
    execution: Option<ExecutionReport>,
    last_execution: ExecutionReport,
}

/// The outcome of a round.
pub(crate) struct CollectedReports {
    pub purposes: Vec<Purpose>,
    /// The sum of the lanes' reports.
    pub links: LinksReport,
    /// The error names the loops that did not report in time.
    pub execution: Result<ExecutionReport, String>,
}

impl StatusCollector {
    /// Adds a status request, or refuses it if too many wait.
    pub fn ask_status(&mut self, pending: PendingRequest, digests: bool) {
        if self.waiting.len() >= REQUESTS_MAX {
            let why = "too many requests wait for reports; try again".to_owned();
            return pending.respond(Answer::Error(why));
        }
        self.waiting.push(Purpose::Status { pending, digests });
    }

    /// Requests a round for the readiness log, unless one is already pending.
    pub fn ask_readiness(&mut self) {
        let mut asked = self.purposes.iter().chain(&self.waiting);
        if !asked.any(|one| matches!(one, Purpose::Readiness)) {
            self.waiting.push(Purpose::Readiness);
        }
    }

    /// Whether a round can begin: a request waits, and no round is in progress.
    pub fn may_begin(&self) -> bool {
        self.purposes.is_empty() && !self.waiting.is_empty()
    }

    /// Begins a round. Returns its number and whether it needs digests.
    pub fn begin(&mut self, now: Instant) -> (u64, bool) {
        assert!(self.may_begin(), "one round at a time, for a purpose");
        *self = StatusCollector {
            purposes: std::mem::take(&mut self.waiting),
            round: self.round + 1,
            until: Some(now + ROUND_TIME_MAX),
            last_execution: self.last_execution,
            ..StatusCollector::default()
        };
        let with = |one: &Purpose| matches!(one, Purpose::Status { digests: true, .. });
        (self.round, self.purposes.iter().any(with))
    }

    /// When the present round ends at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    pub fn on_links(&mut self, lane: usize, round: u64, report: LinksReport) {
        let Some(at) = self.missing.iter().position(|one| *one == lane) else {
            return;
        };
        if round != self.round {
            return;
        }
        self.missing.remove(at);
        self.add(report);
    }

    /// The round waits for the reports of this many lanes.
    pub fn await_lanes(&mut self, lanes: usize) {
        self.missing = (0..lanes).collect();
    }

    pub fn add(&mut self, report: LinksReport) {
        match &mut self.links {
            Some(links) => links.add(report),
            None => self.links = Some(report),
        }
    }

    /// Stores the execution's report. It needs no round number, because the execution loop is asked
    /// again only after it has reported.
    pub fn on_execution(&mut self, report: ExecutionReport) {
        self.execution = Some(report);
        self.last_execution = ExecutionReport {
            state: None,
            ..report
        };
    }

    /// The state machine is blocked, so reuse its last report.
    pub fn take_last_execution(&mut self) {
        self.execution.get_or_insert(self.last_execution);
    }

    /// Whether a round is in progress or pending.
    pub fn is_wanted(&self) -> bool {
        !self.purposes.is_empty() || !self.waiting.is_empty()
    }

    /// The outcome of the round, if it has ended.
    pub fn take(&mut self, now: Instant) -> Option<CollectedReports> {
        let complete = self.missing.is_empty() && self.execution.is_some();
        if !complete && now < self.until? {
            return None;
        }
        // `None` between rounds.
        self.until.take()?;
        let execution = match self.execution.take() {
            Some(execution) if complete => Ok(execution),
            execution => Err(late(&self.missing, execution.is_none())),
        };
        self.missing.clear();
        Some(CollectedReports {
            purposes: std::mem::take(&mut self.purposes),
            links: self.links.take().unwrap_or_default(),
            execution: execution.inspect_err(|late| warn!("{late}")),
        })
    }
}

fn late(lanes: &[usize], execution: bool) -> String {
    let lanes = lanes.iter().map(|lane| format!("lane {lane}"));
    let loops: Vec<String> = lanes
        .chain(execution.then(|| "the execution loop".to_owned()))
        .collect();
    format!(
        "no report within {} s from: {}; is the machine overloaded?",
        ROUND_TIME_MAX.as_secs(),
        loops.join(", ")
    )
}
