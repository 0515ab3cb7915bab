//! A pool whose bound covers the buffers in use, too.
//!
//! The sizes of bodies drift with the load, and each size class would keep its own peak for ever. So
//! before this pool allocates, it frees buffers of other classes. It never refuses a buffer: each
//! holder has a bound of its own.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::{Bound, CLASS_BYTES_MAX, CLASSES, FreeLists, Pool, class_bytes};

/// The pool may grow to its peak use, half as much again, and this. Bytes.
const SLACK_BYTES: usize = 4 * CLASS_BYTES_MAX;

/// A pool that keeps no free buffer while all its buffers together exceed `bytes_max`.
pub fn pool_within(bytes_max: usize, window_bytes: Option<usize>) -> Pool {
    let peak_bytes = AtomicUsize::new(0);
    Pool::with(
        bytes_max,
        Some(Bound {
            window_bytes,
            peak_bytes,
        }),
    )
}

/// How much of a pool the bodies of open decrees may take, if that is limited.
pub fn window_bytes(pool: &Pool) -> Option<usize> {
    pool.free_lists.bound.as_ref()?.window_bytes
}

pub fn used_bytes(pool: &Pool) -> usize {
    pool.free_lists.used_bytes()
}

impl FreeLists {
    fn used_bytes(&self) -> usize {
        self.all_bytes
            .load(Relaxed)
            .saturating_sub(self.free_bytes.load(Relaxed))
    }

    pub(super) fn make_room(&self, capacity: usize) {
        let Some(bound) = &self.bound else { return };
        let used = self.used_bytes() + capacity;
        let peak = bound.peak_bytes.fetch_max(used, Relaxed).max(used);
        let bytes_max = self.free_bytes_max.min(peak + peak / 2 + SLACK_BYTES);
        let free_in = |class: &usize| self.lists[*class].len() * class_bytes(*class);
        while self.all_bytes.load(Relaxed) + capacity > bytes_max
            && let Some(fullest) = (0..CLASSES).max_by_key(free_in)
            && self.take(fullest).is_some()
        {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Uses 8 MiB in each of several classes, one class after the other.
    fn most_bytes_under_drift(pool: &Pool) -> usize {
        let phase = |class| {
            let bytes = class_bytes(class);
            let _held = Vec::from_iter((0..8 * MIB / bytes).map(|_| pool.take(bytes)));
            used_bytes(pool) + pool.free_bytes()
        };
        (30..40).map(phase).max().unwrap()
    }

    #[test]
    fn drifting_sizes_stay_within_the_bound_and_near_the_peak_use() {
        assert!(most_bytes_under_drift(&Pool::new(512 * MIB)) > 70 * MIB);
        assert!(most_bytes_under_drift(&pool_within(512 * MIB, None)) <= 20 * MIB);
        assert!(most_bytes_under_drift(&pool_within(10 * MIB, None)) <= 10 * MIB);
    }

    #[test]
    fn a_burst_beyond_the_bound_is_served_and_then_given_back() {
        let pool = pool_within(2 * MIB, None);
        let burst = [MIB; 5].map(|bytes| pool.take(bytes));
        assert_eq!(used_bytes(&pool), 5 * MIB);
        drop(burst);
        assert_eq!((used_bytes(&pool), pool.free_bytes()), (0, 2 * MIB));
    }
}
