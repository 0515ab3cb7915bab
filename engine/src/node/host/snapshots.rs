//! The thread that writes and serves a node's snapshots, so that no other loop waits for it. It
//! also reads old decrees from the history. Both are for learners that lag.
//!
//! ```text
//!  execution ── image ──┐                                  ┌─► Input ───► replica
//!  replica ──── task ───┴─► snapshot manager, history ─────┴─► Install ─► executor ─► Installed ─► replica
//! ```
//!
//! *Bounds.* At most [`WORK_MAX`] tasks and as many outcomes wait, with about
//! [`ARCHIVED_BYTES_MAX`] of bodies from the archive. [`ArchiveQuestions`] has its own bound. If
//! the queue is full, the node drops the questions of other learners, which retry. It never drops
//! its own replica's tasks, because these are bounded: a few tasks, plus the requested chunks.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tracing::error;
use twostep_net::{WakeUp, queue};

use super::archive_questions::ArchiveQuestions;
use crate::disk::lock;
use crate::execution::executor::Executor;
use crate::execution::snapshot::progress::SnapshotProgress;
use crate::execution::snapshot::{Image, SnapshotManager, SnapshotManagerOutcome};
use crate::execution::state_machine::{ChunkSource, StateMachine, StateTrouble, TroubleKind};
use crate::machine::{ArchiveAnswer, ArchiveTask, Input, SnapshotOutcome, SnapshotTask};
use crate::message::SnapshotCertificate;
use crate::node::NodeError;
use crate::node::order::EpochHistory;
use crate::platform::{Background, Next, Task, Worker};

/// The capacity of the task queue and of the outcome queue.
const WORK_MAX: usize = 256;
/// The thread reads no more of the archive while this many bytes wait for the replica.
const ARCHIVED_BYTES_MAX: usize = 16 << 20;
/// How often a throttled image checks whether the order has caught up. Without this check, its
/// chunks would come in bursts.
const POLL_EVERY: Duration = Duration::from_millis(10);
/// The thread has a lower priority than the node's loops, but still gets a quarter of a busy core.
const NICENESS: i32 = 5;

#[derive(Debug)]
enum SnapshotWork {
    Image {
        image: Box<Image>,
        installations: u64,
    },
    Task(SnapshotTask),
    Archive(ArchiveTask),
}

enum WorkOutcome {
    SnapshotManager(SnapshotManagerOutcome),
    Archive(ArchiveAnswer),
}

/// A snapshot for the executor.
pub(crate) struct Install {
    certificate: Box<SnapshotCertificate>,
    source: Box<dyn ChunkSource + Send>,
}

/// The execution's end of the queue to the thread.
pub(crate) struct ImageSender {
    work: queue::Sender<SnapshotWork>,
    /// How many of the thread's installations the executor has ended.
    installations: u64,
}

impl ImageSender {
    /// If the queue is full, this learner signs no snapshot of this state.
    pub fn send(&self, image: Image) {
        let _ = self.work.send(SnapshotWork::Image {
            image: Box::new(image),
            installations: self.installations,
        });
    }

    /// The executor has ended an installation, with or without success.
    pub fn count_installation(&mut self) {
        self.installations += 1;
    }
}

/// What the thread sends to the loop that runs the replica.
pub(crate) enum FromSnapshots {
    Input(Input<'static>),
    Install(Install),
}

/// The replica's end of the queues to the thread.
pub(crate) struct Snapshots {
    work: queue::Sender<SnapshotWork>,
    outcomes: queue::Receiver<WorkOutcome>,
    /// The local replica's tasks that did not fit in the queue.
    waiting: VecDeque<SnapshotWork>,
    /// Bytes of archived bodies that wait for the replica.
    archived: Arc<AtomicUsize>,
    progress: Arc<Mutex<SnapshotProgress>>,
    worker: Worker,
}

impl Snapshots {
    /// Starts the thread. `waker` wakes the loop that runs the replica.
    pub fn start(
        manager: SnapshotManager,
        history: EpochHistory,
        waker: WakeUp,
    ) -> Result<Snapshots, NodeError> {
        let background = Background::new("snapshots").nice(NICENESS);
        let (work, tasks) = queue::bounded(WORK_MAX, background.waker());
        let (sender, outcomes) = queue::bounded_both(WORK_MAX, waker, background.waker());
        let archived = Arc::new(AtomicUsize::new(0));
        let progress = Arc::new(Mutex::new(manager.progress()));
        let own_waker = background.waker();
        let worker = background.start(SnapshotsTask {
            manager,
            history,
            own_waker,
            archived: Arc::clone(&archived),
            progress: Arc::clone(&progress),
            tasks,
            outcomes: sender,
            unsent: None,
            questions: ArchiveQuestions::default(),
            has_read: false,
            chunk_at: None,
        });
        Ok(Snapshots {
            work,
            outcomes,
            waiting: VecDeque::new(),
            archived,
            progress,
            worker: worker.map_err(NodeError::Thread)?,
        })
    }

