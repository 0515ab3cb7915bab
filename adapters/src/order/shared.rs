//! What the requests of one gateway share.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout_at;
use twostep_engine::client::SessionPool;

use super::metrics::Metrics;
use super::newest::Newest;
use super::problem::Problem;
use super::sequencer::Sequencer;
use super::shared_tail::SharedTail;

/// Each stream may hold a piece of the order in memory.
pub(super) const STREAMS_MAX: usize = 64;
/// So may each request for the end of the order, and a list of consumers is as large.
const LARGE_READS_MAX: usize = 16;

pub(crate) struct Order {
    pub(super) sessions: Arc<SessionPool>,
    pub(super) streams: Arc<Semaphore>,
    large_reads: Semaphore,
    pub(super) tail: SharedTail,
    pub(super) sequencer: Sequencer,
    pub newest: Newest,
    pub(super) metrics: Arc<Metrics>,
    /// Whether the gateway ends.
    pub(super) is_ending: watch::Sender<bool>,
}

impl Order {
    pub fn new(
        sessions: Arc<SessionPool>,
        metrics: Arc<Metrics>,
        is_ending: watch::Sender<bool>,
    ) -> Arc<Order> {
        Arc::new(Order {
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            large_reads: Semaphore::new(LARGE_READS_MAX),
            tail: SharedTail::new(Arc::clone(&sessions)),
            sequencer: Sequencer::new(Arc::clone(&sessions), is_ending.clone()),
            newest: Newest::new(Arc::clone(&sessions)),
            sessions,
            metrics,
            is_ending,
        })
    }

    pub(super) async fn turn_for_large_read(&self) -> Result<SemaphorePermit<'_>, Problem> {
        let turn = timeout_at(self.sessions.deadline().into(), self.large_reads.acquire()).await;
        let busy = || Problem::unavailable("this gateway has too many such requests; try again");
        turn.ok().and_then(Result::ok).ok_or_else(busy)
    }
}
