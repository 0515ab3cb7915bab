//! How far the chain of an ABCI application is. The figures travel among the counters of a status.

use std::time::Duration;

use super::status::NodeStatus;

/// The progress, and for how long the chain stands still.
pub(crate) type Report = (ChainProgress, Option<Duration>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainProgress {
    pub height: u64,
    pub mempool_txs: u64,
    pub mempool_bytes: u64,
}

impl ChainProgress {
    pub(crate) const COUNTERS: [&str; 3] =
        ["chain.height", "chain.mempool_txs", "chain.mempool_bytes"];

    pub(crate) fn counters(self) -> impl Iterator<Item = (&'static str, u64)> {
        Self::COUNTERS
            .into_iter()
            .zip([self.height, self.mempool_txs, self.mempool_bytes])
    }

    pub fn of(status: &NodeStatus) -> Option<ChainProgress> {
        let [height, txs, bytes] = Self::COUNTERS.map(|name| status.counters.get(name).copied());
        Some(ChainProgress {
            height: height?,
            mempool_txs: txs?,
            mempool_bytes: bytes?,
        })
    }
}
