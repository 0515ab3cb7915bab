//! The state machine with its session table, and the thread that does its long work.
//!
//! | work | where |
//! |---|---|
//! | decrees and questions | on the loop; on the thread with several lanes, a database or an application in another process |
//! | an installation | on the thread. Decrees and questions follow it there, until the thread has caught up |
//! | digests for the status | on the thread; those of the key-value store from a copy, on a thread of their own |
//!
//! One queue carries all tasks, so an answer covers every decree that was delivered before the
//! question.
//!
//! *Bounds.* The replica delivers at most a window of decrees ahead of execution, installs one
//! snapshot at a time, and asks a bounded number of queries. The host keeps at most
//! [`QUESTIONS_MAX`] other questions open, and one report.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use twostep_net::{Idle, WakeUp, pin, queue};

use super::outcome::ExecutionOutcome;
use super::snapshots::{Install, SnapshotWork};
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::execution::executor::Executor;
use crate::execution::state_machine::StateMachine;
use crate::machine::{Question, Replies};
use crate::message::batch::Batch;
use crate::node::NodeError;
use crate::node::observe::refused_time::thread_time;
use crate::platform::{self, Background, Next, Worker};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{Decree, Digest, Timestamp};

/// The maximum number of open questions. The host drops further ones, and their senders retry.
const QUESTIONS_MAX: usize = 1024;
const DIGEST_NICENESS: i32 = 5;

/// One type for all state machines: the compiler builds the node once, in this crate.
pub type NodeExecutor = Executor<Box<dyn StateMachine>>;

#[derive(Clone, Copy, Debug, Default)]
pub struct ExecutionReport {
    pub executed: Decree,
    /// The digest of all replies up to `executed`.
    pub results: Option<Digest>,
    /// [`Executor::digests`], if the request asked for them and the state can be read.
    pub state: Option<StateDigests>,
    pub operations: u64,
    pub time: Timestamp,
    /// The CPU time of the thread that executes. Microseconds.
    pub cpu_us: u64,
    pub questions_dropped: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct StateDigests {
    /// The digest of the executor's tables together with the state machine.
    pub whole: Digest,
    /// The digest of the state machine alone.
    pub machine: Digest,
}

/// The loop's handle to the executor and its thread.
pub(crate) struct Execution {
    /// None once the thread has been stopped.
    worker: Option<Worker>,
    shared: Arc<Shared>,
    /// Whether the thread does all the work.
    is_dedicated: bool,
    /// The number of tasks whose outcomes the loop has not taken. The first `stale` of them belong
    /// to earlier epochs.
    open: usize,
    stale: usize,
    questions: usize,
    questions_dropped: u64,
    is_reporting: bool,
}

/// The state that the executing thread locks. The loop locks it only while the execution thread has
/// no task, so the loop never blocks.
pub(crate) struct State {
    pub executor: NodeExecutor,
    images: queue::Sender<SnapshotWork>,
    digest_source: DigestSource,
    digester: Option<Worker>,
}

struct Shared {
    state: Mutex<State>,
    queues: Mutex<Queues>,
    report: Arc<Mutex<Option<ExecutionReport>>>,
    /// When the state machine wants a decree. 0 if it does not.
    wake_at: AtomicU64,
    has_failed: AtomicBool,
    loop_waker: WakeUp,
}

#[derive(Default)]
struct Queues {
    tasks: VecDeque<Task>,
    /// Each task produces exactly one outcome.
    outcomes: VecDeque<ExecutionOutcome>,
    /// Replies that were sent, for reuse.
    spare_replies: Vec<Replies>,
    /// The error or panic that ended the thread. None if the state machine itself reports the
    /// cause.
    failure: Option<Result<NodeError, Box<dyn Any + Send>>>,
}

enum Task {
    Execute(Decree, Batch),
    Answer(Question),
    Install(Install),
    Report {
        digests: bool,
    },
    Enter(
        Arc<Configuration>,
        Arc<RequestVerifier>,
        queue::Sender<SnapshotWork>,
    ),
}

/// The settings of an execution thread that does all the work.
#[derive(Clone, Copy, Default)]
pub(super) struct DedicatedThread {
    pub idle: Idle,
    /// The core to which the thread is pinned.
    pub core: Option<usize>,
}

/// Where a status report gets the digest of the state machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestSource {
    /// Another thread hashes an image of the state, so execution continues meanwhile.
    Image,
    /// The state machine computes the digest, and execution waits.
    Machine,
}

