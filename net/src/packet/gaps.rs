//! Gaps: bytes that the tag of a packet does not cover, because the rest of the packet contains
//! their digest.
//!
//! ```text
//! Gapped packet    header | frames … | start u32, length u32 | … | count u16
//! ```
//!
//! A start counts from the end of the header.
//!
//! Otherwise the sender and the receivers of a large body would hash it once more for each link.
//! The list of gaps is at the end of the packet and the tag covers it, so nobody on the way can
//! extend a gap.
//!
//! The receiver must check these bytes by other means before it trusts them. A lying sender gains
//! nothing, since it could put the same bytes under a tag.

use std::ops::Range;

use twostep_crypto::{MacKey, Tag};

use super::{COVERED_BYTES, read_u16, read_u32, wire_u32};

/// A smaller gap does not pay off.
pub const GAP_BYTES_MIN: usize = 256;
/// Most gaps of one packet. The tag covers any further ones.
pub(super) const GAPS_MAX: usize = 64;

const ENTRY_BYTES: usize = 8;
const COUNT_BYTES: usize = 2;

/// Length of a list of `count` gaps.
pub(super) const fn list_bytes(count: usize) -> usize {
    if count == 0 {
        0
    } else {
        COUNT_BYTES + count * ENTRY_BYTES
    }
}

/// The gaps of the open packet, counted from the end of its header.
#[derive(Debug, Default)]
pub(super) struct Gaps(Vec<Range<usize>>);

impl Gaps {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn room(&self) -> usize {
        GAPS_MAX - self.0.len()
    }

    pub(super) fn list_bytes(&self) -> usize {
        list_bytes(self.0.len())
    }

    pub(super) fn push(&mut self, gap: Range<usize>) {
        self.0.push(gap);
    }

    /// Appends the list, unless it is empty, and clears it.
    pub(super) fn write(&mut self, out: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        let count = u16::try_from(self.0.len()).expect("at most GAPS_MAX");
        for gap in self.0.drain(..) {
            out.extend_from_slice(&wire_u32(gap.start).to_le_bytes());
            out.extend_from_slice(&wire_u32(gap.len()).to_le_bytes());
        }
        out.extend_from_slice(&count.to_le_bytes());
    }
}

/// The list at the end of a gapped packet. `tail`: the last bytes of its body of `body_bytes`. None
/// if the list is empty, does not fit, or does not ascend within the frames.
pub(super) fn find_list(tail: &[u8], body_bytes: usize) -> Option<&[u8]> {
    let count = read_u16(tail, tail.len().checked_sub(COUNT_BYTES)?);
    let list = &tail[tail.len().checked_sub(list_bytes(count.into()))?..];
    let mut end = 0;
    for gap in entries_of(list) {
        if gap.start < end || gap.end > body_bytes - list.len() {
            return None;
        }
        end = gap.end;
    }
    (!list.is_empty()).then_some(list)
}

/// The tag of a packet whose body is the joined `parts`. It leaves out the gaps in `list`, which
/// [`find_list`] has checked or [`Gaps::write`] has written.
pub(super) fn tag<'a>(
    key: &MacKey,
    header: &[u8],
    parts: impl IntoIterator<Item = &'a [u8]>,
    list: &[u8],
) -> Tag {
    let mut hasher = key.hasher();
    hasher.update(&header[..COVERED_BYTES]);
    let (mut gaps, mut at) = (entries_of(list).peekable(), 0);
    for part in parts {
        let (start, end) = (at, at + part.len());
        while at < end {
            let gap = gaps.peek().map_or(end..end, Range::clone);
            let covered = gap.start.clamp(at, end);
            hasher.update(&part[at - start..covered - start]);
            at = gap.end.clamp(covered, end);
            gaps.next_if(|gap| gap.end <= end);
        }
    }
    hasher.finish()
}

fn entries_of(list: &[u8]) -> impl Iterator<Item = Range<usize>> + '_ {
    list.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| {
        let start = read_u32(entry, 0) as usize;
        // Both have 32 bits, so the sum cannot overflow.
        start..start + read_u32(entry, 4) as usize
    })
}
