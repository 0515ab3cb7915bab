//! The execution loop: it owns the state machine and the session table, and does its tasks in their
//! order.
//!
//! One queue carries delivered batches and questions. So a lookup covers every decree that was
//! delivered before the question, as in a node with one lane. The replica delivers at most a window
//! of decrees ahead of execution, and the order loop keeps at most [`QUESTIONS_MAX`] questions
//! open. The replica asks at most [`ASKED_MAX`] queries of clients at a time. So neither queue can
//! overflow.
//!
//! Each epoch has queues of its own. The last task of an epoch hands over those of the next one. So
//! a replica never gets an outcome that was meant for the one before it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use twostep_net::{Sleeper, WakeUp, queue};

use super::outcome::ExecutionOutcome;
use crate::configuration::Configuration;
use crate::execution::executor::{Executed, Executor};
use crate::execution::state_machine::StateMachine;
use crate::machine::{Input, Question, Replies};
use crate::message::batch::Batch;
use crate::node::NodeError;
use crate::node::host::replica_host::Execution;
use crate::node::host::report::ExecutionReport;
use crate::node::host::snapshots::{FromSnapshots, Install, SnapshotWork, Snapshots};
use crate::node::host::succession::EpochExecution;
use crate::node::observe::refused_time::thread_time;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::protocol::reads::ASKED_MAX;
use crate::types::{Decree, Timestamp};

/// Questions that may be open. The order loop drops further ones, and their askers ask again.
const QUESTIONS_MAX: usize = 1024;
/// Status reports that may be open: the order loop collects one at a time.
const REPORTS_MAX: usize = 1;
/// Snapshots that may wait for installation: the replica receives one at a time.
const INSTALLS_MAX: usize = 1;
/// The task that ends an epoch.
const ENTERS_MAX: usize = 1;

enum Task {
    Execute(Decree, Batch),
    Answer(Question),
    Install(Install),
    Report { digests: bool },
    Enter(Arc<Configuration>, Arc<RequestVerifier>, Box<Queues>),
}

/// The execution loop's ends of the queues of one epoch.
struct Queues {
    tasks: queue::Receiver<Task>,
    outcomes: queue::Sender<ExecutionOutcome>,
    /// Replies that were sent, for reuse.
    spent: queue::Receiver<Replies>,
    images: Option<queue::Sender<SnapshotWork>>,
}

/// What connects the two loops through all epochs.
#[derive(Clone)]
struct Signals {
    execution: WakeUp,
    order: WakeUp,
    /// When the state machine wants a decree. 0 if it does not.
    wake_at: Arc<AtomicU64>,
}

/// Makes the execution loop, and the order loop's end of it.
pub(super) fn execution_loop<S: StateMachine>(
    executor: Executor<S>,
    snapshots: Option<Snapshots>,
    window: u64,
    sleeper: Sleeper,
    order: WakeUp,
    stopping: Arc<AtomicBool>,
) -> (ExecutionLoop<S>, RemoteExecution) {
    let wake_at = Arc::new(AtomicU64::new(wake_of(&executor)));
    let signals = Signals {
        execution: sleeper.waker(),
        order,
        wake_at: Arc::clone(&wake_at),
    };
    let (queues, remote) = connect(signals, snapshots, window);
    let execution = ExecutionLoop {
        executor,
        queues,
        wake_at,
        sleeper,
        stopping,
    };
    (execution, remote)
}

/// Makes the queues of one epoch.
fn connect(
    signals: Signals,
    snapshots: Option<Snapshots>,
    window: u64,
) -> (Queues, RemoteExecution) {
    let window = usize::try_from(window).expect("a window is small");
    let room = window + QUESTIONS_MAX + ASKED_MAX + REPORTS_MAX + INSTALLS_MAX + ENTERS_MAX;
    let (tasks, to_do) = queue::bounded(room, signals.execution.clone());
    let (outcomes, done) = queue::bounded(room, signals.order.clone());
    // Nothing waits for replies that come back.
    let (back, spent) = queue::bounded(room, WakeUp::new(|| {}));
    let queues = Queues {
        tasks: to_do,
        outcomes,
        spent,
        images: snapshots.as_ref().map(Snapshots::images),
    };
    let remote = RemoteExecution {
        tasks,
        outcomes: done,
        spent: back,
        signals,
        snapshots,
        questions: 0,
        questions_dropped: 0,
        reporting: None,
    };
    (queues, remote)
}

