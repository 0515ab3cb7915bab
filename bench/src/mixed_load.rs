//! A load that goes on during faults: many kinds of operations on few keys, with a history.
//!
//! | operation | key | purpose |
//! |---|---|---|
//! | add 1 | a counter of the worker | counts lost and doubled increments |
//! | get, put, delete, add, compare and swap | shared keys | shows wrong orders; put values are unique |
//! | a repeated call with its old number | any | checks exactly once after unknown outcomes |
//! | get, if a [`LoadMonitor`] asks | a counter | acknowledged increments must be there |
//!
//! Calls are due at a rate. A call that finds no free worker soon is left out, so that nothing piles up
//! while the cluster is away. A worker whose session ends opens another one and keeps its counter.
//! At the end each worker reads every key. *Bounds*: [`PIPELINE`] calls of each worker in flight, and one read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde::Serialize;
use twostep_crypto::SplitMix;
use twostep_engine::client::CallOutcome;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::{Seq, SessionId};

use crate::config::LoadConfig;
use crate::driver::Driver;
use crate::driver::team::Team;
use crate::driver::workload::{Way, Workload, encoded};
use crate::load_error::LoadError;

/// The most calls of each worker in flight, beside a read for the [`LoadMonitor`].
pub const PIPELINE: usize = 4;
/// How often a call with an unknown outcome is repeated.
const REPEATS_MAX: u8 = 3;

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
    let load = LoadConfig {
        pipeline: PIPELINE,
        rate: Some(config.load.rate.unwrap_or(1000).max(1)),
        duration: None,
        operations: None,
        ..config.load
    };
    let user = |number: u32| User {
        counter: format!("worker {number}").into_bytes(),
        ..User::default()
    };
    let workload = Mixture {
        users: (0..load.sessions).map(user).collect(),
        monitor: config.monitor,
        seen: vec![None; usize::try_from(config.keys).expect("few keys")],
        values: 0,
        random: SplitMix(config.seed),
        report: MixedLoadReport::default(),
    };
    let (mut client, mut driver) = Driver::new(load, workload, Team::of(1, |_| {}), 0)?;
    client.run(&mut driver)?;
    Ok(MixedLoadReport {
        longest_pause_us: driver.report(client.core())?.longest_pause_us,
        // The history has the calls that never ended as unknown, too.
        unknown: driver.workload.report.unknown + driver.in_flight() as u64,
        unread: driver.unfinished() as u64,
        ..driver.workload.report
    })
}

/// What a worker keeps from session to session.
#[derive(Default)]
struct User {
    counter: Vec<u8>,
    session: Option<SessionId>,
    /// Its last round of reads, and whether a read is in flight.
    round: u64,
    reading: bool,
    to_repeat: Vec<(Seq, MixedCall)>,
}

struct MixedCall {
    operation: Vec<u8>,
    /// The round in which it reads the counter, if it does.
    round: Option<u64>,
    /// How often it was made before.
    repeats: u8,
}

struct Mixture {
    users: Vec<User>,
    monitor: LoadMonitor,
    /// The last known values of the shared keys, for swaps.
    seen: Vec<Option<Vec<u8>>>,
    values: u64,
    random: SplitMix,
    report: MixedLoadReport,
}

impl Mixture {
    fn draw_operation(&mut self, place: usize) -> Vec<u8> {
        let shared = self.random.below(self.seen.len() as u64);
        let shared = usize::try_from(shared).expect("few keys");
        let kind = self.random.below(100);
        let name = format!("key {shared}");
        let key = name.as_bytes();
        self.values += 1;
        let value = format!("value {}", self.values);
        let number = format!("number {}", shared % 2);
        let operation = match kind {
            0..40 => Operation::Increment {
                key: &self.users[place].counter,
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

    /// Keeps the values of shared keys.
    fn learn_value(&mut self, operation: &[u8], reply: Option<&[u8]>) {
        let Ok(operation) = Operation::decode(operation) else {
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

    fn count(&mut self, outcome: CallOutcome<'_>) {
        *match outcome {
            CallOutcome::Committed { .. } => &mut self.report.committed,
            CallOutcome::Unknown { .. } => &mut self.report.unknown,
            CallOutcome::Busy { .. } => &mut self.report.busy,
            CallOutcome::Rejected(_) => &mut self.report.rejected,
        } += 1;
        if matches!(outcome, CallOutcome::Committed { .. }) {
            self.monitor.0.committed.fetch_add(1, Ordering::AcqRel);
        }
    }
}

impl Workload for Mixture {
    type Step = MixedCall;

    const ENDURES: bool = true;

    fn opened(&mut self, worker: usize, session: SessionId) {
        self.report.sessions += 1;
        self.users[worker].session = Some(session);
        self.users[worker].to_repeat.clear();
    }

    fn next(&mut self, worker: usize) -> Option<(MixedCall, Way)> {
        if let Some((seq, call)) = self.users[worker].to_repeat.pop() {
            return Some((call, Way::Again(seq)));
        }
        let operation = self.draw_operation(worker);
        Some((
            MixedCall {
                operation,
                round: None,
                repeats: 0,
            },
            Way::Ordered,
        ))
    }

    fn urgent(&mut self, worker: usize) -> Option<MixedCall> {
        let (user, round) = (
            &self.users[worker],
            self.monitor.0.requested.load(Ordering::Acquire),
        );
        (user.round < round && !user.reading).then(|| MixedCall {
            operation: encoded(&Operation::Get { key: &user.counter }),
            round: Some(round),
            repeats: 0,
        })
    }

    fn operation<'a>(&'a mut self, _: usize, call: &'a MixedCall) -> &'a [u8] {
        &call.operation
    }

    fn made(&mut self, worker: usize, call: &MixedCall) {
        self.users[worker].reading |= call.round.is_some();
        self.report.called_again += u64::from(call.repeats > 0);
    }

    fn ended(
        &mut self,
        worker: usize,
        call: MixedCall,
        outcome: CallOutcome<'_>,
    ) -> Result<(), String> {
        let user = &mut self.users[worker];
        user.reading &= call.round.is_none();
        match outcome {
            CallOutcome::Committed { reply, .. } => {
                if let Some(round) = call.round {
                    user.round = round;
                    let done = self.users.iter().map(|user| user.round).min();
                    self.monitor
                        .0
                        .read
                        .store(done.unwrap_or(0), Ordering::Release);
                }
                self.learn_value(&call.operation, reply);
            }
            CallOutcome::Unknown { session, seq } => {
                // Half of these calls stay unknown.
                if user.session == Some(session)
                    && call.repeats < REPEATS_MAX
                    && self.random.below(2) == 0
                {
                    let (round, repeats) = (None, call.repeats + 1);
                    user.to_repeat.push((
                        seq,
                        MixedCall {
                            round,
                            repeats,
                            ..call
                        },
                    ));
                }
            }
            CallOutcome::Busy { .. } | CallOutcome::Rejected(_) => {}
        }
        self.count(outcome);
        Ok(())
    }

    fn is_paused(&self) -> bool {
        self.monitor.0.paused.load(Ordering::Acquire)
    }

    fn last_keys(&self) -> usize {
        self.seen.len() + 1
    }

    fn last_key(&self, worker: usize, number: usize) -> Vec<u8> {
        match number.checked_sub(1) {
            Some(shared) => format!("key {shared}").into_bytes(),
            None => self.users[worker].counter.clone(),
        }
    }

    fn read_back(&mut self, _: usize, outcome: CallOutcome<'_>) -> Result<(), String> {
        self.count(outcome);
        Ok(())
    }
}
