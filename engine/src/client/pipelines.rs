//! Runs the pipelines of a client's producers on its loop, and completes their futures.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot, watch};
use twostep_net::WakeUp;

use super::backlog::Queued;
use super::compressor::Compressor;
use super::fates::{AwaitedFate, Fates};
use super::pipeline::{Fate, Pipeline, Settled};
use super::records::draft::Draft;
use super::{ClientCore, SessionHandle};
use crate::disk::lock;
use crate::execution::producers::wire::{Generation, Refusal};
use crate::types::Time;

/// What the unsettled operations of all producers of one client may take. Bytes.
const CAPACITY_BYTES: u32 = 32 << 20;
/// What an operation counts beside its bytes: its header, its future, and what its caller keeps with that.
const OPERATION_BYTES: usize = 192;
/// While a pipeline gathers a batch, only this many more bytes wake the loop.
const GATHERED_BYTES: usize = 128 << 10;
/// The other calls of a client count their tokens from 0.
const FIRST_TOKEN: u64 = 1 << 63;

/// Asks the loop to run a pipeline.
pub(super) struct NewPipeline {
    pub name: String,
    pub generation: Generation,
    pub next: u64,
    pub may_compress: bool,
    pub session: SessionHandle,
    pub answer: oneshot::Sender<PipelineHandle>,
    pub _permit: OwnedSemaphorePermit,
}

/// Why a pipeline takes no more operations.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Refused(Refusal),
    Stopped,
}

/// The caller's side of a pipeline. Dropping it ends the pipeline.
#[derive(Debug)]
pub(super) struct PipelineHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    capacity: Arc<Semaphore>,
    progress: watch::Sender<Progress>,
    waker: WakeUp,
}

#[derive(Debug)]
struct State {
    pipeline: Pipeline,
    fates: Fates,
    /// What its operations have taken from the capacity.
    permits: usize,
    /// The loop wants a turn once they have taken more.
    wake_above: usize,
    next: u64,
    is_stopped: bool,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// All operations below this sequence are appended.
    appended: u64,
    /// The fate of the next one, if it has failed.
    failure: Option<Fate>,
}

impl PipelineHandle {
    /// The sequence of the next operation.
    pub fn next(&self) -> u64 {
        lock(&self.0.state).next
    }

    /// Waits until there is capacity for an operation of this length. A huge one takes all of it.
    pub async fn reserve(&self, bytes: usize) -> SemaphorePermit<'_> {
        let cost = u32::try_from(bytes + OPERATION_BYTES)
            .map_or(CAPACITY_BYTES, |cost| cost.min(CAPACITY_BYTES));
        match self.0.capacity.try_acquire_many(cost) {
            Ok(permits) => permits,
            Err(_) => self
                .0
                .capacity
                .acquire_many(cost)
                .await
                .expect("nobody closes the capacity"),
        }
    }

    pub fn push(
        &self,
        queued: &Queued<'_>,
        reserved: SemaphorePermit<'_>,
    ) -> Result<AwaitedFate, End> {
        let mut state = lock(&self.0.state);
        if let Some(refusal) = state.pipeline.refusal() {
            return Err(End::Refused(refusal));
        } else if state.is_stopped {
            return Err(End::Stopped);
        }
        state.permits += reserved.num_permits();
        reserved.forget();
        state.next += 1;
        state.pipeline.push_queued(queued);
        let fate = state.fates.add();
        if state.permits > state.wake_above {
            state.wake_above = usize::MAX;
            drop(state);
            self.0.waker.wake();
        }
        Ok(fate)
    }

    /// Ends the pipeline in place of the next operation, so that no later one leaves a gap.
    pub fn end_at_quota(&self) {
        lock(&self.0.state).pipeline.on_quota_full();
        self.0.waker.wake();
    }

    /// Waits for the operations below `end`. Returns the fate of the first one that has failed.
    pub async fn failure_below(&self, end: u64) -> Option<Fate> {
        let mut progress = self.0.progress.subscribe();
        let progress = progress
            .wait_for(|now| now.appended >= end || now.failure.is_some())
            .await;
        let progress = *progress.expect("this handle keeps the sender");
        progress.failure.filter(|_| progress.appended < end)
    }
}

impl Shared {
    fn compress(&self, token: u64, draft: Draft) {
        let call = draft.compressed();
        lock(&self.state).pipeline.on_compressed(token, draft, call);
        self.waker.wake();
    }
}

impl Drop for PipelineHandle {
    fn drop(&mut self) {
        lock(&self.0.state).is_stopped = true;
        self.0.waker.wake();
    }
}