    /// Ends the thread, and does not wait for it.
    pub fn stop(&self) {
        self.worker.stop();
    }

    pub fn progress(&self) -> SnapshotProgress {
        *lock(&self.progress)
    }

    /// The queue for the images of the execution.
    pub fn images(&self) -> ImageSender {
        ImageSender {
            work: self.work.clone(),
            installations: 0,
        }
    }

    pub fn read_archive(&mut self, task: ArchiveTask) {
        // A full queue drops the task, and the learner retries.
        let _ = self.work.send(SnapshotWork::Archive(task));
    }

    pub fn perform(&mut self, task: SnapshotTask) {
        let for_others = matches!(task, SnapshotTask::Serve { .. });
        let work = SnapshotWork::Task(task);
        if !self.waiting.is_empty() && !for_others {
            self.waiting.push_back(work);
        } else if let Err(queue::SendError::Full(work)) = self.work.send(work)
            && !for_others
        {
            self.waiting.push_back(work);
        }
    }

    /// Returns the oldest outcome. First queues the tasks that did not fit earlier.
    pub fn receive(&mut self) -> Option<FromSnapshots> {
        // Most turns take this fast path, which avoids moving large values.
        if self.waiting.is_empty() && self.outcomes.is_empty() {
            return None;
        }
        while let Some(work) = self.waiting.pop_front() {
            if let Err(queue::SendError::Full(work)) = self.work.send(work) {
                self.waiting.push_front(work);
                break;
            }
        }
        Some(match self.outcomes.receive()? {
            WorkOutcome::SnapshotManager(SnapshotManagerOutcome::Report(outcome)) => {
                FromSnapshots::Input(Input::Snapshot(outcome))
            }
            WorkOutcome::SnapshotManager(SnapshotManagerOutcome::Install(certificate, source)) => {
                FromSnapshots::Install(Install {
                    certificate,
                    source,
                })
            }
            WorkOutcome::Archive(answer) => {
                self.archived
                    .fetch_sub(body_bytes(&answer), Ordering::Relaxed);
                FromSnapshots::Input(Input::Archive(answer))
            }
        })
    }
}

/// Distinguishes a failure to read the chunks from a failure to parse them.
struct Watched<'a> {
    chunks: &'a mut dyn ChunkSource,
    has_failed: bool,
}

impl ChunkSource for Watched<'_> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> std::io::Result<bool> {
        let next = self.chunks.next(chunk);
        next.inspect_err(|_| self.has_failed = true)
    }
}

impl Install {
    /// Lets `executor` install the snapshot, and returns the outcome for the replica. Returns
    /// `None` if the state machine has failed, because the snapshot may still be intact.
    pub fn install<S: StateMachine>(
        mut self,
        executor: &mut Executor<S>,
    ) -> Option<SnapshotOutcome> {
        let snapshot = &self.certificate.snapshot;
        let mut chunks = Watched {
            chunks: &mut *self.source,
            has_failed: false,
        };
        let installed = executor.install(snapshot, &mut chunks);
        if let Err(why) = &installed
            && !chunks.has_failed
            && executor.trouble().is_none()
        {
            // Every copy has these bytes, so another transfer cannot help.
            executor.fail(StateTrouble {
                kind: TroubleKind::Interrupted,
                what: format!(
                    "this program cannot read the cluster's snapshot after decree {}, in the \
                     directory `snapshots`; start the program, and the `state_machine`, of the \
                     other nodes",
                    snapshot.decree
                ),
                why: why.to_string(),
            });
        }
        if executor.trouble().is_some() {
            return None;
        }
        Some(match installed {
            Ok(()) => SnapshotOutcome::Installed(self.certificate),
            Err(error) => {
                let decree = snapshot.decree;
                error!("the snapshot after decree {decree} cannot be installed: {error}");
                SnapshotOutcome::NotInstalled { decree }
            }
        })
    }
}

