//! The table's share in removing expired bytes from all files: it adds snapshots, which journals need
//! to drop decrees, and it says whether the last expired decree may go.
//!
//! That decree usually stays, because the cursor of a follower that has read everything points into it.
//! Followers of release 0.4.0 can only continue from there if they can read it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RetentionTable;
use super::marks::nanos;
use crate::execution::producers::wire::Place;
use crate::types::Decree;

/// Nodes that have begun their erasure late get two more snapshots, but only this often.
const LATE_IMAGES_EVERY: Duration = Duration::from_secs(10);
/// Each index from here on names the end of a decree, and no operation.
pub(crate) const FIRST_END: u32 = 1 << 31;

/// All zeros before protocol version 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Erasure {
    /// The decree in which admins have last shortened the retention.
    pub shortened_in: u64,
    /// The agreed times of the last two freeing images, ascending. Nanoseconds.
    imaged_at: [u64; 2],
}

/// What follows a cursor within its decree. The position of a variant is its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestOfDecree {
    /// A follower gets it by reading the decree, if the learners have that.
    Readable,
    /// No operation, so a follower continues with the next decree.
    Empty,
    /// Operations that have expired.
    Expired,
}

impl RetentionTable {
    /// Whether journals may still hold expired decrees. They keep all after the second newest snapshot.
    pub fn wants_snapshot(&self) -> bool {
        self.head.marks.expired.decree > self.head.freeing_images[0]
    }

    /// Returns whether an image follows this empty checkpoint decree (`engine/docs/gate.md`).
    pub fn take_snapshot_wish(&mut self, decree: Decree) -> bool {
        let marks = &self.head.marks;
        let has_erasure = marks.now.operations_end.is_some();
        let imaged_at = self.erasure.imaged_at;
        // Admins may have set the time back since then.
        let has_rested = marks.now.time.abs_diff(imaged_at[0]) >= nanos(LATE_IMAGES_EVERY);
        let is_wanted =
            self.wants_snapshot() || has_erasure && marks.expired.decree > 0 && has_rested;
        if is_wanted {
            self.head.freeing_images = [self.head.freeing_images[1], decree.0];
        }
        if is_wanted && has_erasure {
            self.erasure.imaged_at = [imaged_at[1], marks.now.time];
        }
        is_wanted
    }

    /// Whether learners delete the last expired decree, too: admins have shortened the retention since
    /// it was ordered, and no named consumer stands within it.
    pub fn erases_last_expired(&self) -> bool {
        let last = self.head.marks.expired;
        last.operations_end.is_some()
            && last.decree <= self.erasure.shortened_in
            && !self.is_consumer_before(FIRST_END)
    }

    pub fn rest_of_decree(&self, cursor: Place) -> RestOfDecree {
        let last = self.head.marks.expired;
        match last.operations_end {
            _ if cursor.decree < last.decree => RestOfDecree::Expired,
            Some(end) if cursor.decree == last.decree => {
                let last_index = end.saturating_sub(1);
                // A consumer may rewind within its decree, unless admins want that erased.
                let is_erased = last.decree <= self.erasure.shortened_in;
                let held_below = if is_erased { last_index } else { FIRST_END };
                if cursor.index >= last_index {
                    RestOfDecree::Empty
                } else if self.is_consumer_before(held_below) {
                    RestOfDecree::Readable
                } else {
                    RestOfDecree::Expired
                }
            }
            _ => RestOfDecree::Readable,
        }
    }

    /// Whether a named consumer stands in the last expired decree, below this index.
    fn is_consumer_before(&self, index: u32) -> bool {
        let decree = self.head.marks.expired.decree;
        let mut places = self
            .consumers
            .places_in(decree)
            .chain(self.graces.places_in(decree));
        places.any(|place| place.index < index)
    }
}