/// The loop's side of all pipelines.
pub(super) struct Pipelines {
    /// By their first tokens.
    running: BTreeMap<u64, Running>,
    next_token: u64,
    capacity: Arc<Semaphore>,
    waker: WakeUp,
    compressor: Compressor,
}

struct Running {
    shared: Arc<Shared>,
    due: Option<Time>,
}

impl Pipelines {
    pub fn new(waker: WakeUp) -> Pipelines {
        Pipelines {
            running: BTreeMap::new(),
            next_token: FIRST_TOKEN,
            capacity: Arc::new(Semaphore::new(CAPACITY_BYTES as usize)),
            waker,
            compressor: Compressor::default(),
        }
    }

    pub fn start(&mut self, new: NewPipeline) {
        let mut state = State {
            pipeline: Pipeline::new(
                &new.name,
                new.generation,
                new.next,
                Some(new.session),
                self.next_token,
            ),
            fates: Fates::default(),
            permits: 0,
            wake_above: 0,
            next: new.next,
            is_stopped: false,
        };
        state.pipeline.allow_compression(new.may_compress);
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            capacity: Arc::clone(&self.capacity),
            progress: watch::Sender::new(Progress {
                appended: new.next,
                failure: None,
            }),
            waker: self.waker.clone(),
        });
        // If the future is gone, the handle drops, and the next turn ends the pipeline.
        let _ = new.answer.send(PipelineHandle(Arc::clone(&shared)));
        self.running
            .insert(self.next_token, Running { shared, due: None });
        self.next_token += Pipeline::TOKENS;
    }

    /// Gives an outcome to the pipeline that has made the call with this token. False if none has.
    pub fn tell(&mut self, token: u64, outcome: impl FnOnce(&mut Pipeline)) -> bool {
        let Some(running) = self.running.get_mut(&(token - token % Pipeline::TOKENS)) else {
            return false;
        };
        let pipeline = &mut lock(&running.shared.state).pipeline;
        outcome(pipeline);
        running.due = pipeline.deadline();
        true
    }

    /// Ends the pipelines that have operations to append. An idle one may wait until room returns.
    pub fn on_quota_full(&mut self) {
        for running in self.running.values() {
            let pipeline = &mut lock(&running.shared.state).pipeline;
            if pipeline.bytes_with(OPERATION_BYTES) > 0 {
                pipeline.on_quota_full();
            }
        }
    }

    pub fn turn(&mut self, core: &mut ClientCore, now: Time) {
        let compressor = &mut self.compressor;
        self.running
            .retain(|_, running| running.turn(core, compressor, now));
    }

    pub fn deadline(&self) -> Option<Time> {
        self.running
            .values()
            .filter_map(|running| running.due)
            .min()
    }
}

impl Running {
    /// Returns whether the pipeline continues.
    fn turn(&mut self, core: &mut ClientCore, compressor: &mut Compressor, now: Time) -> bool {
        let mut state = lock(&self.shared.state);
        let settled = Vec::from_iter(std::iter::from_fn(|| state.pipeline.take_settled()));
        let held = state.pipeline.bytes_with(OPERATION_BYTES);
        let has_ended = state.is_stopped || held == 0 && state.pipeline.refusal().is_some();
        if has_ended {
            state.pipeline.close(core);
        } else {
            state.pipeline.turn(core, now);
        }
        while let Some((token, draft)) = state.pipeline.take_draft() {
            if compressor.start() {
                let shared = Arc::clone(&self.shared);
                compressor.run(move || shared.compress(token, draft));
            } else {
                state.pipeline.on_compressed(token, draft, None);
            }
        }
        self.due = state.pipeline.deadline();
        state.wake_above = if state.pipeline.is_gathering() {
            held + GATHERED_BYTES
        } else {
            0
        };
        if !settled.is_empty() {
            self.publish(state, &settled, held);
        }
        !has_ended
    }

    /// Completes futures, and frees all capacity above `held`.
    fn publish(&self, mut state: MutexGuard<'_, State>, settled: &[Settled], held: usize) {
        let mut wakers = Vec::new();
        for one in settled {
            state.fates.settle(*one, &mut wakers);
        }
        let freed = state.permits.saturating_sub(held);
        state.permits -= freed;
        drop(state);
        self.shared.capacity.add_permits(freed);
        self.shared.progress.send_modify(|progress| {
            for one in settled {
                match one.fate {
                    _ if progress.failure.is_some() => {}
                    Fate::Appended(_) => progress.appended += one.count as u64,
                    failure => progress.failure = Some(failure),
                }
            }
        });
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        state.is_stopped = true;
        let rest = Settled {
            count: state.fates.len(),
            fate: Fate::Unknown,
            offset: None,
        };
        self.publish(state, &[rest], 0);
    }
}
