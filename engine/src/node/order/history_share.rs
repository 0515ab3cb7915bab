//! Keeps the history in flight to clients within its share of the memory budget.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::order::links::Asked;
use crate::order::messages::{PIECE_BYTES_MAX, Topic};

/// The bytes that a question is charged. Only bulk transfers count, so a full share never delays
/// the questions with which a client verifies other nodes' answers.
pub(super) fn history_bytes(asked: Asked) -> usize {
    match asked {
        Asked::Question(one) if matches!(one.topic, Topic::Decrees | Topic::Chunks) => {
            one.bytes_max.clamp(1, PIECE_BYTES_MAX)
        }
        Asked::Question(_) | Asked::Inquiry(_) => 0,
    }
}

/// The memory budget for history, which all loops of a node share.
pub(super) struct HistoryShare {
    pub bytes: AtomicUsize,
    pub bytes_max: usize,
}

/// One loop's use of the share: the bytes that open questions ask for, plus the unsent bytes of
/// their links.
pub(super) struct LinkCharges<L> {
    share: Arc<HistoryShare>,
    /// The bytes that each charged link has asked for.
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

    /// Whether the link may ask for another piece. Each link may always have one piece in flight,
    /// even behind a few replies. So clients that do not read cannot starve the others.
    pub fn admits(&self, link: L, queued_bytes: usize) -> bool {
        self.share.bytes.load(Relaxed) < self.share.bytes_max
            || queued_bytes < PIECE_BYTES_MAX && self.open.get(&link).is_none_or(|open| *open == 0)
    }

    pub fn on_question(&mut self, link: L, bytes: usize) {
        if bytes > 0 {
            *self.open.entry(link).or_default() += bytes;
            self.charge(self.charged + bytes);
        }
    }

    pub fn on_answer(&mut self, link: L, bytes: usize) {
        if bytes > 0 {
            *self.open.get_mut(&link).expect("its question was open") -= bytes;
        }
    }

    pub fn recount(&mut self, queued_bytes: impl Fn(L) -> usize) {
        if self.open.is_empty() {
            return;
        }
        let mut sum = 0;
        self.open.retain(|link, open| {
            let bytes = *open + queued_bytes(*link);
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
            stalled.on_question('s', PIECE_BYTES_MAX);
        }
        (0..2).for_each(|_| stalled.on_answer('s', PIECE_BYTES_MAX));
        stalled.recount(|_| 2 * PIECE_BYTES_MAX);
        assert!(!stalled.admits('s', PIECE_BYTES_MAX) && other.admits('o', 100));
        other.on_question('o', PIECE_BYTES_MAX);
        assert!(!other.admits('o', 0));
        stalled.recount(|_| 0);
        assert!(other.admits('o', 0));
        drop(other);
        // A link that asks for no history pays nothing for its other traffic.
        stalled.on_question('s', 0);
        stalled.recount(|_| PIECE_BYTES_MAX);
        assert_eq!(share.bytes.load(Relaxed), 0);
    }
}
