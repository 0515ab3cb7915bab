//! Which decrees a learner has, and how many copies that makes.

use std::ops::Range;

use rangemap::RangeSet;
use serde::{Deserialize, Serialize};

/// A learner that has more gaps tells the newest ones, and one that covers all others.
const GAPS_MAX: usize = 256;

/// What a learner says of its order. It may lie.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// Its retention has removed the decrees below this one.
    pub floor: u64,
    /// The decree that it executes next.
    pub end: u64,
    /// What it lacks between the two, ascending.
    pub gaps: Vec<Range<u64>>,
    /// Whether its retention would keep decrees below the floor. Release 0.2.0 has left such floors.
    pub has_room: bool,
}

impl Holdings {
    pub(crate) fn new(span: Range<u64>, gaps: &RangeSet<u64>) -> Holdings {
        let mut gaps: Vec<_> = gaps.iter().cloned().collect();
        if let Some(merged) = gaps.len().checked_sub(GAPS_MAX) {
            gaps[merged].start = gaps[0].start;
            gaps.drain(..merged);
        }
        Holdings {
            floor: span.start,
            end: span.end,
            gaps,
            has_room: false,
        }
    }

    pub(crate) fn is_bounded(&self) -> bool {
        self.gaps.len() <= GAPS_MAX
    }

    /// The oldest decree that it has. A new learner has a floor before it has any.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let gap = self.gaps.iter().find(|gap| gap.contains(&self.floor));
        Some(gap.map_or(self.floor, |gap| gap.end)).filter(|oldest| *oldest < self.end)
    }

    pub fn has(&self, decree: u64) -> bool {
        decree >= self.floor && !self.lacks(decree)
    }

    /// Whether it has one of these decrees.
    pub(crate) fn has_any(&self, decrees: &Range<u64>) -> bool {
        let kept = decrees.start.max(self.floor)..decrees.end.min(self.end);
        let covers = |gap: &Range<u64>| gap.start <= kept.start && kept.end <= gap.end;
        !kept.is_empty() && !self.gaps.iter().any(covers)
    }

    /// Whether it does not have the decree, and its retention is not the cause.
    pub fn lacks(&self, decree: u64) -> bool {
        let gap = self.gaps.partition_point(|gap| gap.end <= decree);
        decree >= self.end || self.gaps.get(gap).is_some_and(|gap| gap.contains(&decree))
    }
}

/// The oldest decree that the cluster must keep: fewer than `quorum` learners have removed it.
pub fn common_floor<'a>(all: impl IntoIterator<Item = &'a Holdings>, quorum: usize) -> u64 {
    let mut floors: Vec<u64> = all.into_iter().map(|one| one.floor).collect();
    floors.sort_unstable();
    floors.iter().rev().nth(quorum - 1).copied().unwrap_or(1)
}

/// Cuts `span` into ranges, ascending. Each learner has all decrees of a range, or none.
pub fn even_ranges<'a>(
    all: impl IntoIterator<Item = &'a Holdings>,
    span: Range<u64>,
) -> Vec<Range<u64>> {
    let mut cuts = Vec::new();
    for one in all {
        cuts.extend([one.floor, one.end]);
        cuts.extend(one.gaps.iter().flat_map(|gap| [gap.start, gap.end]));
    }
    cuts.extend([span.start, span.end]);
    cuts.retain(|cut| (span.start..=span.end).contains(cut));
    cuts.sort_unstable();
    cuts.dedup();
    cuts.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

/// How many of these learners have the decree.
pub fn copies<'a>(all: impl IntoIterator<Item = &'a Holdings>, decree: u64) -> usize {
    all.into_iter().filter(|one| one.has(decree)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_counted_between_the_common_floor_and_the_end() {
        let all = [(1..50, 10..20), (5..40, 15..30), (8..50, 0..1)];
        let all = all.map(|(span, gap)| Holdings::new(span, &RangeSet::from_iter([gap])));
        assert_eq!(common_floor(&all, 2), 5);
        let ranges = even_ranges(&all, 5..45);
        let counts = ranges
            .iter()
            .map(|range| (range.start, copies(&all, range.start)));
        let expected = [(5, 2), (8, 3), (10, 2), (15, 1), (20, 2), (30, 3), (40, 2)];
        assert_eq!(Vec::from_iter(counts), expected);
    }

    #[test]
    fn a_learner_with_many_gaps_claims_no_decree_that_it_lacks() {
        let gaps: RangeSet<u64> = (1..1000).map(|gap| 2 * gap..2 * gap + 1).collect();
        let told = Holdings::new(1..3000, &gaps);
        assert!(told.is_bounded() && told.has(1) && told.has(1997));
        assert!(gaps.iter().all(|gap| told.lacks(gap.start)));
    }
}
