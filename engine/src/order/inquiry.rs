//! The questions about the order that release 0.2.0 does not know. Their answers are those of
//! [`super::messages`].
//!
//! ```text
//! inquiry  TAG | id u64 | 0x40 | the inquiry, in postcard's format
//! ```

use serde::{Deserialize, Serialize};

use super::messages::TAG;
use crate::serialization::prefixed;

pub(super) const INQUIRY: u8 = 0x40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inquiry {
    /// Which decrees the learner has.
    Holdings,
    /// The summaries of consecutive decrees below this one, the newest first, as far as the learner has them.
    Summaries { below: u64 },
    /// The checkpoint certificates of these decrees, ascending: pairs of decree and bytes, in postcard's format.
    Certificates { from: u64, below: u64 },
    /// The learner's [`SnapshotReport`]. Since release 0.4.0.
    Snapshots,
    /// A gateway says that it has no link to this node. The answer is empty. Since release 0.4.0.
    NoLink { node: u16 },
    /// What follows this cursor within its decree: a `RestOfDecree`. Since protocol version 5.
    RestOfDecree { decree: u64, index: u32 },
    /// The offset of the first operation after this cursor: an `OffsetAfter`. Since protocol version 5.
    OffsetAfter { decree: u64, index: u32 },
}

/// What a learner says of its snapshots. It may lie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReport {
    /// The decree of the newest one that it has stored with its certificate.
    pub certified: u64,
    /// The decree of the newest one that it has written, or has failed to write.
    pub attempted: u64,
}

impl Inquiry {
    pub fn to_bytes(self, id: u64) -> Vec<u8> {
        let head = [&[TAG][..], &id.to_le_bytes(), &[INQUIRY]].concat();
        prefixed(&head, &self)
    }
}
