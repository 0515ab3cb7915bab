//! A sum of bytes that forgets its oldest decrees, in constant memory.
//!
//! Bytes of neighbouring decrees share a bucket, which ends with the later decree. So rounding only
//! keeps bytes longer. Each bucket with several decrees holds at most a sixteenth of the sum at the
//! time of its last change, and only one bucket spans the start of the retention.

use serde::{Deserialize, Serialize};

const BUCKETS_MAX: usize = 32;
/// The newest bucket takes more bytes while it stays below this fraction of the sum.
const GROWS_TO_FRACTION: u64 = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Window {
    /// Ascending by decree.
    buckets: Vec<Bucket>,
    /// The sum of all buckets.
    bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Bucket {
    last_decree: u64,
    bytes: u64,
}

impl Window {
    /// The bytes of the decrees after this one, rounded up.
    pub fn bytes_after(&self, decree: u64) -> u64 {
        let old = self.buckets.iter();
        let old = old.take_while(|bucket| bucket.last_decree <= decree);
        self.bytes - old.map(|bucket| bucket.bytes).sum::<u64>()
    }

    /// The last decree with bytes, or 0.
    pub fn newest_decree(&self) -> u64 {
        self.buckets.last().map_or(0, |bucket| bucket.last_decree)
    }

    /// Adds bytes to the newest decree, and forgets the decrees up to `outside`.
    pub fn add(&mut self, decree: u64, bytes: u64, outside: u64) {
        if bytes == 0 {
            return;
        }
        let kept = self.bytes_after(outside);
        if kept < self.bytes {
            self.buckets.retain(|bucket| bucket.last_decree > outside);
        }
        self.bytes = kept + bytes;
        if let Some(newest) = self.buckets.last_mut() {
            assert!(newest.last_decree <= decree, "decrees only advance");
            if newest.last_decree == decree
                || newest.bytes + bytes <= self.bytes / GROWS_TO_FRACTION
            {
                newest.last_decree = decree;
                newest.bytes += bytes;
                return;
            }
        }
        if self.buckets.len() == BUCKETS_MAX {
            self.merge_smallest_pair();
        }
        self.buckets.reserve_exact(BUCKETS_MAX - self.buckets.len());
        self.buckets.push(Bucket {
            last_decree: decree,
            bytes,
        });
    }

    /// The buckets form 16 disjoint pairs, so the smallest pair has at most a sixteenth of the sum.
    fn merge_smallest_pair(&mut self) {
        let pair_bytes = |first: &usize| self.buckets[*first].bytes + self.buckets[first + 1].bytes;
        let first = (0..BUCKETS_MAX - 1).min_by_key(pair_bytes);
        let first = first.expect("a full window has pairs");
        let earlier = self.buckets.remove(first);
        self.buckets[first].bytes += earlier.bytes;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_never_counts_less_and_at_most_a_sixteenth_of_its_peak_more(
            sizes in prop::collection::vec(prop_oneof![0..100_u64, 0..1_000_000_u64], 1..600),
            kept_decrees in 1..400_usize,
        ) {
            let mut window = Window::default();
            let mut peak = 0;
            for (at, bytes) in sizes.iter().enumerate() {
                let decree = at + 1;
                let outside = decree.saturating_sub(kept_decrees);
                window.add(decree as u64, *bytes, outside as u64);
                let counted = window.bytes_after(outside as u64);
                let exact: u64 = sizes[outside..decree].iter().sum();
                peak = counted.max(peak);
                prop_assert!((exact..=exact + peak / 16).contains(&counted));
                prop_assert!(window.buckets.capacity() <= BUCKETS_MAX);
            }
            prop_assert_eq!(window.bytes_after(sizes.len() as u64), 0);
        }
    }
}
