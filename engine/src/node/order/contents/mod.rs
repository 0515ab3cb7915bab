//! Which decrees the files of the order hold. Each transition is a method, and checks these
//! invariants:
//!
//! - 1 ≤ `floor` ≤ `end`, and no part begins after `end`.
//! - The gaps lie between `floor` and `end`, and the lost decrees lie in gaps.
//! - Each other decree between the two has a part that begins at or before it.
//! - The open part is one of the parts.
//!
//! The methods clamp ranges that come from files and peers, so only a bug in this node can fail a
//! check.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rangemap::RangeSet;

#[derive(Clone, Debug)]
pub(super) struct Contents {
    /// Maps the first decree of each part to the part's stored bytes, once measured.
    parts: BTreeMap<u64, Option<u64>>,
    /// Retention has removed the decrees below this one.
    floor: u64,
    /// The decree that the keeper writes next, unless the floor is higher.
    end: u64,
    gaps: RangeSet<u64>,
    /// The gaps that no learner can fill.
    lost: RangeSet<u64>,
    open: Option<OpenPart>,
    /// Increases whenever the files of a part may have changed, so that readers drop their caches.
    generation: u64,
    /// Parts that the scrub must check at once.
    suspects: BTreeSet<u64>,
}

/// The part that the keeper writes.
#[derive(Clone, Copy, Debug)]
struct OpenPart {
    first_decree: u64,
    close_requested: bool,
}

impl Contents {
    /// Builds the contents from what a directory claims. Decrees before the first part become a
    /// gap.
    pub fn new(parts: BTreeSet<u64>, span: Range<u64>, gaps: &[Range<u64>]) -> Contents {
        let floor = span.start.max(1);
        let ends = gaps.iter().filter(|gap| !gap.is_empty()).map(|gap| gap.end);
        let end = ends.fold(span.end.max(floor), u64::max);
        let mut contents = Contents {
            parts: parts
                .into_iter()
                .filter(|first| *first <= end)
                .map(|first| (first, None))
                .collect(),
            floor,
            end,
            gaps: RangeSet::new(),
            lost: RangeSet::new(),
            open: None,
            generation: 0,
            suspects: BTreeSet::new(),
        };
        contents.add_gap(floor..contents.first_part().unwrap_or(end));
        gaps.iter().for_each(|gap| contents.add_gap(gap.clone()));
        contents
    }