impl Execution {
    pub(super) fn start(
        executor: NodeExecutor,
        images: queue::Sender<SnapshotWork>,
        dedicated: Option<DedicatedThread>,
        digest_source: DigestSource,
        loop_waker: WakeUp,
    ) -> Result<Execution, NodeError> {
        let shared = Arc::new(Shared {
            wake_at: AtomicU64::new(executor.wake_at().unwrap_or_default().0),
            state: Mutex::new(State {
                executor,
                images,
                digest_source,
                digester: None,
            }),
            queues: Mutex::default(),
            report: Arc::default(),
            has_failed: AtomicBool::new(false),
            loop_waker,
        });
        let DedicatedThread { idle, mut core } = dedicated.unwrap_or_default();
        let own = Arc::clone(&shared);
        let work = move |_: Instant, is_stopping: bool| {
            if let Some(Err(error)) = core.take().map(pin) {
                return own.fail(Some(Ok(error.into())));
            }
            if is_stopping {
                return Next::Never;
            }
            catch_unwind(AssertUnwindSafe(|| own.turn()))
                .unwrap_or_else(|panic| own.fail(Some(Err(panic))))
        };
        let worker = Background::idling("execution", idle).start(work);
        Ok(Execution {
            worker: Some(worker.map_err(NodeError::Thread)?),
            shared,
            is_dedicated: dedicated.is_some(),
            open: 0,
            stale: 0,
            questions: 0,
            questions_dropped: 0,
            is_reporting: false,
        })
    }

    /// Locks the state if the loop may execute on its own thread now.
    #[inline]
    pub(super) fn in_place(&self) -> Option<MutexGuard<'_, State>> {
        (!self.is_dedicated && self.open == 0).then(|| self.lock())
    }

    /// Locks the state, which blocks until the task in progress ends.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.shared.state)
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
        images: queue::Sender<SnapshotWork>,
    ) {
        self.stale = self.open;
        self.questions = 0;
        self.perform(Task::Enter(Arc::clone(configuration), verifier, images));
    }

    pub(super) fn is_decree_next(&self) -> bool {
        matches!(
            lock(&self.shared.queues).tasks.front(),
            Some(Task::Execute(..))
        )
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
        let mut report = lock(&self.shared.report).take()?;
        report.questions_dropped = self.questions_dropped;
        self.is_reporting = false;
        Some(report)
    }

    /// The oldest outcome of this epoch.
    #[inline]
    pub(super) fn outcome(&mut self) -> Option<ExecutionOutcome> {
        while self.open > 0 {
            let outcome = lock(&self.shared.queues).outcomes.pop_front()?;
            self.open -= 1;
            if self.stale > 0 {
                self.stale -= 1;
                continue;
            }
            self.questions -= usize::from(outcome.answers_question());
            return Some(outcome);
        }
        None
    }

    /// Returns the buffer of sent replies, so that the executor can reuse it.
    pub(super) fn recycle_replies(&mut self, replies: Replies) {
        lock(&self.shared.queues).spare_replies.push(replies);
    }

    /// When the state machine wants a decree.
    pub(super) fn wake_at(&self) -> Option<Timestamp> {
        let published = || {
            Some(Timestamp(self.shared.wake_at.load(Ordering::Relaxed)))
                .filter(|at| *at != Timestamp::NONE)
        };
        let Some(state) = self.in_place() else {
            return published();
        };
        let wake_at = state.executor.wake_at();
        self.shared
            .wake_at
            .store(wake_at.unwrap_or_default().0, Ordering::Relaxed);
        wake_at
    }

    pub(super) fn has_failed(&self) -> bool {
        // Reading an image can find trouble in the state machine, too.
        let has_trouble = || self.open == 0 && self.lock().executor.trouble().is_some();
        self.shared.has_failed.load(Ordering::Acquire) || has_trouble()
    }

    /// Ends the thread after its present task, and passes on its panic.
    pub(super) fn finish(&mut self) -> Result<(), NodeError> {
        self.worker = None;
        let failure = lock(&self.shared.queues).failure.take();
        if let Some(failure) = failure {
            return Err(failure.unwrap_or_else(|panic| resume_unwind(panic)));
        }
        let trouble = self.lock().executor.trouble();
        trouble.map_or(Ok(()), |trouble| Err(trouble.into()))
    }

    /// Runs a short task that has no outcome for the replica. Queues it if earlier tasks are
    /// pending.
    fn perform(&mut self, task: Task) {
        let Some(mut state) = self.in_place() else {
            return self.put(task);
        };
        self.shared.perform(&mut state, task);
    }

    fn put(&mut self, task: Task) {
        self.open += 1;
        lock(&self.shared.queues).tasks.push_back(task);
        self.worker.iter().for_each(Worker::wake);
    }
}

