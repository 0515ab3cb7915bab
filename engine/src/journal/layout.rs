//! The sizes and the owner of a journal.

use super::format::Owner;
use super::segment::{SEGMENT_BYTES_MIN, SEGMENT_BYTES_USUAL};
use crate::configuration::Configuration;
use crate::message::wire::Bounds;
use crate::types::NodeId;

/// The most bytes that a record adds to the largest message.
const RECORD_BYTES: usize = 64;
/// What a segment usually keeps for its header, its parity, and copies of the preamble.
const PREAMBLES_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub struct JournalLayout {
    pub owner: Owner,
    /// The number of bodies that records may refer to: those of two windows.
    pub(super) places: usize,
    /// The largest payload of an entry. Bytes.
    pub(super) payload_bytes_max: usize,
    /// The length of the first segment. Each further one is twice as long. Bytes.
    pub first_segment_bytes: u64,
    /// The length that segments grow to, unless the largest record needs more. Bytes.
    pub segment_bytes_max: u64,
}

impl JournalLayout {
    /// About the length of the shortest segment that has space for the largest records.
    pub(crate) fn segment_bytes_min(&self) -> u64 {
        (3 * self.payload_bytes_max as u64).max(SEGMENT_BYTES_MIN) + PREAMBLES_BYTES
    }

    pub fn of(configuration: &Configuration, node: NodeId) -> JournalLayout {
        let window = configuration.limits().window;
        let places = usize::try_from(window.saturating_mul(2)).expect("a window fits into memory");
        let scope = configuration.scope();
        JournalLayout {
            owner: Owner {
                cluster: scope.cluster(),
                epoch: scope.epoch(),
                node,
            },
            places,
            payload_bytes_max: Bounds::of(configuration).message_bytes_max() + RECORD_BYTES,
            first_segment_bytes: SEGMENT_BYTES_MIN,
            segment_bytes_max: SEGMENT_BYTES_USUAL,
        }
    }
}
