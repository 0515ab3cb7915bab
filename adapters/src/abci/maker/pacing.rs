//! When waiting transactions make a block due, and how many of them the application gets.

use std::time::{Duration, Instant};

use crate::abci::desk::Served;
use crate::abci::mempool::{Entry, Mempool};
use crate::abci::room::Room;
use crate::abci::shared::EMPTY_AFTER;

/// Transactions still come if one was checked within this time.
const FLOWS_WITHIN: Duration = Duration::from_millis(30);
/// While they do, the next block waits this many times as long as the last one took, up to a bound.
const GATHER_FACTOR: u32 = 4;
const GATHER_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Pacing {
    /// Until then, the block after this height waits for more transactions.
    gathers: Option<(i64, Instant)>,
    all_txs_omitted_at: Option<Instant>,
    avoids_large_blocks: bool,
}

impl Pacing {
    /// The links were too slow for a large block, or the order had no room for it.
    pub fn on_large_block_failed(&mut self) {
        self.avoids_large_blocks = true;
    }

    /// After such a failure the application gets about one batch at a time, until the backlog is gone.
    pub fn offer_max(&mut self, mempool: &Mempool, room: Room) -> Option<usize> {
        let mut bytes = 0;
        let fills = |(before, entry): (usize, &Entry)| {
            bytes += entry.tx.len();
            room.is_nearly_filled_by(before + 1, bytes)
        };
        let count = self
            .avoids_large_blocks
            .then(|| mempool.offered().enumerate().position(fills))?;
        self.avoids_large_blocks = count.is_some();
        count.map(|count| count.max(1))
    }

    /// This learner has made the block of this height. `is_loaded`: more transactions wait.
    pub fn on_made(&mut self, height: i64, took: Duration, is_loaded: bool, now: Instant) {
        let pause = (took * GATHER_FACTOR).min(GATHER_MAX);
        self.gathers = is_loaded.then_some((height, now + pause));
        self.all_txs_omitted_at = None;
    }

    /// The application has taken none of the transactions that waited at this time.
    pub fn on_all_omitted(&mut self, at: Instant) {
        (self.gathers, self.all_txs_omitted_at) = (None, Some(at));
    }

    /// `empty_at`: when a block is due even without transactions.
    pub fn due_at(
        &self,
        (newest, empty_at): (&Served, Option<Instant>),
        (mempool, room): (&Mempool, Room),
        now: Instant,
    ) -> Option<Instant> {
        if mempool.waits_since().is_none() {
            return empty_at;
        }
        if self.all_txs_omitted_at > mempool.grown_at {
            let again_at = newest.since + EMPTY_AFTER;
            return Some(empty_at.map_or(again_at, |at| at.min(again_at)));
        }
        let entries = mempool.entries();
        match self.gathers {
            // A block holds up CheckTx, so without a pause it would have one transaction of each sender.
            Some((height, until))
                if height == newest.header.height
                    && !room.is_nearly_filled_by(entries.len(), mempool.bytes()) =>
            {
                let is_checking = entries.back().is_some_and(|entry| entry.gas.is_none());
                let grown_at = mempool.grown_at.filter(|_| !is_checking).unwrap_or(now);
                Some(until.min(newest.since.max(grown_at) + FLOWS_WITHIN))
            }
            _ => Some(newest.since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abci::proposal::tests::signers;

    #[test]
    fn after_a_failed_large_block_offers_are_small_until_the_backlog_is_gone() {
        let (mut backlog, room) = (Mempool::default(), Room::of(&signers(0), 0));
        for name in 0..20 {
            backlog.admit(
                ([name; 32], 0),
                &vec![name; 50_000].into(),
                (1 << 20, 0),
                Instant::now(),
            );
        }
        backlog.retain_from(0, |entry| entry.gas.replace(0).is_none());
        let mut pacing = Pacing::default();
        assert_eq!(pacing.offer_max(&backlog, room), None);
        pacing.on_large_block_failed();
        let limits = [&backlog, &backlog, &Mempool::default(), &backlog]
            .map(|it| pacing.offer_max(it, room));
        assert_eq!(limits, [Some(3), Some(3), None, None]);
    }
}
