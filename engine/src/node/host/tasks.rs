//! The tasks of [the execution](super::execution), and the state on which they work. The loop or the
//! execution thread performs them, whichever has the state.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use twostep_net::{WakeUp, queue};

use super::outcome::{ExecutionOutcome, Spare};
use super::snapshots::{ImageSender, Install};
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::execution::executor::Executor;
use crate::execution::state_machine::StateMachine;
use crate::machine::Question;
use crate::message::batch::Batch;
use crate::node::observe::refused_time::thread_time;
use crate::platform::{self, Background, Next, Worker};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{Decree, Digest, Timestamp};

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

pub(super) enum Task {
    Execute(Decree, Batch),
    Answer(Question),
    Install(Install),
    Report {
        digests: bool,
    },
    /// Takes an image of the state with which the epoch begins.
    ImageBase,
    Enter(Arc<Configuration>, Arc<RequestVerifier>, ImageSender),
}

pub(super) struct State {
    pub executor: NodeExecutor,
    images: ImageSender,
    digest_source: DigestSource,
    digester: Option<Worker>,
    spares: queue::Receiver<Spare>,
    report: ReportPlace,
}

/// Where a status report gets the digest of the state machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestSource {
    /// Another thread hashes an image of the state, so execution continues meanwhile.
    Image,
    /// The state machine computes the digest, and execution waits.
    Machine,
}

/// Where a finished report waits for the loop. A report with digests may end after later tasks, so it
/// is no outcome.
#[derive(Clone)]
pub(super) struct ReportPlace {
    report: Arc<Mutex<Option<ExecutionReport>>>,
    loop_waker: WakeUp,
}

impl ReportPlace {
    pub fn new(loop_waker: WakeUp) -> ReportPlace {
        let report = Arc::default();
        ReportPlace { report, loop_waker }
    }

    pub fn take(&self) -> Option<ExecutionReport> {
        lock(&self.report).take()
    }
}

impl State {
    pub fn new(
        executor: NodeExecutor,
        images: ImageSender,
        digest_source: DigestSource,
        spares: queue::Receiver<Spare>,
        report: ReportPlace,
    ) -> State {
        State {
            executor,
            images,
            digest_source,
            digester: None,
            spares,
            report,
        }
    }

    pub fn hand_over_image(&mut self) {
        if let Some(image) = self.executor.take_image() {
            self.images.send(image);
        }
    }

    pub fn perform(&mut self, task: Task) -> ExecutionOutcome {
        let executor = &mut self.executor;
        match task {
            Task::Execute(decree, batch) => {
                let begun = platform::now();
                if let Ok(executed) = executor.try_execute(decree, &batch) {
                    let results = executed.results;
                    let imaged = executed.imaged;
                    let epoch = executed.epoch;
                    let Spare {
                        replies,
                        mut usages,
                    } = self.spares.receive().unwrap_or_default();
                    let replies = executor.take_replies(replies);
                    executor.take_usages(&mut usages);
                    self.hand_over_image();
                    return ExecutionOutcome::Executed {
                        decree,
                        replies,
                        usages,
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
                let outcome = install.install(executor);
                self.images.count_installation();
                if let Some(outcome) = outcome {
                    return ExecutionOutcome::Snapshot(outcome, Some(executor.epoch_decision()));
                }
            }
            Task::Report { digests } => self.report(digests),
            Task::ImageBase => {
                executor.image_base();
                self.hand_over_image();
            }
            Task::Enter(configuration, verifier, images) => {
                executor.enter(&configuration, Some(verifier));
                self.images = images;
            }
        }
        ExecutionOutcome::Done
    }

    fn report(&mut self, digests: bool) {
        let executor = &mut self.executor;
        let uses_image = self.digest_source == DigestSource::Image;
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
            let place = self.report.clone();
            let work = move |_: Instant, _: bool| {
                let computed = pending.take().and_then(|pending| pending.finish().ok());
                let state = computed.map(|(whole, machine)| StateDigests { whole, machine });
                *lock(&place.report) = Some(ExecutionReport { state, ..report });
                place.loop_waker.wake();
                Next::Never
            };
            self.digester = Background::new("digests")
                .nice(DIGEST_NICENESS)
                .start(work)
                .ok();
            if self.digester.is_some() {
                return;
            }
        }
        *lock(&self.report.report) = Some(report);
    }
}
