//! The driver of all loads. A [`Workload`] chooses the calls, and checks their replies.
//!
//! ```text
//! connecting ─► opening ─► running ─► draining ─► reading ─► done
//! ```
//!
//! A *worker* has one session. A *credit* is its right to one more call. All credits are in one
//! queue, and a call returns its credit when it ends. A closed loop spends every credit at once. An
//! open loop spends one when a call is due; a call without a credit is made later, but its latency
//! counts from its due time. A load that endures leaves out those that are very late.

mod calling;
pub(crate) mod team;
pub(crate) mod workload;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::client::host::{Application, ClientLoop, ClientTurn};
use twostep_engine::client::{CallOutcome, ClientCore, OpenError, ReadOutcome, SessionHandle};
use twostep_engine::types::{SessionId, Time};

use self::calling::{Call, Purpose};
use self::team::{Standing, Team};
use self::workload::Workload;
use crate::config::{LoadConfig, PIPELINE_MAX};
use crate::history::HistoryWriter;
use crate::load_error::LoadError;
use crate::pending_calls::{OpenSession, PendingCalls};
use crate::report::{LoadReport, Sample, thread_cpu};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The same in a load that endures, because urgent calls come from other threads.
const URGENT_EVERY: Duration = Duration::from_millis(20);
/// How often a client looks whether the others of its team are ready.
const READY_EVERY: Duration = Duration::from_millis(2);
/// A load that endures leaves out the calls that are later than this.
const LATE_MAX: Duration = Duration::from_millis(50);
const REOPEN_AFTER: Duration = Duration::from_millis(200);
const SESSIONS_PER_WORKER: u32 = 64;

#[derive(Default)]
struct Worker {
    session: Option<OpenSession>,
    /// When it opens a session, unless it has asked for one.
    opens_at: Option<Time>,
    in_flight: usize,
    /// Credits that wait until the worker has a session with room.
    stalled: usize,
    /// How many keys it still has to read at the end.
    unread: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Connecting,
    Opening,
    Running,
    Draining,
    Reading,
    Done,
}

pub(crate) struct Driver<W: Workload, F> {
    pub workload: W,
    config: LoadConfig,
    team: Rc<RefCell<Team<F>>>,
    /// Its place in the team.
    place: usize,
    phase: Phase,
    workers: Vec<Worker>,
    calls: PendingCalls<Purpose<W::Step>>,
    /// Reads that the cluster has to order.
    unanswered: Vec<Call<W::Step>>,
    credits: VecDeque<usize>,
    /// Credits that rest, and until when.
    resting: VecDeque<(Time, usize)>,
    /// How many workers have no session.
    closed: usize,
    in_flight: usize,
    last_reads: usize,
    made: u64,
    now: Time,
    /// When the current phase has to end; in `Running`, if there is a limit.
    until: Option<Time>,
    started: Time,
    /// An open loop counts from this time and this call on.
    paced_from: (Time, u64),
    ended: Time,
    second_began: Time,
    committed_at: Time,
    /// CPU time of this thread before the first call.
    cpu_before: Duration,
    report: LoadReport,
    failed: Option<LoadError>,
}

impl<W: Workload, F: FnMut(&Sample)> Driver<W, F> {
    pub fn new(
        config: LoadConfig,
        workload: W,
        team: Rc<RefCell<Team<F>>>,
        place: usize,
    ) -> Result<(ClientLoop, Driver<W, F>), LoadError> {
        let mut setup = config.setup.clone();
        if W::ENDURES {
            let most = setup.configuration.limits().sessions_per_client_max;
            setup.tuning.sessions_max = most.min(config.sessions * SESSIONS_PER_WORKER);
        } else {
            setup.tuning.sessions_max = config.sessions;
            // Twice the pipeline, so that one late reply does not delay its session.
            setup.tuning.window = (2 * config.pipeline).min(PIPELINE_MAX);
        }
        let client = ClientLoop::new(setup, &config.nodes, config.tuning)?;
        let worker = |_| Worker {
            opens_at: Some(Time(0)),
            ..Worker::default()
        };
        let driver = Driver {
            workload,
            workers: (0..config.sessions).map(worker).collect(),
            calls: PendingCalls::new(HistoryWriter::begin(config.history.as_deref())?),
            unanswered: Vec::new(),
            credits: VecDeque::new(),
            resting: VecDeque::new(),
            closed: config.sessions as usize,
            in_flight: 0,
            last_reads: 0,
            made: 0,
            now: Time(0),
            until: Some(Time(0) + config.connect_timeout),
            started: Time(0),
            paced_from: (Time(0), 0),
            ended: Time(0),
            second_began: Time(0),
            committed_at: Time(0),
            cpu_before: Duration::ZERO,
            phase: Phase::Connecting,
            report: LoadReport {
                sessions: config.sessions,
                pipeline: config.pipeline,
                rate: config.rate,
                ..LoadReport::default()
            },
            config,
            team,
            place,
            failed: None,
        };
        Ok((client, driver))
    }