pub(super) struct ExecutionLoop<S: StateMachine> {
    executor: Executor<S>,
    queues: Queues,
    wake_at: Arc<AtomicU64>,
    sleeper: Sleeper,
    stopping: Arc<AtomicBool>,
}

impl<S: StateMachine> ExecutionLoop<S> {
    /// Works until the node ends or the state machine cannot go on. In that case the loop has not
    /// reported its last results.
    pub fn run(mut self) -> Result<(), NodeError> {
        while !self.stopping.load(Ordering::Acquire) {
            let now = Instant::now();
            let worked = self.turn();
            // Reading an image can find trouble, too.
            if let Some(trouble) = self.executor.trouble() {
                return Err(trouble.into());
            }
            self.sleeper.wait(now, worked, None);
        }
        Ok(())
    }

    #[cfg(test)]
    pub fn executor(&mut self) -> &mut Executor<S> {
        &mut self.executor
    }

    /// Does all tasks that wait. Returns whether there were any.
    pub fn turn(&mut self) -> bool {
        let mut worked = false;
        while let Some(task) = self.queues.tasks.receive() {
            worked = true;
            let outcome = self.perform(task);
            if self.executor.trouble().is_some() {
                return worked;
            }
            let wake_at = wake_of(&self.executor);
            self.wake_at.store(wake_at, Ordering::Relaxed);
            let Some(outcome) = outcome else { continue };
            match self.queues.outcomes.send(outcome) {
                Err(queue::SendError::Full(_)) => {
                    unreachable!("there is room for the outcomes of all tasks that may be open")
                }
                Err(_) if self.stopping.load(Ordering::Acquire) => return worked,
                // If the queue is closed, the order loop has begun the next epoch.
                _ => {}
            }
        }
        worked
    }

    fn perform(&mut self, task: Task) -> Option<ExecutionOutcome> {
        Some(match task {
            Task::Execute(decree, batch) => {
                let begun = Instant::now();
                let executed = self.executor.try_execute(decree, &batch).ok()?;
                let (results, imaged, epoch) = (executed.results, executed.imaged, executed.epoch);
                let spare = self.queues.spent.receive().unwrap_or_default();
                if let Some(images) = &self.queues.images
                    && let Some(image) = self.executor.take_image()
                {
                    // If there is no room, this learner signs no snapshot of this state.
                    let _ = images.send(SnapshotWork::Image(image));
                }
                ExecutionOutcome::Executed {
                    decree,
                    replies: self.executor.take_replies(spare),
                    results,
                    imaged,
                    epoch,
                    took: begun.elapsed(),
                }
            }
            Task::Answer(question) => {
                ExecutionOutcome::of(self.executor.answer(&question).as_ref())
            }
            Task::Install(install) => match install.install(&mut self.executor) {
                Some(outcome) => {
                    ExecutionOutcome::Snapshot(outcome, Some(self.executor.epoch_decision()))
                }
                None => ExecutionOutcome::Nothing,
            },
            Task::Report { digests } => {
                let cpu_us = u64::try_from(thread_time().as_micros()).unwrap_or(u64::MAX);
                ExecutionOutcome::Report(ExecutionReport::of(&mut self.executor, digests), cpu_us)
            }
            Task::Enter(configuration, verifier, queues) => {
                self.executor.enter(&configuration, Some(verifier));
                self.queues = *queues;
                return None;
            }
        })
    }
}

/// The order loop's end of the execution loop.
pub(super) struct RemoteExecution {
    tasks: queue::Sender<Task>,
    outcomes: queue::Receiver<ExecutionOutcome>,
    spent: queue::Sender<Replies>,
    signals: Signals,
    snapshots: Option<Snapshots>,
    questions: usize,
    questions_dropped: u64,
    /// If a report is under way: whether it has digests.
    reporting: Option<bool>,
}

impl RemoteExecution {
    pub fn outcome(&mut self) -> Option<ExecutionOutcome> {
        let outcome = self.outcomes.receive()?;
        match outcome {
            ExecutionOutcome::Found(_)
            | ExecutionOutcome::Tentative { .. }
            | ExecutionOutcome::Settled { .. }
            | ExecutionOutcome::Nothing => self.questions -= 1,
            ExecutionOutcome::Report(..) => self.reporting = None,
            ExecutionOutcome::Executed { .. }
            | ExecutionOutcome::Answered { .. }
            | ExecutionOutcome::Snapshot(..) => {}
        }
        Some(outcome)
    }

