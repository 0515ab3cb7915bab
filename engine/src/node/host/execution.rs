//! The state machine with its session table, and the thread that does its long work.
//!
//! | work | where |
//! |---|---|
//! | decrees and questions | on the loop; on the thread with several lanes, a database or an application in another process |
//! | an installation | on the thread. Decrees and questions follow it there, until the thread has caught up |
//! | digests for the status | on the thread; those of the key-value store from a copy, on a thread of their own |
//!
//! One queue carries all tasks, so an answer covers every decree that was delivered before the
//! question. The state travels through a queue, too, so neither side takes a lock for a decree
//! (`net/src/delegation.rs`).
//!
//! *Bounds.* The replica delivers at most a window of decrees ahead of execution, installs one
//! snapshot at a time, and asks a bounded number of queries. The host keeps at most
//! [`QUESTIONS_MAX`] other questions open, and one report.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use twostep_net::__private::{Delegate, Owner};
use twostep_net::{Idle, WakeUp, pin, queue};
use twostep_protocol::__private::{Allowances, Usage};

use super::outcome::{ExecutionOutcome, Spare};
use super::snapshots::{ImageSender, Install};
use super::tasks::{DigestSource, ReportPlace, State, Task};
pub use super::tasks::{ExecutionReport, NodeExecutor};
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::machine::Question;
use crate::message::batch::Batch;
use crate::node::NodeError;
use crate::platform::{Background, Next, Worker};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{Decree, Timestamp};

/// The maximum number of open questions. The host drops further ones, and their senders retry.
const QUESTIONS_MAX: usize = 1024;
/// How many tasks the thread can do before the loop takes an outcome: the default window of decrees,
/// and as many questions.
const SENT_MAX: usize = 512;

/// The loop's handle to the executor and its thread.
pub(crate) struct Execution {
    /// None once the thread has been stopped.
    worker: Option<Worker>,
    owner: Owner<State, Task, ExecutionOutcome>,
    spares: queue::Sender<Spare>,
    report: ReportPlace,
    shared: Arc<Shared>,
    /// Whether the thread does all the work.
    is_dedicated: bool,
    /// For each task whose outcome the loop has not taken, whether it is a decree. The first `stale`
    /// of them belong to earlier epochs.
    open: VecDeque<bool>,
    stale: usize,
    questions: usize,
    questions_dropped: u64,
    is_reporting: bool,
    /// What the decrees of the thread have used. The gate takes these in each tick.
    usages: Vec<Usage>,
    /// What the gate permits.
    pub allowances: Allowances,
}

struct Shared {
    /// When the state machine wants a decree. 0 if it does not.
    wake_at: AtomicU64,
    has_failed: AtomicBool,
    failure: Mutex<Failure>,
    loop_waker: WakeUp,
}

/// The error or panic that ended the thread. None if the state machine itself reports the cause.
type Failure = Option<Result<NodeError, Box<dyn Any + Send>>>;

/// The settings of an execution thread that does all the work.
#[derive(Clone, Copy, Default)]
pub(super) struct DedicatedThread {
    pub idle: Idle,
    /// The core to which the thread is pinned.
    pub core: Option<usize>,
}

impl Execution {
    pub(super) fn start(
        executor: NodeExecutor,
        images: ImageSender,
        dedicated: Option<DedicatedThread>,
        digest_source: DigestSource,
        loop_waker: WakeUp,
    ) -> Result<Execution, NodeError> {
        let DedicatedThread { idle, mut core } = dedicated.unwrap_or_default();
        let background = Background::idling("execution", idle);
        let shared = Arc::new(Shared {
            wake_at: AtomicU64::new(executor.wake_at().unwrap_or_default().0),
            has_failed: AtomicBool::new(false),
            failure: Mutex::default(),
            loop_waker: loop_waker.clone(),
        });
        // Nobody waits for a spare buffer.
        let (spares, spares_out) = queue::bounded(SENT_MAX, WakeUp::new(|| {}));
        let report = ReportPlace::new(loop_waker.clone());
        let allowances = executor.allowances();
        let state = State::new(executor, images, digest_source, spares_out, report.clone());
        let (owner, delegate) = Owner::new(state, SENT_MAX, loop_waker, background.waker());
        let own = Arc::clone(&shared);
        let work = move |_: Instant, is_stopping: bool| {
            if let Some(Err(error)) = core.take().map(pin) {
                return own.fail(Some(Ok(error.into())));
            }
            if is_stopping {
                return Next::Never;
            }
            own.turn(&delegate)
        };
        Ok(Execution {
            worker: Some(background.start(work).map_err(NodeError::Thread)?),
            owner,
            spares,
            report,
            shared,
            is_dedicated: dedicated.is_some(),
            open: VecDeque::with_capacity(SENT_MAX),
            stale: 0,
            questions: 0,
            questions_dropped: 0,
            is_reporting: false,
            usages: Vec::new(),
            allowances,
        })
    }

    /// The state, if the loop may execute on its own thread now.
    #[inline]
    pub(super) fn in_place(&mut self) -> Option<&mut State> {
        self.owner.state().filter(|_| !self.is_dedicated)
    }

    /// Calls `look` with the executor. While a task is open, only the simulator may do so.
    pub(super) fn with_executor<T>(&self, look: impl FnOnce(&mut NodeExecutor) -> T) -> T {
        self.owner.with_state(|state| look(&mut state.executor))
    }

    pub(super) fn execute_later(&mut self, decree: Decree, batch: Batch) {
        self.put(Task::Execute(decree, batch));
    }

