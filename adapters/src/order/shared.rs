//! What the requests of one gateway share.

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};
use twostep_engine::client::SessionPool;

use super::metrics::Metrics;
use super::newest::Newest;
use super::sequencer::Sequencer;
use super::shared_tail::SharedTail;

/// Each stream may hold a piece of the order in memory.
pub(super) const STREAMS_MAX: usize = 64;

pub(crate) struct Order {
    pub(super) sessions: Arc<SessionPool>,
    pub(super) streams: Arc<Semaphore>,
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
            tail: SharedTail::new(Arc::clone(&sessions)),
            sequencer: Sequencer::new(Arc::clone(&sessions), is_ending.clone()),
            newest: Newest::new(Arc::clone(&sessions)),
            sessions,
            metrics,
            is_ending,
        })
    }
}
