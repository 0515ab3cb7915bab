//! A load that goes on during faults: many kinds of operations on few keys, with a history.
//!
//! | operation | key | purpose |
//! |---|---|---|
//! | add 1 | a counter of the worker | counts lost and doubled increments |
//! | get, put, delete, add, compare and swap | shared keys | shows wrong orders; put values are unique |
//! | a repeated call with its old number | any | checks exactly once after unknown outcomes |
//! | get, if a [`LoadMonitor`] asks | a counter | acknowledged increments must be there |
//!
//! Calls are due at a rate. A call that finds no free worker is left out, so that nothing piles up
//! while the cluster is away. A worker whose session ends opens another one and keeps its counter.
//! At the end each worker reads every key. *Bounds*: [`PIPELINE`] calls of each worker under way.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;
use twostep_crypto::SplitMix;
use twostep_engine::client::host::{Application, ClientLoop, ClientTurn};
use twostep_engine::client::{
    CallOutcome, CallRefused, ClientCore, OpenError, Rejection, SessionHandle,
};
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::{Seq, SessionId, Time};

use crate::config::LoadConfig;
use crate::history::HistoryWriter;
use crate::load::encoded;
use crate::load_error::LoadError;
use crate::pending_calls::{OpenSession, PendingCalls};
use crate::report::micros;

/// The most calls of each worker under way.
pub const PIPELINE: usize = 4;
const CHECK_EVERY: Duration = Duration::from_millis(20);
const REOPEN_AFTER: Duration = Duration::from_millis(200);
/// How often a call with an unknown outcome is repeated.
const REPEATS_MAX: u8 = 3;
const SESSIONS_PER_WORKER: u32 = 64;

#[derive(Clone, Debug)]
pub struct MixedLoadConfig {
    /// Only cluster, client, workers (`sessions`), rate, drain, stop flag and history count here.
    pub load: LoadConfig,
    pub keys: u64,
    pub seed: u64,
    pub monitor: LoadMonitor,
}

/// Watches a load from other threads, and asks it for reads. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct LoadMonitor(Arc<MonitorState>);

#[derive(Debug, Default)]
struct MonitorState {
    /// Rounds of reads that were requested.
    requested: AtomicU64,
    read: AtomicU64,
    committed: AtomicU64,
    paused: AtomicBool,
}

impl LoadMonitor {
    pub fn committed(&self) -> u64 {
        self.0.committed.load(Ordering::Acquire)
    }

    /// Stops or resumes the calls. Such a pause does not count as a time without commits.
    pub fn pause(&self, paused: bool) {
        self.0.paused.store(paused, Ordering::Release);
    }

