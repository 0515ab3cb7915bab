//! Runs the pipelines of a client's producers on its loop, and completes their futures.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use twostep_net::WakeUp;

use super::pipeline::{Fate, Pipeline, Settled};
use super::{ClientCore, SessionHandle};
use crate::disk::lock;
use crate::execution::producers::wire::{Generation, Refusal};
use crate::types::Time;

/// What the unsettled operations of all producers of one client may take. Bytes.
const CAPACITY_BYTES: u32 = 32 << 20;
/// What an operation takes beside its bytes: its header, its future, and its places in the queues.
const OPERATION_BYTES: usize = 192;
/// While a pipeline gathers a batch, only this many more bytes wake the loop.
const GATHERED_BYTES: usize = 64 << 10;
/// An empty queue keeps memory for this many operations.
const KEPT_MAX: usize = 64;
/// The other calls of a client count their tokens from 0.
const FIRST_TOKEN: u64 = 1 << 63;

/// Asks the loop to run a pipeline.
pub(super) struct NewPipeline {
    pub name: String,
    pub generation: Generation,
    pub next: u64,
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
    queue: Mutex<Queue>,
    capacity: Arc<Semaphore>,
    progress: watch::Sender<Progress>,
    waker: WakeUp,
}

#[derive(Debug, Default)]
struct Queue {
    operations: Vec<(Vec<u8>, Waiter)>,
    bytes: usize,
    /// The loop wants a turn once the queue has more bytes.
    wake_above: usize,
    next: u64,
    end: Option<End>,
}

#[derive(Debug)]
struct Waiter {
    fate: oneshot::Sender<Fate>,
    cost: u32,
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
        lock(&self.0.queue).next
    }

    /// Waits for capacity, and queues the operation.
    pub async fn push(&self, operation: Vec<u8>) -> Result<oneshot::Receiver<Fate>, End> {
        let cost = u32::try_from(operation.capacity() + OPERATION_BYTES)
            .map_or(CAPACITY_BYTES, |cost| cost.min(CAPACITY_BYTES));
        let permits = match self.0.capacity.try_acquire_many(cost) {
            Ok(permits) => permits,
            Err(_) => self
                .0
                .capacity
                .acquire_many(cost)
                .await
                .expect("nobody closes the capacity"),
        };
        let (fate, settled) = oneshot::channel();
        let mut queue = lock(&self.0.queue);
        if let Some(end) = queue.end {
            return Err(end);
        }
        permits.forget();
        queue.next += 1;
        queue.bytes += cost as usize;
        queue.operations.push((operation, Waiter { fate, cost }));
        if queue.bytes > queue.wake_above {
            queue.wake_above = usize::MAX;
            drop(queue);
            self.0.waker.wake();
        }
        Ok(settled)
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

impl Drop for PipelineHandle {
    fn drop(&mut self) {
        lock(&self.0.queue).end = Some(End::Stopped);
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
}

struct Running {
    pipeline: Pipeline,
    /// One for each operation in the pipeline.
    waiters: VecDeque<Waiter>,
    shared: Arc<Shared>,
}

impl Pipelines {
    pub fn new(waker: WakeUp) -> Pipelines {
        Pipelines {
            running: BTreeMap::new(),
            next_token: FIRST_TOKEN,
            capacity: Arc::new(Semaphore::new(CAPACITY_BYTES as usize)),
            waker,
        }
    }

    pub fn start(&mut self, new: NewPipeline) {
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue {
                next: new.next,
                ..Queue::default()
            }),
            capacity: Arc::clone(&self.capacity),
            progress: watch::Sender::new(Progress {
                appended: new.next,
                failure: None,
            }),
            waker: self.waker.clone(),
        });
        // If the future is gone, the handle drops, and the next turn ends the pipeline.
        let _ = new.answer.send(PipelineHandle(Arc::clone(&shared)));
        let pipeline = Pipeline::new(
            &new.name,
            new.generation,
            new.next,
            Some(new.session),
            self.next_token,
        );
        self.running.insert(
            self.next_token,
            Running {
                pipeline,
                waiters: VecDeque::new(),
                shared,
            },
        );
        self.next_token += Pipeline::TOKENS;
    }

    /// The pipeline that has made the call with this token, if any.
    pub fn of_token(&mut self, token: u64) -> Option<&mut Pipeline> {
        let running = self.running.get_mut(&(token - token % Pipeline::TOKENS))?;
        Some(&mut running.pipeline)
    }

    pub fn turn(&mut self, core: &mut ClientCore, now: Time) {
        self.running.retain(|_, running| {
            let continues = running.turn(core, now);
            if !continues {
                running.pipeline.close(core);
            }
            continues
        });
    }

    pub fn deadline(&self) -> Option<Time> {
        self.running
            .values()
            .filter_map(|running| running.pipeline.deadline())
            .min()
    }
}

impl Running {
    /// Returns whether the pipeline continues.
    fn turn(&mut self, core: &mut ClientCore, now: Time) -> bool {
        let mut queue = lock(&self.shared.queue);
        if let Some(End::Stopped) = queue.end {
            drop(queue);
            self.settle_all();
            return false;
        }
        queue.end = self.pipeline.refusal().map(End::Refused);
        queue.bytes = 0;
        let operations = std::mem::take(&mut queue.operations);
        drop(queue);
        for (operation, waiter) in operations {
            self.pipeline.push(operation);
            self.waiters.push_back(waiter);
        }
        self.settle_all();
        self.pipeline.turn(core, now);
        let mut queue = lock(&self.shared.queue);
        queue.wake_above = if self.pipeline.is_gathering() {
            GATHERED_BYTES
        } else {
            0
        };
        if queue.bytes > queue.wake_above {
            self.shared.waker.wake();
        }
        self.pipeline.refusal().is_none() || !self.waiters.is_empty()
    }

    fn settle_all(&mut self) {
        while let Some(settled) = self.pipeline.take_settled() {
            self.settle(settled);
        }
        if self.waiters.is_empty() {
            self.waiters.shrink_to(KEPT_MAX);
        }
    }

    fn settle(&mut self, settled: Settled) {
        let mut fate = settled.fate;
        let mut freed = 0;
        for waiter in self.waiters.drain(..settled.count) {
            // The future may be gone.
            let _ = waiter.fate.send(fate);
            freed += waiter.cost as usize;
            if let Fate::Appended(place) = &mut fate {
                place.index += 1;
            }
        }
        self.shared.capacity.add_permits(freed);
        self.shared.progress.send_modify(|progress| match fate {
            _ if progress.failure.is_some() => {}
            Fate::Appended(_) => progress.appended += settled.count as u64,
            failure => progress.failure = Some(failure),
        });
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut queue = lock(&self.shared.queue);
        queue.end.get_or_insert(End::Stopped);
        self.waiters.extend(
            std::mem::take(&mut queue.operations)
                .into_iter()
                .map(|(_, waiter)| waiter),
        );
        drop(queue);
        self.settle(Settled {
            count: self.waiters.len(),
            fate: Fate::Unknown,
        });
    }
}
