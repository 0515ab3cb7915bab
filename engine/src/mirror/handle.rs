//! What other threads see of a mirror.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::Notify;
use tracing::warn;

use super::error::MirrorError;
use crate::client::{Answer, ReadError};
use crate::disk::lock;
use crate::execution::state_machine::StateMachine;
use crate::order::reader::Reader;
use crate::order::replay::Replay;
use crate::types::{Decree, Digest};

/// A mirror is ready if it had, within this time, all decrees that the learners had a moment before.
const CURRENT_WITHIN: Duration = Duration::from_secs(5);

/// How far a mirror has come.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct MirrorStatus {
    /// Why it does not follow the cluster closely. None if it is ready.
    pub not_ready: Option<String>,
    /// The newest decree in its state.
    pub executed: u64,
    /// How many more the learners had when it last asked. None until f+1 have answered.
    pub behind: Option<u64>,
    /// How long ago the learners had no more than it has now. None if it was never current.
    pub behind_s: Option<f64>,
    /// The newest certified checkpoint that has the same results as the mirror.
    pub checked: u64,
    /// The operations that this process has executed.
    pub operations: u64,
    /// The agreed time of `executed`, since 1970.
    pub agreed_time_s: f64,
    /// The digest of all replies up to `executed`, as `results` in the status of a node.
    pub results: String,
}

/// Asks and stops a [`Mirror`](super::Mirror). Cheap to clone.
pub struct MirrorHandle<S: StateMachine>(Arc<Shared<S>>);

struct Shared<S: StateMachine> {
    replay: Mutex<Replay<S>>,
    progress: Mutex<Progress>,
    stop: Notify,
}

#[derive(Default)]
struct Progress {
    status: MirrorStatus,
    /// A decree that the learners had, and when. The mirror does not have it yet.
    goal: Option<(u64, Instant)>,
    reached: Option<u64>,
    current_at: Option<Instant>,
    waits_for: Option<String>,
    /// Whether it has installed a snapshot, or has once had all decrees of the learners.
    has_state: bool,
    has_ended: bool,
}

impl<S: StateMachine> Clone for MirrorHandle<S> {
    fn clone(&self) -> MirrorHandle<S> {
        MirrorHandle(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> MirrorHandle<S> {
    pub(super) fn new(replay: Replay<S>) -> MirrorHandle<S> {
        let (replay, progress) = (Mutex::new(replay), Mutex::default());
        MirrorHandle(Arc::new(Shared {
            replay,
            progress,
            stop: Notify::new(),
        }))
    }

    /// Asks the mirror's own state, which may be [behind](Self::status). It waits for the decree that
    /// is being executed.
    ///
    /// # Errors
    /// `NoAnswer` if the state machine has none or the mirror has no state yet, and `Stopped` once the mirror has ended.
    pub fn query(&self, question: &[u8]) -> Result<Answer, ReadError> {
        let replay = self.replay();
        if lock(&self.0.progress).has_ended {
            return Err(ReadError::Stopped);
        }
        let reply = self.has_state().then(|| replay.executor.query(question));
        let reply = reply.flatten().ok_or(ReadError::NoAnswer)?;
        Ok(Answer {
            decree: replay.executor.executed(),
            reply,
        })
    }

    /// The newest decree, and [`StateMachine::digest`] after it. This may read the whole state.
    pub fn digest(&self) -> (Decree, Digest) {
        let replay = self.replay();
        (
            replay.executor.executed(),
            replay.executor.machine().digest(),
        )
    }

    /// How far the mirror has come. This never waits for the state machine.
    pub fn status(&self) -> MirrorStatus {
        let progress = lock(&self.0.progress);
        let behind = progress
            .reached
            .map(|reached| reached.saturating_sub(progress.status.executed));
        let since = progress.current_at.map(|at| at.elapsed());
        let late = || match behind {
            _ if since.is_some_and(|since| since <= CURRENT_WITHIN) => None,
            Some(behind @ 1..) => Some(format!("the mirror is {behind} decrees behind")),
            _ => {
                Some("too few learners answer, or the mirror is still loading its state".to_owned())
            }
        };
        MirrorStatus {
            not_ready: progress.waits_for.clone().or_else(late),
            behind,
            behind_s: since.map(|since| since.as_secs_f64()),
            ..progress.status.clone()
        }
    }

    /// Lets [`Mirror::run`](super::Mirror::run) save the state and return.
    pub fn stop(&self) {
        self.0.stop.notify_one();
    }

    pub(super) async fn stopped(&self) {
        self.0.stop.notified().await;
    }

    pub(super) fn replay(&self) -> MutexGuard<'_, Replay<S>> {
        lock(&self.0.replay)
    }

    /// The learners have just said how far they are.
    pub(super) fn on_survey(&self, reader: &Reader) {
        let mut progress = lock(&self.0.progress);
        progress.reached = reader.reached;
        let end = reader.reached.filter(|_| !reader.may_be_far_behind());
        progress.goal = progress.goal.or(end.map(|end| (end, Instant::now())));
    }

    pub(super) fn has_state(&self) -> bool {
        lock(&self.0.progress).has_state
    }

    pub(super) fn on_installed(&self) {
        lock(&self.0.progress).has_state = true;
        self.publish();
    }

    pub(super) fn publish(&self) {
        let replay = self.replay();
        let (executor, mut progress) = (&replay.executor, lock(&self.0.progress));
        let executed = executor.executed().0;
        if let Some((_, at)) = progress.goal.take_if(|(goal, _)| *goal <= executed) {
            (progress.current_at, progress.has_state) = (Some(at), true);
        }
        progress.waits_for = None;
        progress.status = MirrorStatus {
            executed,
            checked: replay.checked.0,
            operations: executor.operations(),
            agreed_time_s: Duration::from_nanos(executor.time().0).as_secs_f64(),
            results: executor.results().to_string(),
            ..MirrorStatus::default()
        };
    }

    /// Logs each new reason.
    pub(super) fn waits(&self, why: &str) {
        if lock(&self.0.progress)
            .waits_for
            .replace(why.to_owned())
            .as_deref()
            != Some(why)
        {
            warn!("the mirror waits: {why}");
        }
    }

    pub(super) fn end(&self, error: Option<&MirrorError>) {
        let mut progress = lock(&self.0.progress);
        progress.has_ended = true;
        progress.waits_for =
            Some(error.map_or_else(|| "the mirror has ended".to_owned(), ToString::to_string));
    }
}