    /// Asks every worker to read its counter; returns the number of the round.
    pub fn request_reads(&self) -> u64 {
        self.0.requested.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// Whether every worker has read its counter in this round.
    pub fn have_read(&self, round: u64) -> bool {
        self.0.read.load(Ordering::Acquire) >= round
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct MixedLoadReport {
    pub committed: u64,
    pub unknown: u64,
    /// Calls that were repeated under their number.
    pub called_again: u64,
    pub rejected: u64,
    /// Calls that were never sent.
    pub busy: u64,
    pub sessions: u64,
    /// Workers whose reads at the end did not all commit.
    pub unread: u64,
    /// The longest time without a commit. Microseconds.
    pub longest_pause_us: u64,
}

/// Makes the load in the calling thread until its stop flag is set.
pub fn run_mixed_load(config: MixedLoadConfig) -> Result<MixedLoadReport, LoadError> {
    let mut setup = config.load.setup.clone();
    let limits = *setup.configuration.limits();
    setup.tuning.sessions_max =
        (config.load.sessions * SESSIONS_PER_WORKER).min(limits.sessions_per_client_max);
    let mut client = ClientLoop::new(setup, &config.load.nodes, config.load.tuning)?;
    let history = HistoryWriter::begin(config.load.history.as_deref())?;
    let mut mixed_load = MixedLoad::new(config, history);
    client.run(&mut mixed_load)?;
    mixed_load.calls.finish()?;
    Ok(mixed_load.report)
}

/// It has one session after another, and one counter.
struct Worker {
    state: SessionState,
    counter: Vec<u8>,
    in_flight: usize,
    /// Its last round of reads, and whether a read is under way.
    round: u64,
    reading: bool,
    /// Calls to repeat: number, how often the call was made, and operation.
    to_repeat: Vec<(Seq, u8, Vec<u8>)>,
    /// How many reads it still has to make at the end; its counter is the last one.
    to_read: usize,
}

enum SessionState {
    /// It opens a session at this time.
    Closed(Time),
    Opening,
    Open(OpenSession),
}

struct Purpose {
    worker: usize,
    kind: CallKind,
    seq: Seq,
    session: SessionId,
    times: u8,
    operation: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CallKind {
    Mixed,
    /// Reads the counter in this round.
    Round(u64),
    Last,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    Draining,
    Reading,
    Done,
}

struct MixedLoad {
    config: MixedLoadConfig,
    calls: PendingCalls<Purpose>,
    workers: Vec<Worker>,
    in_flight: usize,
    next: usize,
    phase: Phase,
    now: Time,
    due: Time,
    until: Time,
    committed_at: Option<Time>,
    /// The last known values of the shared keys, for swaps.
    seen: Vec<Option<Vec<u8>>>,
    values: u64,
    random: SplitMix,
    report: MixedLoadReport,
}

impl MixedLoad {
    fn new(config: MixedLoadConfig, history: HistoryWriter) -> MixedLoad {
        let worker = |number: u32| Worker {
            state: SessionState::Closed(Time(0)),
            counter: format!("worker {number}").into_bytes(),
            in_flight: 0,
            round: 0,
            reading: false,
            to_repeat: Vec::new(),
            to_read: 0,
        };
        MixedLoad {
            calls: PendingCalls::new(history),
            workers: (0..config.load.sessions).map(worker).collect(),
            in_flight: 0,
            next: 0,
            phase: Phase::Running,
            now: Time(0),
            due: Time(0),
            until: Time(0),
            committed_at: None,
            seen: vec![None; usize::try_from(config.keys).expect("few keys")],
            values: 0,
            random: SplitMix(config.seed),
            report: MixedLoadReport::default(),
            config,
        }
    }

    fn open_sessions(&mut self, core: &mut ClientCore) {
        for (place, worker) in self.workers.iter_mut().enumerate() {
            if matches!(worker.state, SessionState::Closed(at) if at <= self.now) {
                // Without room for more sessions the other workers go on.
                worker.state = match core.open_session(place as u64, self.now) {
                    Ok(_) => SessionState::Opening,
                    Err(_) => SessionState::Closed(self.now + REOPEN_AFTER),
                };
            }
        }
    }

    fn run(&mut self, core: &mut ClientCore) {
        if self.config.load.stop.is_set() {
            self.phase = Phase::Draining;
            self.until = self.now + self.config.load.drain;
            return;
        }
        if self.config.monitor.0.paused.load(Ordering::Acquire) {
            (self.due, self.committed_at) = (self.now + CHECK_EVERY, Some(self.now));
            return;
        }
        let rounds = self.config.monitor.0.requested.load(Ordering::Acquire);
        for place in 0..self.workers.len() {
            let worker = &self.workers[place];
            if worker.round < rounds && !worker.reading {
                let key = &worker.counter;
                let operation = encoded(&Operation::Get { key });
                self.workers[place].reading =
                    self.call(core, place, CallKind::Round(rounds), &operation);
            }
        }
        // Calls that were due during a stall are left out.
        let interval =
            Duration::from_nanos(1_000_000_000 / self.config.load.rate.unwrap_or(1000).max(1));
        if self.now.since(self.due) > Duration::from_millis(50) {
            self.due = self.now;
        }
        while self.due <= self.now {
            self.due = self.due + interval;
            let count = self.workers.len();
            let free = |place: &usize| {
                let worker = &self.workers[*place];
                worker.in_flight < PIPELINE && matches!(worker.state, SessionState::Open(..))
            };
            let order = (0..count).map(|step| (self.next + step) % count);
            let Some(place) = order.into_iter().find(free) else {
                break;
            };
            self.next = place + 1;
            match self.workers[place].to_repeat.pop() {
                Some(call) => self.repeat(core, place, &call),
                None => {
                    let operation = self.draw_operation(place);
                    self.call(core, place, CallKind::Mixed, &operation);
                }
            }
        }
    }

    fn draw_operation(&mut self, place: usize) -> Vec<u8> {
        let shared = self.random.below(self.config.keys);
        let shared = usize::try_from(shared).expect("few keys");
        let kind = self.random.below(100);
        let name = format!("key {shared}");
        let key = name.as_bytes();
        self.values += 1;
        let value = format!("value {}", self.values);
        let number = format!("number {}", shared % 2);
        let operation = match kind {
            0..40 => Operation::Increment {
                key: &self.workers[place].counter,
                by: 1,
                padding: &[],
            },
            40..62 => Operation::Get { key },
            62..78 => Operation::Put {
                key,
                value: value.as_bytes(),
            },
            78..82 => Operation::Delete { key },
            82..88 => Operation::Increment {
                key: number.as_bytes(),
                by: 1,
                padding: &[],
            },
            _ => Operation::CompareAndSwap {
                key,
                expected: self.seen[shared].as_deref(),
                value: value.as_bytes(),
            },
        };
        encoded(&operation)
    }

    /// Makes a call; false if the worker cannot make one now.
    fn call(
        &mut self,
        core: &mut ClientCore,
        place: usize,
        kind: CallKind,
        operation: &[u8],
    ) -> bool {
        let now = self.now;
        self.make(place, kind, 1, operation, |handle, token| {
            core.call(handle, operation, token, now)
        })
    }

    fn repeat(
        &mut self,
        core: &mut ClientCore,
        place: usize,
        (seq, times, operation): &(Seq, u8, Vec<u8>),
    ) {
        let now = self.now;
        let made = self.make(
            place,
            CallKind::Mixed,
            times + 1,
            operation,
            |handle, token| core.call_again(handle, *seq, operation, token, now),
        );
        self.report.called_again += u64::from(made);
    }

    fn make(
        &mut self,
        place: usize,
        kind: CallKind,
        times: u8,
        operation: &[u8],
        make: impl FnOnce(SessionHandle, u64) -> Result<Seq, CallRefused>,
    ) -> bool {
        let SessionState::Open((handle, session)) = self.workers[place].state else {
            return false;
        };
        let purpose = |seq| Purpose {
            worker: place,
            kind,
            seq,
            session,
            times,
            operation: operation.to_vec(),
        };
        let made = self
            .calls
            .call(session, operation, |token| make(handle, token), purpose);
        match made {
            Ok(_) => {
                self.workers[place].in_flight += 1;
                self.in_flight += 1;
                return true;
            }
            Err(CallRefused::WouldBlock | CallRefused::NotAgain(_)) => {}
            // The session has no more numbers, or the cluster has dropped it.
            Err(_) => self.close(place),
        }
        false
    }

    fn close(&mut self, place: usize) {
        let worker = &mut self.workers[place];
        worker.state = SessionState::Closed(self.now);
        worker.to_repeat.clear();
    }

    fn drain(&mut self) {
        if self.in_flight > 0 && self.now < self.until {
            return;
        }
        self.pause_ends();
        self.phase = Phase::Reading;
        self.until = self.now + self.config.load.drain;
        let keys = self.seen.len();
        self.workers
            .iter_mut()
            .for_each(|worker| worker.to_read = keys + 1);
    }

    fn read(&mut self, core: &mut ClientCore) {
        for place in 0..self.workers.len() {
            let (left, in_flight) = (self.workers[place].to_read, self.workers[place].in_flight);
            if left == 0 || in_flight >= PIPELINE {
                continue;
            }
            let name = format!("key {}", left.saturating_sub(2));
            let key = match left {
                1 => &self.workers[place].counter,
                _ => name.as_bytes(),
            };
            let operation = encoded(&Operation::Get { key });
            if self.call(core, place, CallKind::Last, &operation) {
                self.workers[place].to_read -= 1;
            }
        }
        let done = self.in_flight == 0 && self.workers.iter().all(|worker| worker.to_read == 0);
        if done || self.now >= self.until {
            let unread = self
                .workers
                .iter()
                .filter(|worker| worker.to_read > 0 || worker.in_flight > 0);
            self.report.unread += unread.count() as u64;
            self.phase = Phase::Done;
        }
    }

    /// Ends a pause: a call has committed, or the load ends.
    fn pause_ends(&mut self) {
        if let Some(before) = self.committed_at {
            let pause = micros(self.now.since(before));
            self.report.longest_pause_us = self.report.longest_pause_us.max(pause);
        }
    }

    fn committed(&mut self, purpose: &Purpose, reply: Option<&[u8]>) {
        if self.phase == Phase::Running {
            self.pause_ends();
            self.committed_at = Some(self.now);
        }
        self.report.committed += 1;
        let monitor = &self.config.monitor.0;
        monitor.committed.fetch_add(1, Ordering::AcqRel);
        let worker = &mut self.workers[purpose.worker];
        if let CallKind::Round(round) = purpose.kind {
            worker.round = round;
            let done = self.workers.iter().map(|worker| worker.round).min();
            monitor.read.store(done.unwrap_or(0), Ordering::Release);
        }
        self.learn_value(purpose, reply);
    }

    /// Keeps the values of shared keys.
    fn learn_value(&mut self, purpose: &Purpose, reply: Option<&[u8]>) {
        let Ok(operation) = Operation::decode(&purpose.operation) else {
            return;
        };
        let (key, value) = match operation {
            Operation::Get { key } => (key, None),
            Operation::Put { key, value } | Operation::CompareAndSwap { key, value, .. } => {
                (key, Some(value))
            }
            Operation::Delete { .. } | Operation::Increment { .. } => return,
        };
        let number = key
            .strip_prefix(b"key ")
            .and_then(|number| std::str::from_utf8(number).ok());
        let place = number.and_then(|number| number.parse::<usize>().ok());
        let Some(seen) = place.and_then(|place| self.seen.get_mut(place)) else {
            return;
        };
        match reply.map(KeyValueReply::decode) {
            Some(Ok(KeyValueReply::Done)) => *seen = value.map(<[u8]>::to_vec),
            Some(Ok(KeyValueReply::Value(found))) => *seen = Some(found.to_vec()),
            Some(Ok(KeyValueReply::Absent)) => *seen = None,
            Some(Ok(KeyValueReply::Mismatch(found))) => *seen = found.map(<[u8]>::to_vec),
            _ => {}
        }
    }

    fn unknown(&mut self, purpose: Purpose) {
        self.report.unknown += 1;
        let still = matches!(self.workers[purpose.worker].state, SessionState::Open((_, session)) if session == purpose.session);
        // Half of these calls stay unknown.
        if still && purpose.times <= REPEATS_MAX && self.random.below(2) == 0 {
            let Purpose {
                worker,
                seq,
                times,
                operation,
                ..
            } = purpose;
            self.workers[worker].to_repeat.push((seq, times, operation));
        }
    }
}

impl Application for MixedLoad {
    fn opened(
        &mut self,
        now: Time,
        session: SessionHandle,
        token: u64,
        result: Result<SessionId, OpenError>,
    ) {
        self.now = now;
        let place = usize::try_from(token).expect("tokens of Opens are workers");
        self.workers[place].state = match result {
            Ok(id) => {
                self.report.sessions += 1;
                SessionState::Open((session, id))
            }
            Err(_) => SessionState::Closed(now + REOPEN_AFTER),
        };
    }

    fn done(&mut self, now: Time, _: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        self.now = now;
        let purpose = self.calls.ended(token, &outcome);
        self.in_flight -= 1;
        let worker = &mut self.workers[purpose.worker];
        worker.in_flight -= 1;
        if let CallKind::Round(_) = purpose.kind {
            worker.reading = false;
        }
        match outcome {
            CallOutcome::Committed { reply, .. } => return self.committed(&purpose, reply),
            // After a failed read at the end the worker reads everything again, if there is time.
            _ if purpose.kind == CallKind::Last => worker.to_read = self.seen.len() + 1,
            _ => {}
        }
        match outcome {
            CallOutcome::Committed { .. } => {}
            CallOutcome::Unknown { .. } => self.unknown(purpose),
            CallOutcome::Busy { .. } => self.report.busy += 1,
            CallOutcome::Rejected(why) => {
                self.report.rejected += 1;
                let same = matches!(worker.state, SessionState::Open((_, session)) if session == purpose.session);
                // A number that is too far ahead means that the cluster has forgotten the session's
                // calls. The worker goes on, so that its reads show what is lost.
                if same && matches!(why, Rejection::SessionLapsed | Rejection::TooFar) {
                    self.close(purpose.worker);
                }
            }
        }
    }

    fn turn(&mut self, turn: &mut ClientTurn<'_>) {
        self.now = turn.now;
        self.open_sessions(turn.core);
        match self.phase {
            Phase::Running => self.run(turn.core),
            Phase::Draining => self.drain(),
            Phase::Reading => self.read(turn.core),
            Phase::Done => {}
        }
    }

    fn deadline(&self, core: &ClientCore) -> Option<Time> {
        let look = self.now + CHECK_EVERY;
        Some(match self.phase {
            Phase::Running => self.due.max(core.gathers_until()).min(look),
            _ => look,
        })
    }

    fn stopping(&self) -> bool {
        self.phase == Phase::Done
    }
}