impl fmt::Debug for Install {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Install").field(&self.certificate).finish()
    }
}

fn body_bytes(answer: &ArchiveAnswer) -> usize {
    match answer {
        ArchiveAnswer::Values { .. } => 0,
        ArchiveAnswer::Body { body, .. } => body.len(),
    }
}

/// The thread's own state.
struct SnapshotsTask {
    manager: SnapshotManager,
    history: EpochHistory,
    own_waker: WakeUp,
    archived: Arc<AtomicUsize>,
    progress: Arc<Mutex<SnapshotProgress>>,
    tasks: queue::Receiver<SnapshotWork>,
    outcomes: queue::Sender<WorkOutcome>,
    /// The outcome that did not fit in the queue.
    unsent: Option<WorkOutcome>,
    questions: ArchiveQuestions,
    /// Whether the last turn read the archive. If so, other work goes first, so that it cannot
    /// starve.
    has_read: bool,
    /// When the last chunk of an image was begun.
    chunk_at: Option<Instant>,
}

impl Task for SnapshotsTask {
    fn turn(&mut self, now: Instant, is_stopping: bool) -> Next {
        if is_stopping {
            return Next::Never;
        }
        // Backpressure: the thread starts nothing new while the outcome queue is full.
        if !self.send_outcomes() {
            return Next::WhenWoken;
        }
        let rests_until = self
            .chunk_at
            .map(|at| at + self.manager.rest())
            .filter(|until| now < *until);
        if !std::mem::take(&mut self.has_read)
            && let Some(task) = self.questions.take()
        {
            self.read_archive(task);
        } else {
            match self.next_work() {
                Some(SnapshotWork::Image {
                    image,
                    installations,
                }) => self.manager.image_after(installations, *image),
                Some(SnapshotWork::Task(task)) => self.manager.perform(task),
                _ if rests_until.is_none() && self.may_image() => {
                    self.manager.work();
                    self.chunk_at = Some(now);
                }
                _ if let Some(task) = self.questions.take() => self.read_archive(task),
                _ => {
                    return rests_until.map_or(Next::WhenWoken, |until| {
                        Next::At(until.min(now + POLL_EVERY))
                    });
                }
            }
        }
        *lock(&self.progress) = self.manager.progress();
        self.send_outcomes();
        Next::Now
    }
}

impl SnapshotsTask {
    /// Whether an image may be read. A node that starts from the snapshot cannot recreate earlier
    /// notes, so the image waits until the keeper has saved them.
    fn may_image(&mut self) -> bool {
        let decree = self.manager.begin_image();
        decree.is_some_and(|decree| self.history.has_saved(decree, &self.own_waker))
    }

    /// Moves archive questions to their own queue, and returns the first other work.
    fn next_work(&mut self) -> Option<SnapshotWork> {
        for _ in 0..WORK_MAX {
            match self.tasks.receive()? {
                SnapshotWork::Archive(task) => self.questions.add(task),
                work => return Some(work),
            }
        }
        None
    }

    fn read_archive(&mut self, task: ArchiveTask) {
        self.has_read = true;
        if self.archived.load(Ordering::Relaxed) >= ARCHIVED_BYTES_MAX {
            return;
        }
        if let Some(answer) = self.history.answer(task) {
            self.archived
                .fetch_add(body_bytes(&answer), Ordering::Relaxed);
            self.unsent = Some(WorkOutcome::Archive(answer));
        }
    }

    /// Sends all outcomes. Returns false if the queue is full or closed.
    fn send_outcomes(&mut self) -> bool {
        loop {
            let next = || self.manager.outcome().map(WorkOutcome::SnapshotManager);
            let Some(outcome) = self.unsent.take().or_else(next) else {
                return true;
            };
            match self.outcomes.send(outcome) {
                Ok(()) => {}
                Err(queue::SendError::Full(outcome)) => {
                    self.unsent = Some(outcome);
                    return false;
                }
                // The node is shutting down.
                Err(queue::SendError::Closed(_)) => return false,
            }
        }
    }
}