    fn fail(&mut self, why: LoadError) {
        self.failed.get_or_insert(why);
        self.team.borrow_mut().has_failed = true;
        self.phase = Phase::Done;
    }

    fn overdue(&self) -> bool {
        self.until.is_some_and(|until| until <= self.now)
    }

    fn open_sessions(&mut self, core: &mut ClientCore) {
        for (index, worker) in self.workers.iter_mut().enumerate() {
            // Without room for more sessions the other workers continue.
            if worker.opens_at.take_if(|at| *at <= self.now).is_some()
                && core.open_session(index as u64, self.now).is_err()
            {
                worker.opens_at = Some(self.now + REOPEN_AFTER);
            }
        }
    }

    fn start(&mut self) {
        self.phase = Phase::Running;
        self.cpu_before = thread_cpu();
        self.until = self.config.duration.map(|duration| self.now + duration);
        (self.started, self.second_began, self.committed_at) = (self.now, self.now, self.now);
        self.paced_from = (self.now, 0);
        // In turns, so that an open loop spreads its calls over the sessions.
        for _ in 0..self.config.pipeline {
            self.credits.extend(0..self.workers.len());
        }
    }

    fn run(&mut self, core: &mut ClientCore) {
        let most = self.config.operations.unwrap_or(u64::MAX);
        let has_given_up = self.now.since(self.committed_at) > self.config.drain;
        let is_over = self.workload.is_over(self.in_flight, has_given_up);
        if self.overdue() || self.config.stop.is_set() || self.made >= most || is_over {
            self.phase = Phase::Draining;
            self.until = Some(self.now + self.config.drain);
            twostep_engine::__private::bound_waiting(core, self.now + self.config.drain);
            return self.drain(core);
        }
        if self.workload.is_paused() {
            (self.paced_from, self.committed_at) = ((self.now + LATE_MAX, self.made), self.now);
        } else if W::ENDURES {
            (0..self.workers.len()).for_each(|worker| self.call_urgently(core, worker));
            if self.now.since(self.due()) > LATE_MAX {
                self.paced_from = (self.now, self.made);
            }
        }
        while let Some((_, index)) = self.resting.pop_front_if(|(at, _)| *at <= self.now) {
            self.credits.push_back(index);
        }
        while self.made < most
            && let intended = self.due()
            && intended <= self.now
            && let Some(worker) = self.credits.pop_front()
        {
            self.spend_credit(core, worker, intended);
        }
    }

