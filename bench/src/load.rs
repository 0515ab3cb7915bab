//! The load: connects, opens sessions, makes calls, waits for the last ones, reads back.
//!
//! ```text
//! connecting ─► opening ─► running ─► draining ─► reading ─► done
//! ```
//!
//! A *credit* is the right of one session to one more call. All credits are in one queue, and a
//! call returns its credit when it ends. A closed loop spends every credit at once. An open loop
//! spends one when a call is due; a call without a credit is made later, but its latency counts
//! from its due time.

mod on_keys;
mod team;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::client::host::{Application, ClientLoop, ClientTurn, OutgoingHook};
use twostep_engine::client::{
    CallOutcome, CallRefused, ClientCore, OpenError, ReadOutcome, SessionHandle,
};
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::{SessionId, Time};

use crate::config::{LoadConfig, PIPELINE_MAX};
use crate::exactly_once::ExactlyOnceCheck;
use crate::history::HistoryWriter;
use crate::keys::{Step, Steps};
use crate::load_error::LoadError;
use crate::pending_calls::{OpenSession, PendingCalls};
use crate::report::{LoadReport, Sample, micros, thread_cpu};

use self::team::{Standing, Team};
pub use on_keys::{fill, run_on_keys};
pub use team::run_many;

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How often a client looks whether the others of its team are ready.
const READY_EVERY: Duration = Duration::from_millis(2);

/// An increment of `key` by 1, with zeros up to `bytes`.
pub fn increment(key: &[u8], bytes: usize) -> Vec<u8> {
    let padded = |padding: &[u8]| {
        let by = 1;
        encoded(&Operation::Increment { key, by, padding })
    };
    padded(&vec![0; bytes.saturating_sub(padded(&[]).len())])
}

pub(crate) fn encoded(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}

/// Makes the load in the calling thread, which also calls `on_second` once a second.
///
/// # Errors
/// [`LoadError`] if no call could be made. The report has the outcomes of all calls.
pub fn run(config: LoadConfig, on_second: impl FnMut(&Sample)) -> Result<LoadReport, LoadError> {
    run_as(config, None, on_second)
}

/// Makes the load as a client that lies: `hook` sends its messages.
pub fn run_as(
    config: LoadConfig,
    hook: Option<Box<dyn OutgoingHook>>,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    config.check().map_err(LoadError::Config)?;
    run_steps(config, hook, None, on_second)
}

/// Without `steps`, each session increments a key of its own.
fn run_steps(
    config: LoadConfig,
    hook: Option<Box<dyn OutgoingHook>>,
    steps: Option<Steps>,
    on_second: impl FnMut(&Sample),
) -> Result<LoadReport, LoadError> {
    let team = Team::of(1, on_second);
    let (mut client, mut load) = Load::new(config, steps, Rc::clone(&team), 0)?;
    if let Some(hook) = hook {
        client.set_outgoing_hook(hook);
    }
    client.run(&mut load)?;
    let report = load.report(client.core())?;
    Ok(team.borrow_mut().finish(&[report]))
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Call(Call),
    /// Reads a worker's key at the end.
    Read(usize),
}

/// A call that is measured.
#[derive(Clone, Copy, Debug)]
struct Call {
    worker: usize,
    intended: Time,
    /// None: it increments the worker's key.
    step: Option<Step>,
}

