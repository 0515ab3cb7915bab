//! The count of the operations that followers get: replicated state from protocol version 5 on
//! (`engine/docs/records.md`).

use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::Decree;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offsets {
    /// That of the next operation.
    pub next: u64,
    /// None before version 5.
    pub scale: Option<Arc<Scale>>,
    /// From the first decree with a compressed batch to the last one.
    pub compressed: Range<u64>,
}

/// What never changes within one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    /// The first decree whose operations have offsets.
    pub since: u64,
    /// The offsets that restores have left out, ascending.
    pub gaps: Vec<Range<u64>>,
}

/// A learner's answer to the question which offset follows a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetAfter {
    /// None if the next decree is from before version 5, or if the learner has it without its link.
    pub offset: Option<u64>,
    pub scale: Arc<Scale>,
}

impl Offsets {
    /// Begins to count after this decree, unless the count has begun. `start` is 0 unless the cluster
    /// was restored.
    pub fn begin(&mut self, executed: Decree, start: u64) {
        if self.scale.is_none() {
            *self = Offsets::default().restored(executed, start);
        }
    }

    /// The count of a cluster that was restored from this one. It begins after `executed`, which is 0 for
    /// a new order.
    pub fn restored(mut self, executed: Decree, start: u64) -> Offsets {
        let mut scale = self.scale.as_deref().cloned().unwrap_or_default();
        if self.scale.is_none() || executed == Decree::NONE {
            scale.since = executed.0 + 1;
            self.compressed = 0..0;
        }
        // If the clock of this restore was behind that of an earlier one, the sum is still far above both.
        let next = match start > self.next {
            true => start,
            false => self.next.saturating_add(start),
        };
        if next > self.next {
            scale.gaps.push(self.next..next);
        }
        Offsets {
            next,
            scale: Some(Arc::new(scale)),
            ..self
        }
    }

    pub fn on_compressed(&mut self, decree: Decree) {
        if self.compressed.is_empty() {
            self.compressed.start = decree.0;
        }
        self.compressed.end = decree.0 + 1;
    }
}

impl Scale {
    /// The end of a backup leads across the gap that follows it. Any other offset stays.
    pub fn across(&self, offset: u64) -> u64 {
        let gaps = self.gaps.iter();
        gaps.fold(offset, |at, gap| if at == gap.start { gap.end } else { at })
    }

    /// The offset that lies this many operations of one decree before `offset`.
    pub fn before(&self, offset: u64, operations: u64) -> u64 {
        let gaps = self.gaps.iter().rev().filter(|_| operations > 0);
        let end = gaps.fold(offset, |at, gap| if at == gap.end { gap.start } else { at });
        end.saturating_sub(operations)
    }

    /// The gap in which a restore has lost this offset.
    pub fn gap_around(&self, offset: u64) -> Option<&Range<u64>> {
        (self.gaps.iter()).find(|gap| gap.start < offset && offset < gap.end)
    }

    /// How many operations have an offset in this range.
    pub fn operations_in(&self, offsets: Range<u64>) -> u64 {
        let overlap = |gap: &Range<u64>| {
            (gap.end.min(offsets.end)).saturating_sub(gap.start.max(offsets.start))
        };
        let left_out: u64 = self.gaps.iter().map(overlap).sum();
        offsets.end.saturating_sub(offsets.start) - left_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_restore_continues_above_all_earlier_offsets_and_lag_leaves_its_gap_out() {
        let mut first = Offsets::default();
        first.begin(Decree(9), 0);
        first.next = 70;
        first.begin(Decree(20), 0);
        let idle = first.restored(Decree(30), 1000);
        let mut second = idle.restored(Decree(40), 2000);
        second.next += 5;
        let late_clock = second.restored(Decree(50), 1500);
        assert_eq!(late_clock.next, 3505);
        let scale = late_clock.scale.as_ref().unwrap();
        assert_eq!(scale.since, 10);
        assert_eq!(
            [69, 70, 1000, 2005].map(|it| scale.across(it)),
            [69, 2000, 2000, 3505]
        );
        assert_eq!(
            [70, 71, 2000].map(|it| scale.gap_around(it)),
            [None, Some(&(70..1000)), None]
        );
        assert_eq!([0, 3].map(|it| scale.before(2000, it)), [2000, 67]);
        assert_eq!(scale.operations_in(60..3507), 10 + 5 + 2);
        let new_order = late_clock.restored(Decree::NONE, 9000);
        assert_eq!((new_order.next, new_order.scale.unwrap().since), (9000, 1));
    }
}