    /// When the next call is due.
    fn due(&self) -> Time {
        let Some(rate) = self.config.rate else {
            return self.now;
        };
        let (from, first) = self.paced_from;
        let nanos = u128::from(self.made - first) * 1_000_000_000 / u128::from(rate);
        from + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    fn drain(&mut self, core: &mut ClientCore) {
        if self.in_flight > 0 && !self.overdue() {
            return;
        }
        self.ended = self.now;
        self.report.client_cpu_s = thread_cpu().saturating_sub(self.cpu_before).as_secs_f64();
        if self.in_flight > 0 || W::ENDURES {
            // A pause that lasts until the end counts, too.
            self.end_pause();
        }
        self.phase = Phase::Reading;
        self.until = Some(self.now + self.config.drain);
        // The cluster may or may not execute these calls before it reads their keys.
        self.report.unknown += self.in_flight as u64;
        for (index, worker) in self.workers.iter_mut().enumerate() {
            self.workload.end(index, worker.in_flight);
            worker.unread = self.workload.last_keys();
        }
        if let Some(why) = self.workload.abandons(self.in_flight) {
            self.error(why);
        }
        self.read(core);
    }

    fn read(&mut self, core: &mut ClientCore) {
        (0..self.workers.len()).for_each(|index| self.read_last_keys(core, index));
        let is_done = if W::ENDURES {
            self.unfinished() == 0
        } else {
            self.last_reads == 0
        };
        if is_done || self.overdue() {
            self.phase = Phase::Done;
        }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// How many workers have calls in flight, or keys to read.
    pub fn unfinished(&self) -> usize {
        let is_unfinished = |one: &&Worker| one.in_flight > 0 || one.unread > 0;
        self.workers.iter().filter(is_unfinished).count()
    }

    fn error(&mut self, why: String) {
        self.report.errors += 1;
        self.report.first_error.get_or_insert(why);
    }

    /// Tells the team how this load stands. The first one also ends each second.
    fn sample(&mut self) {
        let mut team = self.team.borrow_mut();
        team.standings[self.place] = Standing {
            is_ready: self.phase != Phase::Connecting && self.closed == 0,
            errors: self.report.errors,
            unknown: self.report.unknown,
            in_flight: self.in_flight as u64,
        };
        let length = self.now.since(self.second_began);
        let runs = matches!(self.phase, Phase::Running | Phase::Draining);
        if self.place == 0 && runs && length >= Duration::from_secs(1) {
            self.second_began = self.now;
            team.end_second(length);
        }
    }

    /// Its own figures. The team has the latencies.
    pub fn report(&mut self, core: &ClientCore) -> Result<LoadReport, LoadError> {
        self.calls.finish()?;
        self.failed.take().map_or(Ok(()), Err)?;
        let mut report = std::mem::take(&mut self.report);
        report.seconds = self.ended.since(self.started).as_secs_f64();
        (report.bundles, report.retries) = (core.counters().bundles, core.counters().retries);
        self.workload.complete(&mut report);
        Ok(report)
    }
}

impl<W: Workload, F: FnMut(&Sample)> Application for Driver<W, F> {
    fn opened(
        &mut self,
        now: Time,
        session: SessionHandle,
        token: u64,
        result: Result<SessionId, OpenError>,
    ) {
        let index = usize::try_from(token).expect("tokens of Opens are workers");
        match result {
            Ok(id) => {
                self.workers[index].session = Some((session, id));
                self.closed -= 1;
                self.workload.opened(index, id);
                self.release_stalled(index);
            }
            Err(_) if W::ENDURES => self.workers[index].opens_at = Some(now + REOPEN_AFTER),
            Err(why) => self.fail(why.into()),
        }
    }

    fn done(&mut self, now: Time, _: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        self.now = now;
        self.on_outcome(token, outcome);
    }

    fn answered(&mut self, now: Time, token: u64, outcome: ReadOutcome<'_>) {
        self.now = now;
        if let ReadOutcome::Answered { decree, reply } = outcome {
            self.on_outcome(token, CallOutcome::Committed { decree, reply });
        } else if let Purpose::Call(call) = self.calls.take(token) {
            self.unanswered.push(call);
        }
    }

    fn turn(&mut self, turn: &mut ClientTurn<'_>) {
        self.now = turn.now;
        if self.phase == Phase::Connecting && W::ENDURES {
            self.start();
        } else if matches!(self.phase, Phase::Connecting | Phase::Opening)
            && (self.config.stop.is_set() || self.team.borrow().has_failed)
        {
            self.fail(LoadError::Stopped);
        } else if self.phase == Phase::Connecting && turn.reachable() {
            (self.phase, self.until) = (Phase::Opening, None);
        }
        if self.closed > 0 && !matches!(self.phase, Phase::Connecting | Phase::Done) {
            self.open_sessions(turn.core);
        }
        self.order_unanswered(turn.core);
        match self.phase {
            Phase::Connecting if self.overdue() => {
                self.fail(LoadError::Unreachable(turn.unreachable()));
            }
            Phase::Opening
                if self.closed == 0 && self.team.borrow().others_are_ready(self.place) =>
            {
                self.start();
                self.run(turn.core);
            }
            Phase::Running => self.run(turn.core),
            Phase::Draining => self.drain(turn.core),
            Phase::Reading => self.read(turn.core),
            Phase::Connecting | Phase::Opening | Phase::Done => {}
        }
        self.sample();
    }

    fn deadline(&self, core: &ClientCore) -> Option<Time> {
        let look = self.now
            + if W::ENDURES {
                URGENT_EVERY
            } else {
                CHECK_EVERY
            };
        let next = match self.phase {
            // Calls that ended in the flush of this turn returned their credits.
            Phase::Running if !self.credits.is_empty() => self.due().max(core.gathers_until()),
            Phase::Opening if self.closed == 0 => self.now + READY_EVERY,
            _ => look,
        };
        Some(next.min(look).min(self.until.unwrap_or(look)))
    }

    fn stopping(&self) -> bool {
        self.phase == Phase::Done
    }
}