    /// Whether the execution loop or the snapshot thread has an outcome.
    pub fn has_outcome(&self) -> bool {
        let snapshots = self.snapshots.as_ref();
        snapshots.is_some_and(Snapshots::has_outcome) || !self.outcomes.is_empty()
    }

    /// The next input that the snapshot thread has for the replica. Passes snapshots on to the
    /// executor.
    pub fn snapshot_input(&mut self) -> Option<Input<'static>> {
        loop {
            match self.snapshots.as_mut()?.receive()? {
                FromSnapshots::Input(input) => return Some(input),
                FromSnapshots::Install(install) => self.put(Task::Install(install)),
            }
        }
    }

    /// Gives the memory of replies back, after they were sent.
    pub fn give_back(&mut self, replies: Replies) {
        // If there is no room, the memory is freed.
        let _ = self.spent.send(replies);
    }

    /// Whether a report is under way: there is no room for a second one.
    pub fn is_reporting(&self) -> bool {
        self.reporting.is_some()
    }

    /// Asks for a report; one at a time.
    pub fn ask_report(&mut self, digests: bool) {
        assert!(!self.is_reporting(), "one report at a time");
        self.reporting = Some(digests);
        self.put(Task::Report { digests });
    }

    /// Questions that found no room.
    pub fn questions_dropped(&self) -> u64 {
        self.questions_dropped
    }

    fn put(&mut self, task: Task) {
        // If the other end is gone, the node is ending.
        if let Err(queue::SendError::Full(_)) = self.tasks.send(task) {
            unreachable!("there is room for all tasks that may be open");
        }
    }
}

impl Execution for RemoteExecution {
    fn execute(&mut self, decree: Decree, batch: Batch) -> Option<Executed<'_>> {
        self.put(Task::Execute(decree, batch));
        None
    }

    fn answer(&mut self, question: Question) -> Option<Input<'_>> {
        let question = match &mut self.snapshots {
            Some(snapshots) => snapshots.take_question(question)?,
            None => question,
        };
        if !matches!(question, Question::Query { .. }) {
            if self.questions == QUESTIONS_MAX {
                self.questions_dropped += 1;
                return None;
            }
            self.questions += 1;
        }
        self.put(Task::Answer(question));
        None
    }

    fn wake_at(&self) -> Option<Timestamp> {
        let at = Timestamp(self.signals.wake_at.load(Ordering::Relaxed));
        (at != Timestamp::NONE).then_some(at)
    }
}

impl EpochExecution for RemoteExecution {
    fn enter(
        &mut self,
        configuration: &Arc<Configuration>,
        verifier: Arc<RequestVerifier>,
        snapshots: Snapshots,
    ) {
        let window = configuration.limits().window;
        let (queues, next) = connect(self.signals.clone(), Some(snapshots), window);
        let mut before = std::mem::replace(self, next);
        before.put(Task::Enter(
            Arc::clone(configuration),
            verifier,
            Box::new(queues),
        ));
        self.questions_dropped = before.questions_dropped;
        if let Some(digests) = before.reporting {
            self.ask_report(digests);
        }
    }
}

fn wake_of(executor: &Executor<impl StateMachine>) -> u64 {
    executor.wake_at().map_or(0, |at| at.0)
}

#[cfg(test)]
mod tests {
    use std::io;

    use twostep_net::Idle;
    use twostep_net::pool::Body;

    use super::*;
    use crate::execution::snapshot::folder_store::tests::configuration;
    use crate::execution::state_machine::{
        ChunkSource, Context, SnapshotReader, StateTrouble, TroubleKind,
    };
    use crate::message::batch::{BundleWriter, Malformed, Request, RequestKind};
    use crate::node::host::single_loop::LocalExecution;
    use crate::store::key_value::KeyValue;
    use crate::types::{ClientId, Digest, Seq, SessionId};

    /// A state machine whose trouble the test switches on.
    struct Steered(Arc<AtomicBool>);

    impl StateMachine for Steered {
        fn execute(&mut self, _context: &Context, _operation: &[u8], _reply: &mut Vec<u8>) {}

        fn digest(&self) -> Digest {
            Digest::ZERO
        }

        fn snapshot(&self) -> Box<dyn SnapshotReader> {
            Box::new(crate::execution::null::Null)
        }

