//! A sparse index of the notes of parts that a reader has dropped from its cache.
//!
//! A part of small decrees has megabytes of notes. Without the index, readers at different places would
//! make each other read such a file again for each question.

use std::collections::BTreeMap;

use super::part::{Part, Slice};

const SLICE_BYTES: usize = 128 << 10;
/// That covers 256 parts with the longest notes, and takes half a megabyte.
const SLICES_MAX: usize = 8192;

/// The slices, by their first decree.
#[derive(Default)]
pub(super) struct NotesIndex(BTreeMap<u64, Slice>);

impl NotesIndex {
    pub fn add(&mut self, part: &Part) {
        if self.0.len() >= SLICES_MAX {
            self.clear();
        }
        let slices = part.slices(SLICE_BYTES).into_iter();
        self.0.extend(slices.map(|it| (it.decrees.start, it)));
    }

    /// The slice of the part at `first` with this decree.
    pub fn find(&self, first: u64, decree: u64) -> Option<&Slice> {
        let (_, slice) = self.0.range(..=decree).next_back()?;
        (slice.part == first && slice.decrees.contains(&decree)).then_some(slice)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}