impl State {
    pub(super) fn hand_over_image(&mut self) {
        if let Some(image) = self.executor.take_image() {
            // If the queue is full, this learner signs no snapshot of this state.
            let _ = self.images.send(SnapshotWork::Image(Box::new(image)));
        }
    }
}

impl Shared {
    /// Does the oldest task.
    fn turn(&self) -> Next {
        let Some(task) = lock(&self.queues).tasks.pop_front() else {
            return Next::WhenWoken;
        };
        let mut state = lock(&self.state);
        let outcome = self.perform(&mut state, task);
        if state.executor.trouble().is_some() {
            // The results of a failed state machine must not reach the replica.
            return self.fail(None);
        }
        let wake_at = state.executor.wake_at().unwrap_or_default();
        self.wake_at.store(wake_at.0, Ordering::Relaxed);
        drop(state);
        lock(&self.queues).outcomes.push_back(outcome);
        self.loop_waker.wake();
        Next::Now
    }

    fn fail(&self, failure: Option<Result<NodeError, Box<dyn Any + Send>>>) -> Next {
        lock(&self.queues).failure = failure;
        self.has_failed.store(true, Ordering::Release);
        self.loop_waker.wake();
        Next::Never
    }

    fn perform(&self, state: &mut State, task: Task) -> ExecutionOutcome {
        let executor = &mut state.executor;
        match task {
            Task::Execute(decree, batch) => {
                let begun = platform::now();
                if let Ok(executed) = executor.try_execute(decree, &batch) {
                    let results = executed.results;
                    let imaged = executed.imaged;
                    let epoch = executed.epoch;
                    let spare = lock(&self.queues).spare_replies.pop().unwrap_or_default();
                    let replies = executor.take_replies(spare);
                    state.hand_over_image();
                    return ExecutionOutcome::Executed {
                        decree,
                        replies,
                        results,
                        imaged,
                        epoch,
                        took: platform::since(begun),
                    };
                }
            }
            Task::Answer(question) => {
                return ExecutionOutcome::of(executor.answer(&question).as_ref());
            }
            Task::Install(install) => {
                if let Some(outcome) = install.install(executor) {
                    return ExecutionOutcome::Snapshot(outcome, Some(executor.epoch_decision()));
                }
            }
            Task::Report { digests } => self.report(state, digests),
            Task::Enter(configuration, verifier, images) => {
                executor.enter(&configuration, Some(verifier));
                state.images = images;
            }
        }
        ExecutionOutcome::Done
    }

    fn report(&self, state: &mut State, digests: bool) {
        let executor = &mut state.executor;
        let uses_image = state.digest_source == DigestSource::Image;
        let mut pending = (digests && uses_image).then(|| executor.digests_later());
        let computed = (digests && !uses_image).then(|| executor.digests());
        let report = ExecutionReport {
            state: computed.map(|(whole, machine)| StateDigests { whole, machine }),
            executed: executor.executed(),
            results: Some(executor.results()),
            operations: executor.operations(),
            time: executor.time(),
            cpu_us: u64::try_from(thread_time().as_micros()).unwrap_or(u64::MAX),
            ..ExecutionReport::default()
        };
        if pending.is_some() {
            let place = Arc::clone(&self.report);
            let loop_waker = self.loop_waker.clone();
            let work = move |_: Instant, _: bool| {
                let computed = pending.take().and_then(|pending| pending.finish().ok());
                let state = computed.map(|(whole, machine)| StateDigests { whole, machine });
                *lock(&place) = Some(ExecutionReport { state, ..report });
                loop_waker.wake();
                Next::Never
            };
            state.digester = Background::new("digests")
                .nice(DIGEST_NICENESS)
                .start(work)
                .ok();
            if state.digester.is_some() {
                return;
            }
        }
        *lock(&self.report) = Some(report);
    }
}