        fn restore(&mut self, _chunks: &mut dyn ChunkSource) -> io::Result<()> {
            Ok(())
        }

        fn trouble(&self) -> Option<StateTrouble> {
            let trouble = || StateTrouble {
                kind: TroubleKind::Full,
                what: "the file".to_owned(),
                why: "no room".to_owned(),
            };
            self.0.load(Ordering::Relaxed).then(trouble)
        }
    }

    fn executor() -> (Executor<Steered>, Arc<AtomicBool>, Batch) {
        let (configuration, trouble) = (configuration(), Arc::<AtomicBool>::default());
        let machine = Steered(Arc::clone(&trouble));
        let noop = Batch::noop(&configuration.scope());
        (Executor::new(&configuration, machine), trouble, noop)
    }

    #[test]
    fn trouble_of_the_state_machine_ends_the_loop_without_further_outcomes() {
        let (executor, trouble, noop) = executor();
        let (sleeper, stopping) = (Sleeper::new(Idle::default()), Arc::default());
        let order = WakeUp::new(|| {});
        let (mut execution, mut remote) =
            execution_loop(executor, None, 8, sleeper, order, Arc::clone(&stopping));
        assert!(remote.execute(Decree(1), noop.clone()).is_none());
        assert!(execution.turn());
        assert!(matches!(
            remote.outcome(),
            Some(ExecutionOutcome::Executed {
                decree: Decree(1),
                ..
            })
        ));

        trouble.store(true, Ordering::Relaxed);
        assert!(remote.execute(Decree(2), noop.clone()).is_none());
        assert!(remote.execute(Decree(3), noop).is_none());
        remote.ask_report(true);
        let ended = execution.run().expect_err("it cannot go on");
        assert_eq!(
            ended.to_string(),
            "the file: no room; make room and start the node again. It rebuilds its state from its snapshots, its journal and its peers"
        );
        assert!(remote.outcome().is_none());
    }

    /// A batch with one request of seq 1.
    fn batch(kind: RequestKind, session: SessionId, operation: &[u8]) -> Batch {
        let (configuration, mut writer) = (configuration(), BundleWriter::new(ClientId([1; 16])));
        let scope = configuration.scope();
        assert!(writer.push(&Request {
            kind,
            session,
            seq: Seq(1),
            operation,
        }));
        let mut body = [&[0; 8][..], &1_u32.to_le_bytes()].concat();
        body.extend_from_slice(writer.finish_bare(&scope));
        let (body, limits) = (Body::from_vec(body), configuration.limits());
        Batch::parse(body, &scope, limits, |_, _| Ok::<(), Malformed>(())).unwrap()
    }

    #[test]
    fn replies_before_the_decision_reach_the_replica_with_any_number_of_lanes() {
        let executor = || Executor::new(&configuration(), KeyValue::new());
        let opening = SessionId::opening(Decree::NONE);
        let opens = batch(RequestKind::Open, opening, b"");
        let question = Question::Tentative {
            decree: Decree(2),
            batch: batch(RequestKind::Operation, SessionId::new(1, 0), b"?"),
        };
        let answers =
            |input| matches!(input, Some(Input::Tentative { decree, .. }) if decree == Decree(2));

        let mut local = LocalExecution {
            executor: executor(),
            snapshots: None,
        };
        assert!(local.execute(Decree(1), opens.clone()).is_some());
        assert!(answers(local.answer(question.clone())));

        let sleeper = Sleeper::new(Idle::default());
        let order = WakeUp::new(|| {});
        let (mut execution, mut remote) =
            execution_loop(executor(), None, 8, sleeper, order, Arc::default());
        assert!(remote.execute(Decree(1), opens).is_none());
        assert!(remote.answer(question).is_none());
        assert!(execution.turn());
        let outcomes = [remote.outcome().unwrap(), remote.outcome().unwrap()];
        assert!(answers(outcomes[1].input()));
        assert_eq!(remote.questions, 0);
    }

    #[test]
    fn trouble_of_the_state_machine_ends_execution_with_one_lane() {
        let (executor, trouble, noop) = executor();
        let mut local = LocalExecution {
            executor,
            snapshots: None,
        };
        assert!(local.execute(Decree(1), noop.clone()).is_some());
        trouble.store(true, Ordering::Relaxed);
        assert!(local.execute(Decree(2), noop.clone()).is_none());
        assert!(local.execute(Decree(3), noop).is_none());
    }
}
