//! Answers which offset follows a cursor, from the links of the node's decrees.

use super::history::History;
use crate::execution::offsets::OffsetAfter;
use crate::execution::producers::wire::Place;
use crate::execution::retention::erasure::{FIRST_END, RestOfDecree};
use crate::order::answers::Saved;
use crate::order::messages::Content;
use crate::serialization::prefixed;

impl History {
    /// The answer is empty while the node cannot tell yet.
    pub(super) fn offset_after(&mut self, cursor: Place) -> Content {
        let (executed, offsets) = {
            let recent = self.order.recent.lock();
            (recent.executed, recent.offsets.clone())
        };
        let Some(scale) = offsets.scale.filter(|_| cursor.decree <= executed) else {
            return Content::Bytes(Vec::new());
        };
        // The last expired decree may be erased.
        let is_at_end = cursor.index >= FIRST_END
            || self.order.recent.retention().rest_of_decree(cursor) == RestOfDecree::Empty;
        let decree = cursor.decree + u64::from(is_at_end);
        let found = match decree {
            _ if decree < scale.since => Some(None),
            _ if decree > executed => Some(Some(offsets.next)),
            _ => self.offset_in(decree, (!is_at_end).then_some(cursor.index)),
        };
        match found {
            Some(offset) => {
                let offset = offset.map(|offset| scale.across(offset));
                Content::Bytes(prefixed(&[], &OffsetAfter { offset, scale }))
            }
            None if self.expects(decree) => Content::Bytes(Vec::new()),
            None => Content::Lacks(decree + 1),
        }
    }

    /// The offset after this index, or that of the decree's first operation.
    #[expect(
        clippy::option_option,
        reason = "the decree may be missing, or its link"
    )]
    fn offset_in(&mut self, decree: u64, after: Option<u32>) -> Option<Option<u64>> {
        let (_, link) = self.note(decree)?;
        let passed = match after {
            Some(after) => {
                let limits = *self.order.configuration().limits();
                let indexes = self.decree(decree, &limits)?.indexes();
                indexes.partition_point(|index| *index <= after)
            }
            None => 0,
        };
        Some(link.map(|link| link.first_offset().saturating_add(passed as u64)))
    }
}
