//! The places of the offsets that the gateway has lately served or searched. A consumer commits such an
//! offset, or resumes at it, and a search takes several round trips.

use std::collections::BTreeMap;

use crate::order::Place;

/// Both generations together take about 2 MB.
const RUNS_MAX: usize = 16_384;

/// Operations with consecutive offsets and indexes, in one decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kafka) struct Run {
    /// The offset that follows its first operation.
    next: u64,
    first: Place,
    count: u32,
}

#[derive(Default)]
pub(in crate::kafka) struct Landmarks {
    newer: BTreeMap<u64, Run>,
    older: BTreeMap<u64, Run>,
}

impl Run {
    /// The offset `next` follows this place.
    pub fn new(place: Place, next: u64) -> Run {
        Run {
            next,
            first: place,
            count: 1,
        }
    }

    /// Returns false if that operation does not continue the run.
    #[inline]
    pub fn extend(&mut self, place: Place, next: u64) -> bool {
        let continues = next == self.next + u64::from(self.count)
            && (place.0, Some(place.1)) == (self.first.0, self.first.1.checked_add(self.count));
        self.count += u32::from(continues);
        continues
    }

    fn place_before(self, offset: u64) -> Option<Place> {
        let passed = u32::try_from(offset - self.next).ok()?;
        (passed < self.count).then(|| Place(self.first.0, self.first.1 + passed))
    }
}

impl Landmarks {
    pub fn add(&mut self, run: Run) {
        if self.newer.len() == RUNS_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        let known = self.newer.entry(run.next).or_insert(run);
        if known.count < run.count {
            *known = run;
        }
    }

    /// The place that the operation with this offset follows.
    pub fn place_before(&self, offset: u64) -> Option<Place> {
        let find =
            |runs: &BTreeMap<u64, Run>| runs.range(..=offset).next_back()?.1.place_before(offset);
        find(&self.newer).or_else(|| find(&self.older))
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::Decree;

    use super::*;

    #[test]
    fn only_offsets_within_a_run_have_a_place_and_old_runs_are_forgotten() {
        let place = |decree, index| Place(Decree(decree), index);
        let mut run = Run::new(place(7, 3), 101);
        assert!(run.extend(place(7, 4), 102));
        assert!(!run.extend(place(7, 6), 103) && !run.extend(place(8, 5), 103));
        assert!(!run.extend(place(7, 5), 900));
        let mut landmarks = Landmarks::default();
        landmarks.add(run);
        landmarks.add(Run::new(place(7, 3), 101));
        assert_eq!(
            [100, 101, 102, 103].map(|it| landmarks.place_before(it)),
            [None, Some(place(7, 3)), Some(place(7, 4)), None]
        );
        for next in 1000..1000 + 2 * RUNS_MAX as u64 {
            landmarks.add(Run::new(Place::behind(Decree(next)), next));
        }
        assert_eq!(landmarks.place_before(101), None);
        assert!(landmarks.newer.len() + landmarks.older.len() <= 2 * RUNS_MAX);
    }
}
