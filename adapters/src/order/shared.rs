//! What the requests of one gateway share.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::select;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout_at;
use twostep_engine::__private::consumers::CommitJoiner;
use twostep_engine::__private::{Admission, until_revoked};
use twostep_engine::client::SessionPool;

use super::ends::Ends;
use super::lease::LeasePool;
use super::metrics::Metrics;
use super::newest::Newest;
use super::problem::Problem;
use super::sequencer::Sequencer;
use super::shared_tail::SharedTail;

/// Each stream may hold a slice of text without waiting for memory.
pub(super) const STREAMS_MAX: usize = 64;
/// Lists and searches for a time ask many questions.
const LARGE_READS_MAX: usize = 16;
/// The shared tail gets this much of any budget, and so do the streams that lag.
const SHARE_BYTES_MIN: usize = 4 << 20;
/// With their text, the shared tail then holds about 14 MB of operations.
const TAIL_BYTES_MAX: usize = 32 << 20;

pub(crate) struct Order {
    pub sessions: Arc<SessionPool>,
    pub(super) streams: Arc<Semaphore>,
    pub large_reads: Semaphore,
    pub(super) commits: CommitJoiner,
    pub(super) ends: Ends,
    pub(super) leases: LeasePool,
    pub(super) tail: SharedTail,
    pub sequencer: Sequencer,
    pub newest: Newest,
    pub metrics: Arc<Metrics>,
    /// Whether the gateway ends.
    pub is_ending: watch::Sender<bool>,
}

impl Order {
    pub fn new(
        sessions: Arc<SessionPool>,
        metrics: Arc<Metrics>,
        is_ending: watch::Sender<bool>,
    ) -> Arc<Order> {
        let half = crate::budget::bytes_max() / 2;
        let tail_bytes = (half / 2).clamp(SHARE_BYTES_MIN, TAIL_BYTES_MAX);
        let newest = Newest::new(Arc::clone(&sessions));
        Arc::new(Order {
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            large_reads: Semaphore::new(LARGE_READS_MAX),
            commits: CommitJoiner::new(Arc::clone(&sessions)),
            ends: Ends::default(),
            leases: LeasePool::new(half.saturating_sub(tail_bytes).max(SHARE_BYTES_MIN)),
            tail: SharedTail::new(Arc::clone(&sessions), newest.clone(), tail_bytes),
            sequencer: Sequencer::new(Arc::clone(&sessions), is_ending.clone()),
            newest,
            sessions,
            metrics,
            is_ending,
        })
    }

    /// Waits until a stream with this admission must end, and returns why.
    pub(super) async fn interruption(&self, admission: Option<Admission>) -> Problem {
        let mut is_ending = self.is_ending.subscribe();
        let ends = pin!(is_ending.wait_for(|ends| *ends).map(|_| Problem::ending()));
        let revoked = pin!(until_revoked(self.sessions.client()).map(Problem::revoked));
        let withdrawn = pin!(Admission::withdrawal(admission).map(|()| Problem::withdrawn()));
        let refused = select(revoked, withdrawn).map(|first| first.factor_first().0);
        select(ends, refused).await.factor_first().0
    }

    pub(super) async fn turn_for_large_read(&self) -> Result<SemaphorePermit<'_>, Problem> {
        let turn = timeout_at(self.sessions.deadline().into(), self.large_reads.acquire()).await;
        let busy = || Problem::unavailable("this gateway has too many such requests; try again");
        turn.ok().and_then(Result::ok).ok_or_else(busy)
    }
}