/// One session with its key and the values of its replies.
#[derive(Default)]
struct Worker {
    session: Option<OpenSession>,
    operation: Vec<u8>,
    key: Vec<u8>,
    values: ExactlyOnceCheck,
    in_flight: usize,
    /// Credits that wait until the session's window moves.
    stalled: usize,
    /// The value of its key at the end.
    last: Option<u64>,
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

struct Load<F> {
    config: LoadConfig,
    team: Rc<RefCell<Team<F>>>,
    /// Its place in the team.
    place: usize,
    phase: Phase,
    workers: Vec<Worker>,
    calls: PendingCalls<Purpose>,
    steps: Option<Steps>,
    /// Reads that the cluster has to order.
    unanswered: Vec<Call>,
    credits: VecDeque<usize>,
    /// Credits of calls that ended as busy, and when the next call may follow.
    resting: VecDeque<(Time, usize)>,
    /// The workers whose keys are still to be read at the end.
    unread: Vec<usize>,
    open: usize,
    in_flight: usize,
    made: u64,
    now: Time,
    /// When the current phase has to end; in `Running`, if there is a limit.
    until: Option<Time>,
    started: Time,
    ended: Time,
    second_began: Time,
    committed_at: Time,
    /// CPU time of this thread before the first call.
    cpu_before: Duration,
    report: LoadReport,
    failed: Option<LoadError>,
}

impl<F: FnMut(&Sample)> Load<F> {
    fn new(
        config: LoadConfig,
        steps: Option<Steps>,
        team: Rc<RefCell<Team<F>>>,
        place: usize,
    ) -> Result<(ClientLoop, Load<F>), LoadError> {
        let mut setup = config.setup.clone();
        setup.tuning.sessions_max = config.sessions;
        // Twice the pipeline, so that one late reply does not delay its session.
        setup.tuning.window = (2 * config.pipeline).min(PIPELINE_MAX);
        let client = ClientLoop::new(setup, &config.nodes, config.tuning)?;
        let history = HistoryWriter::begin(config.history.as_deref())?;
        let report = LoadReport {
            sessions: config.sessions,
            pipeline: config.pipeline,
            rate: config.rate,
            checked: config.checked && steps.is_none(),
            ..LoadReport::default()
        };
        let load = Load {
            workers: (0..config.sessions).map(|_| Worker::default()).collect(),
            calls: PendingCalls::new(history),
            steps,
            unanswered: Vec::new(),
            credits: VecDeque::new(),
            resting: VecDeque::new(),
            unread: Vec::new(),
            open: 0,
            in_flight: 0,
            made: 0,
            now: Time(0),
            until: Some(Time(0) + config.connect_timeout),
            started: Time(0),
            ended: Time(0),
            second_began: Time(0),
            committed_at: Time(0),
            cpu_before: Duration::ZERO,
            phase: Phase::Connecting,
            config,
            team,
            place,
            report,
            failed: None,
        };
        Ok((client, load))
    }

    fn fail(&mut self, why: LoadError) {
        self.failed.get_or_insert(why);
        self.team.borrow_mut().has_failed = true;
        self.phase = Phase::Done;
    }

    fn overdue(&self) -> bool {
        self.until.is_some_and(|until| until <= self.now)
    }

    fn connect(&mut self, turn: &mut ClientTurn<'_>) {
        if turn.reachable() {
            for worker in 0..self.workers.len() {
                turn.core
                    .open_session(worker as u64, self.now)
                    .expect("as many as sessions_max");
            }
            self.phase = Phase::Opening;
            self.until = None;
        } else if self.overdue() {
            self.fail(LoadError::Unreachable(turn.unreachable()));
        }
    }

    fn start(&mut self) {
        self.phase = Phase::Running;
        self.cpu_before = thread_cpu();
        self.until = self.config.duration.map(|duration| self.now + duration);
        (self.started, self.second_began, self.committed_at) = (self.now, self.now, self.now);
        // In turns, so that an open loop spreads its calls over the sessions.
        for _ in 0..self.config.pipeline {
            self.credits.extend(0..self.workers.len());
        }
    }

    fn run(&mut self, core: &mut ClientCore) {
        let enough = self.config.operations.is_some_and(|most| self.made >= most);
        if self.overdue() || self.config.stop.is_set() || enough || self.fill_is_over() {
            self.phase = Phase::Draining;
            self.until = Some(self.now + self.config.drain);
            return self.drain(core);
        }
        while let Some((_, index)) = self.resting.pop_front_if(|(at, _)| *at <= self.now) {
            self.credits.push_back(index);
        }
        let most = self.config.operations.unwrap_or(u64::MAX);
        while self.made < most {
            let intended = self.due().unwrap_or(self.now);
            if intended > self.now {
                return;
            }
            let Some(worker) = self.credits.pop_front() else {
                return;
            };
            match self.steps {
                Some(_) => self.call_on_key(core, worker, intended),
                None => self.call(core, worker, intended),
            }
        }
    }