    pub(super) fn answer_later(&mut self, question: Question) {
        if !matches!(question, Question::Query { .. }) {
            if self.questions == QUESTIONS_MAX {
                self.questions_dropped += 1;
                return;
            }
            self.questions += 1;
        }
        self.put(Task::Answer(question));
    }

    pub(super) fn install(&mut self, install: Install) {
        self.put(Task::Install(install));
    }

    /// All further tasks belong to this epoch. The outcomes of earlier ones are dropped.
    pub(super) fn enter(
        &mut self,
        configuration: &Arc<Configuration>,
        verifier: Arc<RequestVerifier>,
        images: ImageSender,
    ) {
        self.stale = self.open.len();
        self.questions = 0;
        self.perform(Task::Enter(Arc::clone(configuration), verifier, images));
    }

    /// Takes an image, unless the executor has left the state with which the epoch begins.
    pub(super) fn image_base(&mut self) {
        self.perform(Task::ImageBase);
    }

    pub(super) fn is_decree_next(&self) -> bool {
        self.open.get(self.owner.outcomes_waiting()) == Some(&true)
    }

    /// Whether a report is in progress. Only one may be at a time.
    pub(super) fn is_reporting(&self) -> bool {
        self.is_reporting
    }

    pub(super) fn ask_report(&mut self, digests: bool) {
        assert!(!self.is_reporting, "one report at a time");
        self.is_reporting = true;
        if digests {
            self.put(Task::Report { digests });
        } else {
            self.perform(Task::Report { digests });
        }
    }

    pub(super) fn take_report(&mut self) -> Option<ExecutionReport> {
        // The loop asks in each turn, and the place has a lock.
        let mut report = self.is_reporting.then(|| self.report.take())??;
        report.questions_dropped = self.questions_dropped;
        self.is_reporting = false;
        Some(report)
    }

    /// The oldest outcome of this epoch.
    #[inline]
    pub(super) fn outcome(&mut self) -> Option<ExecutionOutcome> {
        while let Some(mut outcome) = self.owner.outcome() {
            self.open.pop_front();
            if let ExecutionOutcome::Executed { usages, .. } = &mut outcome {
                self.usages.append(usages);
            }
            if self.stale > 0 {
                self.stale -= 1;
                continue;
            }
            self.questions -= usize::from(outcome.answers_question());
            return Some(outcome);
        }
        None
    }

    /// Returns the buffers of an outcome, so that the executor can reuse them.
    pub(super) fn recycle(&mut self, spare: Spare) {
        // If the executor has enough buffers, these are freed.
        let _ = self.spares.send(spare);
    }

    /// What clients have used in the decrees whose outcomes the loop took since the last call.
    pub(super) fn take_usages(&mut self) -> std::vec::Drain<'_, Usage> {
        if let Some(state) = self.owner.state() {
            state.executor.take_usages(&mut self.usages);
        }
        self.usages.drain(..)
    }

    /// When the state machine wants a decree.
    pub(super) fn wake_at(&mut self) -> Option<Timestamp> {
        let Some(state) = self.in_place() else {
            let published = Timestamp(self.shared.wake_at.load(Ordering::Relaxed));
            return Some(published).filter(|at| *at != Timestamp::NONE);
        };
        let wake_at = state.executor.wake_at();
        self.shared
            .wake_at
            .store(wake_at.unwrap_or_default().0, Ordering::Relaxed);
        wake_at
    }

    pub(super) fn has_failed(&self) -> bool {
        // Reading an image can find trouble in the state machine, too.
        let has_trouble =
            || self.owner.is_idle() && self.with_executor(|it| it.trouble().is_some());
        self.shared.has_failed.load(Ordering::Acquire) || has_trouble()
    }

    /// Ends the thread after its present task, and passes on its panic.
    pub(super) fn finish(&mut self) -> Result<(), NodeError> {
        self.worker = None;
        let failure = lock(&self.shared.failure).take();
        if let Some(failure) = failure {
            return Err(failure.unwrap_or_else(|panic| resume_unwind(panic)));
        }
        let trouble = self.with_executor(|executor| executor.trouble());
        trouble.map_or(Ok(()), |trouble| Err(trouble.into()))
    }

    /// Runs a short task that has no outcome for the replica. Queues it if earlier tasks are
    /// pending.
    fn perform(&mut self, task: Task) {
        let Some(state) = self.in_place() else {
            return self.put(task);
        };
        state.perform(task);
    }

    fn put(&mut self, task: Task) {
        self.open.push_back(matches!(task, Task::Execute(..)));
        self.owner.delegate(task);
    }
}

impl Shared {
    /// Does the oldest task.
    fn turn(&self, delegate: &Delegate<State, Task, ExecutionOutcome>) -> Next {
        // A panic must not take the state with it: the loop drops the state machine.
        let performed = delegate.perform_next(|state, task| {
            catch_unwind(AssertUnwindSafe(|| self.perform(state, task)))
                .unwrap_or_else(|panic| Err(Some(Err(panic))))
        });
        match performed {
            Ok(true) => Next::Now,
            Ok(false) => Next::WhenWoken,
            Err(failure) => self.fail(failure),
        }
    }

    fn perform(&self, state: &mut State, task: Task) -> Result<ExecutionOutcome, Failure> {
        let outcome = state.perform(task);
        if state.executor.trouble().is_some() {
            // The results of a failed state machine must not reach the replica.
            return Err(None);
        }
        let wake_at = state.executor.wake_at().unwrap_or_default();
        self.wake_at.store(wake_at.0, Ordering::Relaxed);
        Ok(outcome)
    }

    fn fail(&self, failure: Failure) -> Next {
        *lock(&self.failure) = failure;
        self.has_failed.store(true, Ordering::Release);
        self.loop_waker.wake();
        Next::Never
    }
}
