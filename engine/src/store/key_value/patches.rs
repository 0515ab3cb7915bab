//! New values for a leaf that an image still reads.
//!
//! A copy of a leaf takes fresh memory, and touches each of its values. Under random writes, the first
//! second of a snapshot would copy nearly all leaves, and calls would queue behind that. So the first
//! writes to a shared leaf wait beside it. The next write after the image has passed moves them in.

use super::bytes::Bytes;
use super::page::{ENTRIES_MAX, Page};

/// These two bound the replaced values that a leaf keeps if no later write comes.
const PATCHES_MAX: usize = ENTRIES_MAX / 4;
const REPLACED_BYTES_MAX: usize = 2 << 10;

/// Each value has its place in the leaf.
#[derive(Clone, Default)]
#[expect(
    clippy::box_collection,
    reason = "a longer field would enlarge each page"
)]
pub(super) struct Patches(Option<Box<Vec<(usize, Bytes)>>>);

impl Patches {
    /// The present value at a place of `leaf`.
    #[inline]
    pub fn value<'a>(&'a self, leaf: &'a Page<Bytes>, place: usize) -> &'a Bytes {
        let patch = self
            .0
            .as_ref()
            .and_then(|all| all.iter().find(|patch| patch.0 == place));
        patch.map_or(&leaf.entries()[place].1, |patch| &patch.1)
    }

    /// None if the write needs a copy of the leaf.
    #[inline(never)]
    pub fn value_mut(&mut self, leaf: &Page<Bytes>, key: &[u8]) -> Option<&mut Bytes> {
        let place = leaf.find(key).ok()?;
        let replaced = &leaf.entries()[place].1;
        // A borrowed value would keep its whole operation.
        if replaced.len() > REPLACED_BYTES_MAX || matches!(replaced, Bytes::Borrowed(..)) {
            return None;
        }
        let all = self.0.get_or_insert_default();
        match all.iter().position(|patch| patch.0 == place) {
            Some(known) => Some(&mut all[known].1),
            None if all.len() == PATCHES_MAX => None,
            None => Some(&mut all.push_mut((place, replaced.clone())).1),
        }
    }

    #[inline]
    pub fn move_into(&mut self, leaf: &mut Page<Bytes>) {
        if let Some(all) = self.0.take() {
            all.iter()
                .for_each(|patch| leaf.entries()[patch.0].1.load_counts());
            for (place, value) in *all {
                *leaf.value_mut(place) = value;
            }
        }
    }
}