    /// When the next call of an open loop is due; none in a closed loop.
    fn due(&self) -> Option<Time> {
        let nanos = u128::from(self.made) * 1_000_000_000 / u128::from(self.config.rate?);
        Some(self.started + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    fn call(&mut self, core: &mut ClientCore, index: usize, intended: Time) {
        let worker = &mut self.workers[index];
        let Some(session) = worker.session else {
            return;
        };
        let purpose = Purpose::Call(Call {
            worker: index,
            intended,
            step: None,
        });
        let (operation, now) = (&worker.operation, self.now);
        let make = |token| core.call(session.0, operation, token, now);
        match self.calls.call(session.1, operation, make, |_| purpose) {
            Ok(_) => self.on_made(index),
            Err(CallRefused::WouldBlock) => worker.stalled += 1,
            // The credit ends with the session; the outcomes of its calls were counted before.
            Err(why) => self.error(format!("session of worker {index}: {why}")),
        }
    }

    fn on_made(&mut self, worker: usize) {
        self.workers[worker].in_flight += 1;
        self.in_flight += 1;
        self.made += 1;
    }

    fn drain(&mut self, core: &mut ClientCore) {
        if self.in_flight > 0 && !self.overdue() {
            return;
        }
        self.ended = self.now;
        self.report.client_cpu_s = thread_cpu().saturating_sub(self.cpu_before).as_secs_f64();
        if self.in_flight > 0 {
            // A pause that lasts until the end counts, too.
            self.report.paused(self.now.since(self.committed_at));
            // No counter is read back, so nothing else would tell of a cluster that has stopped.
            if self.steps.as_ref().is_some_and(|steps| !steps.fills()) {
                self.error(format!("{} calls had no answer at the end", self.in_flight));
            }
        }
        self.phase = Phase::Reading;
        self.until = Some(self.now + self.config.drain);
        for index in 0..self.workers.len() {
            // The cluster may or may not execute pending calls before it reads the key.
            let worker = &mut self.workers[index];
            self.report.unknown += worker.in_flight as u64;
            (0..worker.in_flight).for_each(|_| worker.values.unknown());
            if self.report.checked {
                self.unread.push(index);
            }
        }
        self.read(core);
    }

    /// Reads the keys of the workers in `unread`.
    fn read(&mut self, core: &mut ClientCore) {
        for index in std::mem::take(&mut self.unread) {
            let worker = &self.workers[index];
            let operation = encoded(&Operation::Get { key: &worker.key });
            let Some(session) = worker.session else {
                continue;
            };
            let now = self.now;
            let make = |token| core.call(session.0, &operation, token, now);
            let purpose = Purpose::Read(index);
            let made = self.calls.call(session.1, &operation, make, |_| purpose);
            self.open += usize::from(made.is_ok());
        }
        if self.open == 0 || self.overdue() {
            self.phase = Phase::Done;
        }
    }

    fn error(&mut self, why: String) {
        self.report.errors += 1;
        self.report.first_error.get_or_insert(why);
    }

    fn on_outcome(&mut self, token: u64, outcome: CallOutcome<'_>) {
        match self.calls.ended(token, &outcome) {
            Purpose::Read(worker) => self.read_back(worker, outcome),
            Purpose::Call(call) if self.phase != Phase::Reading => self.ended(call, outcome),
            // It counted as unknown when draining ended.
            Purpose::Call(_) => {}
        }
    }

    fn ended(&mut self, call: Call, outcome: CallOutcome<'_>) {
        let (index, intended) = (call.worker, call.intended);
        let worker = &mut self.workers[index];
        worker.in_flight -= 1;
        let stalled = std::mem::take(&mut worker.stalled);
        self.credits.extend(std::iter::repeat_n(index, stalled));
        match outcome {
            // In an open loop, the next call comes at its own time.
            CallOutcome::Busy { retry_after } if self.config.rate.is_none() => {
                self.resting.push_back((self.now + retry_after, index));
            }
            _ => self.credits.push_back(index),
        }
        self.in_flight -= 1;
        match outcome {
            CallOutcome::Committed {
                decree,
                reply: Some(reply),
            } => {
                let latency = self.now.since(intended);
                self.team.borrow_mut().latencies.record(latency);
                self.report.paused(self.now.since(self.committed_at));
                if self.report.first_commit_us == 0 {
                    // The loop's clock starts with the loop.
                    self.report.first_commit_us = micros(self.now.since(Time(0)));
                }
                self.committed_at = self.now;
                if !self.config.checked {
                    return;
                }
                if let Some(step) = call.step {
                    return self.check_step(step, decree, reply);
                }
                match KeyValueReply::decode(reply) {
                    Ok(KeyValueReply::Number(value)) if value > 0 => {
                        worker.values.committed(value.unsigned_abs());
                    }
                    other => self.error(format!(
                        "decree {decree}: the reply to an increment was {other:?}"
                    )),
                }
            }
            CallOutcome::Committed { reply: None, .. } | CallOutcome::Unknown { .. } => {
                worker.values.unknown();
                self.report.unknown += 1;
            }
            CallOutcome::Rejected(why) => self.error(format!("a call was rejected: {why}")),
            CallOutcome::Busy { .. } => {
                self.report.busy += 1;
                if let (Some(steps), Some(step)) = (&mut self.steps, call.step) {
                    steps.on_busy(step);
                }
            }
        }
    }

    fn read_back(&mut self, index: usize, outcome: CallOutcome<'_>) {
        self.open -= 1;
        let CallOutcome::Committed { decree, reply } = outcome else {
            if matches!(outcome, CallOutcome::Busy { .. }) {
                self.unread.push(index);
            }
            return;
        };
        let Some(reply) = reply.map(KeyValueReply::decode) else {
            return;
        };
        let last = match &reply {
            Ok(KeyValueReply::Absent) => Some(0),
            Ok(KeyValueReply::Value(text)) => {
                let text = std::str::from_utf8(text).ok();
                text.and_then(|text| text.parse().ok())
            }
            _ => None,
        };
        if last.is_none() {
            self.error(format!("decree {decree}: the reply to a get was {reply:?}"));
        }
        self.workers[index].last = last;
    }

    /// Tells the team how this load stands. The first one also ends each second.
    fn sample(&mut self) {
        let mut team = self.team.borrow_mut();
        team.standings[self.place] = Standing {
            is_ready: self.phase != Phase::Connecting && !self.opens(),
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

    /// Whether it waits for some of its sessions.
    fn opens(&self) -> bool {
        self.phase == Phase::Opening && self.open < self.workers.len()
    }

    /// Its own figures. The team has the latencies.
    fn report(mut self, core: &ClientCore) -> Result<LoadReport, LoadError> {
        self.calls.finish()?;
        if let Some(why) = self.failed {
            return Err(why);
        }
        let time = self.ended.since(self.started);
        let checked = self.report.checked;
        for worker in self.workers.iter().filter(|_| checked) {
            let findings = worker.values.findings(worker.last);
            self.report.gaps += findings.gaps;
            self.report.duplicates += findings.duplicates;
            self.report.unverified += u32::from(worker.last.is_none());
            self.report.counter_keys.push(worker.key.clone());
        }
        let increment = self.workers.first().map_or(0, |one| one.operation.len());
        self.report.op_bytes = self.steps.as_mut().map_or(increment, Steps::put_bytes);
        self.report.seconds = time.as_secs_f64();
        self.report.bundles = core.counters().bundles;
        self.report.retries = core.counters().retries;
        Ok(self.report)
    }
}

impl<F: FnMut(&Sample)> Application for Load<F> {
    fn opened(
        &mut self,
        _: Time,
        session: SessionHandle,
        token: u64,
        result: Result<SessionId, OpenError>,
    ) {
        let id = match result {
            Ok(id) => id,
            Err(why) => return self.fail(why.into()),
        };
        let worker =
            &mut self.workers[usize::try_from(token).expect("tokens of Opens are workers")];
        worker.session = Some((session, id));
        // Session ids are never reused, so the key is new and starts at 0.
        worker.key = format!("bench/{id}").into_bytes();
        worker.operation = increment(&worker.key, self.config.op_bytes);
        self.open += 1;
    }

    fn done(&mut self, now: Time, _: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        self.now = now;
        self.on_outcome(token, outcome);
    }

    fn answered(&mut self, now: Time, token: u64, outcome: ReadOutcome<'_>) {
        self.now = now;
        self.on_answer(token, outcome);
    }

    fn turn(&mut self, turn: &mut ClientTurn<'_>) {
        self.now = turn.now;
        if matches!(self.phase, Phase::Connecting | Phase::Opening)
            && (self.config.stop.is_set() || self.team.borrow().has_failed)
        {
            self.fail(LoadError::Stopped);
        }
        self.order_unanswered(turn.core);
        match self.phase {
            Phase::Connecting => self.connect(turn),
            Phase::Opening if !self.opens() && self.team.borrow().others_are_ready(self.place) => {
                self.open = 0;
                self.start();
                self.run(turn.core);
            }
            Phase::Running => self.run(turn.core),
            Phase::Draining => self.drain(turn.core),
            Phase::Reading => self.read(turn.core),
            Phase::Opening | Phase::Done => {}
        }
        self.sample();
    }

    fn deadline(&self, core: &ClientCore) -> Option<Time> {
        let look = self.now + CHECK_EVERY;
        let next = match self.phase {
            // Calls that ended in the flush of this turn returned their credits.
            Phase::Running if !self.credits.is_empty() => {
                self.due().unwrap_or(self.now).max(core.gathers_until())
            }
            Phase::Opening if !self.opens() => self.now + READY_EVERY,
            _ => look,
        };
        Some(next.min(look).min(self.until.unwrap_or(look)))
    }

    fn stopping(&self) -> bool {
        self.phase == Phase::Done
    }
}