    pub fn floor(&self) -> u64 {
        self.floor
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn parts(&self) -> &BTreeMap<u64, Option<u64>> {
        &self.parts
    }

    pub fn gaps(&self) -> &RangeSet<u64> {
        &self.gaps
    }

    pub fn lost(&self) -> &RangeSet<u64> {
        &self.lost
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn first_part(&self) -> Option<u64> {
        self.parts.keys().next().copied()
    }

    /// The first decree of the part that should hold `decree`.
    pub fn part_of(&self, decree: u64) -> Option<u64> {
        let is_held = (self.floor..self.end).contains(&decree) && !self.gaps.contains(&decree);
        let (first, _) = self.parts.range(..=decree).next_back()?;
        is_held.then_some(*first)
    }

    /// The decrees from this part up to the next one, without those that retention has removed.
    pub fn extent(&self, first: u64) -> Range<u64> {
        let next = self.parts.range(first..).find(|(next, _)| **next != first);
        first.max(self.floor)..next.map_or(self.end, |(next, _)| *next)
    }

    /// The first decree at or after `decree` that is not in a gap.
    pub fn next_held(&self, decree: u64) -> u64 {
        let decree = decree.max(self.floor);
        self.gaps.get(&decree).map_or(decree, |gap| gap.end)
    }

    pub fn is_open(&self, first: u64) -> bool {
        self.open.is_some_and(|open| open.first_decree == first)
    }

    pub fn is_close_requested(&self) -> bool {
        self.open.is_some_and(|open| open.close_requested)
    }

    pub fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Records that no part holds these decrees.
    pub fn add_gap(&mut self, gap: Range<u64>) {
        let gap = gap.start.max(self.floor)..gap.end.min(self.end);
        if !gap.is_empty() {
            self.gaps.insert(gap);
        }
        self.check();
    }

    /// Records that a part holds these decrees.
    pub fn fill_gap(&mut self, held: Range<u64>) {
        if !held.is_empty() {
            self.gaps.remove(held.clone());
            self.lost.remove(held);
        }
        self.check();
    }

    /// Records which missing decrees no learner can supply.
    pub fn set_lost(&mut self, lost: &RangeSet<u64>) {
        self.lost = lost.intersection(&self.gaps).collect();
        self.check();
    }

    pub fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        self.end = self.end.max(floor);
        self.fill_gap(0..floor);
    }

    /// Extends the kept range downwards. The added decrees become a gap, which the repair fills.
    pub fn lower_floor(&mut self, floor: u64) {
        let before = self.floor;
        self.floor = floor.clamp(1, before);
        self.add_gap(floor..before);
    }

    /// Marks the last part of an earlier run as open, and returns its first decree.
    pub fn reopen_last_part(&mut self) -> Option<u64> {
        let last = self.parts.keys().next_back().copied();
        self.open = last.map(OpenPart::new);
        last
    }

    /// Opens a new part for the keeper. The part replaces all decrees from `first` on.
    pub fn begin_part(&mut self, first: u64) {
        if self.parts.insert(first, None).is_some() {
            self.invalidate_readers();
        }
        if first < self.end {
            self.forget_size_below(first);
        }
        self.open = Some(OpenPart::new(first));
        self.set_end(first);
    }

    /// Records that the open part now holds these decrees.
    pub fn on_written(&mut self, decrees: Range<u64>) {
        assert!(
            self.is_open(decrees.start),
            "the keeper writes only its open part"
        );
        self.set_end(decrees.end);
        self.fill_gap(decrees);
    }

    /// The keeper leaves these decrees to the repair, and continues after them.
    pub fn skip(&mut self, decrees: Range<u64>) {
        let start = decrees.start.min(self.end);
        self.end = self.end.max(decrees.end);
        self.add_gap(start..decrees.end);
    }

    pub fn close_part(&mut self) {
        self.open = None;
    }

    /// A write has failed, so the keeper writes the decrees from `end` on again.
    pub fn rewind(&mut self, end: u64) {
        self.close_part();
        self.invalidate_readers();
        self.forget_size_below(end);
        self.set_end(end);
    }

    /// The part below `end` may have lost decrees. If they counted twice, the retention would delete too much.
    fn forget_size_below(&mut self, end: u64) {
        if let Some((_, bytes)) = self.parts.range_mut(..end).next_back() {
            *bytes = None;
        }
    }

    fn set_end(&mut self, end: u64) {
        self.end = end.max(self.floor);
        self.fill_gap(self.end..u64::MAX);
    }

    /// Whether a new part with these decrees would leave all other decrees visible. If the part
    /// would hide some, the gap is out of date, and the hidden part is marked for the scrub.
    pub fn can_add_part(&mut self, decrees: &Range<u64>) -> bool {
        let first = decrees.start.max(self.floor);
        let end = match self.gaps.get(&first) {
            _ if decrees.end <= self.floor => return true,
            Some(gap) if decrees.end <= gap.end => gap.end,
            _ => return false,
        };
        let is_open = self
            .open
            .is_some_and(|open| (first..end).contains(&open.first_decree));
        let has_room = !is_open && (end == self.end || self.parts.contains_key(&end));
        let hidden = self.parts.range(..end).next_back().filter(|_| !has_room);
        self.suspects.extend(hidden.map(|(first, _)| *first));
        has_room
    }

    /// A repair, the scrub or a backup adds a complete part.
    pub fn add_part(&mut self, decrees: Range<u64>, bytes: Option<u64>) {
        self.parts.insert(decrees.start, bytes);
        self.forget_size_below(decrees.start);
        self.invalidate_readers();
        self.fill_gap(decrees);
    }

    /// The part's decrees become a gap. Returns false, and changes nothing, if the part is open or
    /// absent.
    pub fn remove_part(&mut self, first: u64) -> bool {
        let is_removed = !self.is_open(first) && self.parts.remove(&first).is_some();
        if is_removed {
            self.add_gap(self.extent(first));
        }
        is_removed
    }

    pub fn set_bytes(&mut self, first: u64, bytes: Option<u64>) {
        self.parts.entry(first).and_modify(|known| *known = bytes);
    }

    /// Makes readers drop their caches, because the files of a part have changed.
    pub fn invalidate_readers(&mut self) {
        self.generation += 1;
    }

    /// Asks the keeper to close the part at `first`, if that part is open.
    pub fn request_close(&mut self, first: u64) {
        if let Some(open) = self.open.as_mut().filter(|open| open.first_decree == first) {
            open.close_requested = true;
        }
    }

    pub fn suspect(&mut self, first: u64) {
        self.suspects.insert(first);
    }

    pub fn take_suspect(&mut self) -> Option<u64> {
        self.suspects.pop_first()
    }

    fn check(&self) {
        let Contents { floor, end, .. } = *self;
        assert!(
            (1..=end).contains(&floor),
            "the floor is within the order: {self:?}"
        );
        assert!(
            self.parts.keys().next_back() <= Some(&end),
            "no part begins after the end: {self:?}"
        );
        assert!(
            self.gaps.first().is_none_or(|gap| gap.start >= floor)
                && self.gaps.last().is_none_or(|gap| gap.end <= end),
            "the gaps lie between the floor and the end: {self:?}"
        );
        assert!(
            self.lost
                .iter()
                .all(|lost| self.next_held(lost.start) >= lost.end),
            "lost decrees lie in gaps: {self:?}"
        );
        assert!(
            self.first_part().unwrap_or(end) <= self.next_held(floor),
            "each decree is in a part or a gap: {self:?}"
        );
        assert!(
            self.open
                .is_none_or(|open| self.parts.contains_key(&open.first_decree)),
            "the open part exists: {self:?}"
        );
    }
}

impl OpenPart {
    fn new(first_decree: u64) -> OpenPart {
        OpenPart {
            first_decree,
            close_requested: false,
        }
    }
}

#[cfg(test)]
mod tests;
