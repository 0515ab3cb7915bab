//! What all users share: the client's folder, the keys, the clock and the history.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::history::{Call, Outcome, Request};
use super::keys::Keys;
use super::program::Program;
use crate::interrupt::Interrupt;

/// The `--timeout` of gateways and commands.
pub const CALL_TIMEOUT: &str = "3s";
/// How long a user waits for a process that should have given up by itself.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);

pub struct Shared {
    folder: PathBuf,
    pub interrupt: Interrupt,
    began: Instant,
    keys: Mutex<Keys>,
    pub calls: Mutex<Vec<Call>>,
    pub refused_writes: AtomicU64,
    pub problems: Mutex<Vec<String>>,
    pub paused: AtomicBool,
    pub ended: AtomicBool,
    /// How many users are within a call.
    pub busy: AtomicUsize,
}

impl Shared {
    pub fn new(folder: PathBuf, interrupt: Interrupt) -> Shared {
        Shared {
            folder,
            interrupt,
            began: Instant::now(),
            keys: Mutex::default(),
            calls: Mutex::default(),
            refused_writes: AtomicU64::new(0),
            problems: Mutex::default(),
            paused: AtomicBool::new(false),
            ended: AtomicBool::new(false),
            busy: AtomicUsize::new(0),
        }
    }

    pub fn now_ns(&self) -> i64 {
        nanos(self.began.elapsed())
    }

    pub fn keys(&self) -> MutexGuard<'_, Keys> {
        locked(&self.keys)
    }

    /// Whether users shall make no calls.
    pub fn rests(&self) -> bool {
        self.paused.load(SeqCst) || self.ended.load(SeqCst)
    }

    pub fn run(&self, command: &str, arguments: &[&str]) -> Result<Program> {
        Program::start(command, &self.folder, arguments)
    }

    /// Notes a call that ends now. A read without an answer tells nothing.
    pub fn record(&self, user: &str, request: Request, invoked_ns: i64, outcome: &Outcome) {
        let (mut answered_ns, mut result) = (None, None);
        match outcome {
            Outcome::Answered(answer) => (answered_ns, result) = (Some(self.now_ns()), *answer),
            Outcome::Nonsense(answer) => self.complain(format!("{user}: {request:?} got {answer}")),
            // The history leaves the call out, so no order can explain an effect of it.
            Outcome::Never => {
                self.refused_writes
                    .fetch_add(u64::from(!request.op.only_reads()), SeqCst);
                return;
            }
            Outcome::Unknown => {}
        }
        if answered_ns.is_none() {
            if request.op.only_reads() {
                return;
            }
            self.keys().note_unknown(&request.key);
        }
        locked(&self.calls).push(Call {
            user: user.to_owned(),
            request,
            invoked_ns,
            answered_ns,
            result,
        });
    }

    pub fn complain(&self, problem: String) {
        locked(&self.problems).push(problem);
    }
}

pub fn locked<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}
