//! Keeps the history that is on its way to clients within its share of the memory budget.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::order::messages::PIECE_BYTES_MAX;

/// All loops of a node share it.
pub(super) struct HistoryShare {
    pub bytes: AtomicUsize,
    pub bytes_max: usize,
}

/// What the links of one loop take: a whole piece for each open question, and all that they have not sent.
pub(super) struct LinkCharges<L> {
    share: Arc<HistoryShare>,
    /// The open questions of each link that takes anything.
    open: BTreeMap<L, usize>,
    charged: usize,
}

impl<L: Copy + Ord> LinkCharges<L> {
    pub fn new(share: Arc<HistoryShare>) -> Self {
        LinkCharges {
            share,
            open: BTreeMap::new(),
            charged: 0,
        }
    }

    /// A link that takes nothing always gets a piece, so clients that do not read cannot starve the others.
    pub fn admits(&self, link: L, queued_bytes: usize) -> bool {
        self.share.bytes.load(Relaxed) < self.share.bytes_max
            || queued_bytes == 0 && self.open.get(&link).is_none_or(|open| *open == 0)
    }

    pub fn on_question(&mut self, link: L) {
        *self.open.entry(link).or_default() += 1;
        self.charge(self.charged + PIECE_BYTES_MAX);
    }

    pub fn on_answer(&mut self, link: L) {
        *self.open.get_mut(&link).expect("its question was open") -= 1;
    }

    pub fn recount(&mut self, queued_bytes: impl Fn(L) -> usize) {
        if self.open.is_empty() {
            return;
        }
        let mut sum = 0;
        self.open.retain(|link, open| {
            let bytes = *open * PIECE_BYTES_MAX + queued_bytes(*link);
            sum += bytes;
            bytes > 0
        });
        self.charge(sum);
    }

    fn charge(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.charged, bytes);
        self.share
            .bytes
            .fetch_add(bytes.wrapping_sub(before), Relaxed);
    }
}

impl<L> Drop for LinkCharges<L> {
    fn drop(&mut self) {
        self.share.bytes.fetch_sub(self.charged, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_link_fills_the_share_of_all_loops_but_starves_nobody() {
        let share = Arc::new(HistoryShare {
            bytes: 0.into(),
            bytes_max: 2 * PIECE_BYTES_MAX,
        });
        let [mut stalled, mut other] = [(); 2].map(|()| LinkCharges::new(Arc::clone(&share)));
        for _ in 0..2 {
            assert!(stalled.admits('s', 0));
            stalled.on_question('s');
        }
        (0..2).for_each(|_| stalled.on_answer('s'));
        stalled.recount(|_| 2 * PIECE_BYTES_MAX);
        assert!(!stalled.admits('s', 1) && other.admits('o', 0));
        other.on_question('o');
        assert!(!other.admits('o', 0));
        stalled.recount(|_| 0);
        assert!(other.admits('o', 0));
        drop(other);
        assert_eq!(share.bytes.load(Relaxed), 0);
    }
}
