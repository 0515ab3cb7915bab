//! Applies the cluster's retention to the decrees from before protocol version 4.
//!
//! The retention table has no marks for them, so each learner counts them from its own files, the
//! newest first. Learners with the same decrees find the same result.

use std::sync::Arc;

use super::by_age::AgeLimit;
use crate::execution::retention::UnmarkedShare;
use crate::execution::retention::weight::{Tally, Weight};
use crate::node::order::history::History;
use crate::node::order::shared::KeptOrder;
use crate::node::order::shelf::Shelf;

/// One turn stops counting once it has read this much.
const TURN_BYTES: u64 = 32 << 20;
/// The count reads this many decrees at a time, in the order of their files.
const STRIDE: u64 = 64;
/// Two steps are about this fraction of their depth apart.
const PRECISION: u64 = 32;

pub(super) struct UnmarkedHistory {
    history: History,
    by_age: AgeLimit,
    /// The oldest decree that is counted. None before the count begins.
    counted_from: Option<u64>,
    counted_bytes: u64,
    /// Descending by decree.
    steps: Vec<Step>,
}

/// A decree with an operation, and what the later unmarked decrees count.
struct Step {
    decree: u64,
    bytes_after: u64,
}

impl UnmarkedHistory {
    pub fn new(order: &Arc<KeptOrder>) -> UnmarkedHistory {
        UnmarkedHistory {
            history: History::new(order),
            by_age: AgeLimit::new(order),
            counted_from: None,
            counted_bytes: 0,
            steps: Vec::new(),
        }
    }

    /// The last of these decrees that is known to have expired, or 0.
    pub fn expired(&mut self, shelf: &Shelf, share: UnmarkedShare) -> u64 {
        let by_size = share.bytes.and_then(|bytes| {
            self.count(share.last, bytes);
            let beyond = self.steps.iter().find(|step| step.bytes_after >= bytes);
            beyond.map(|step| step.decree)
        });
        let by_age = share.since.map(|since| {
            self.by_age.advance(shelf, since);
            self.by_age.expired
        });
        let expired = by_size.max(by_age).unwrap_or(0).min(share.last);
        share.held_from.map_or(expired, |held| expired.min(held))
    }

    /// Counts further back, until a step lies beyond `bytes`. A missing decree ends the turn.
    fn count(&mut self, last: u64, bytes: u64) {
        let limits = *self.history.order.configuration().limits();
        let mut read_bytes = 0;
        while read_bytes < TURN_BYTES && self.steps.last().is_none_or(|it| it.bytes_after < bytes) {
            let end = *self.counted_from.get_or_insert(last + 1);
            let mut weights = Vec::new();
            for decree in end.saturating_sub(STRIDE).max(1)..end {
                match self.history.decree(decree, &limits) {
                    Some(one) => weights.push(Weight::of(
                        &one.note,
                        &one.batch,
                        one.note.length,
                        Tally::default(),
                    )),
                    None => weights.clear(),
                }
            }
            if weights.is_empty() {
                break;
            }
            for (decree, weight) in (0..end).rev().zip(weights.into_iter().rev()) {
                read_bytes += weight.counted + weight.wasted;
                self.add(decree, weight.counted);
            }
        }
        self.history.release();
    }

    fn add(&mut self, decree: u64, counted: u64) {
        let bytes_after = self.counted_bytes;
        let is_apart = |last: &Step| bytes_after - last.bytes_after >= bytes_after / PRECISION;
        if counted > 0 && self.steps.last().is_none_or(is_apart) {
            self.steps.push(Step {
                decree,
                bytes_after,
            });
        }
        self.counted_bytes += counted;
        self.counted_from = Some(decree);
    }
}
