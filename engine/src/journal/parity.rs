//! Lets a start repair one destroyed page of the last write (protocol.md section 5.5).
//!
//! No later entry states that the last write was durable, so damage to it looks like a power cut. A
//! node that cut it off could forget a vote that it has sent. So each write ends with the XOR of its
//! pages, and the start completes a write that lacks one page, whatever the cause.
//!
//! ```text
//! write    earlier entries of the page | new entries | zeros | header | XOR of the pages | zeros
//!          └ aligned                   └ first       └ end   └ aligned
//! header   check u64 | first u64 | end u64 | sum of the checks of the pages u64
//! ```
//!
//! The parity shares no page with the entries, and the next write overwrites it. It is not an entry:
//! releases before 0.4.0 take it for old bytes of a recycled file.
//!
//! *Cost.* One or two more pages in the same write, and one more pass over its bytes.

use std::ops::Range;

use tracing::warn;
use twox_hash::XxHash3_64;

use super::error::JournalError;
use super::format::{self, Entry};
use super::segment::{self, Segment, file_name};
use crate::disk::folder::Folder;
use crate::disk::uncached::PAGE_BYTES;

/// The most that the parity adds to a write.
pub(super) const BYTES_MAX: usize = 2 * PAGE_BYTES;
const HEADER_BYTES: usize = 32;

/// The parity of one write. All offsets are those of its segment.
#[derive(Clone, Debug)]
pub(super) struct Parity {
    /// The new entries of the write. All bytes before them were durable when it began.
    pub entries: Range<usize>,
    pub salt: u64,
}

impl Parity {
    /// The parities in a segment whose headers are sound. An interrupted write may leave two.
    pub fn all(segment: &[u8], salt: u64) -> impl Iterator<Item = Parity> {
        let pages = (format::HEADER_BYTES..segment.len()).step_by(PAGE_BYTES);
        pages.filter_map(move |offset| Parity::read(segment, salt, offset))
    }

    fn read(segment: &[u8], salt: u64, offset: usize) -> Option<Parity> {
        let header = segment[offset..].first_chunk::<HEADER_BYTES>()?;
        let first = usize::try_from(word(header, 1)).ok()?;
        let end = usize::try_from(word(header, 2)).ok()?;
        let entries = first..end;
        let parity = Parity { entries, salt };
        let is_sound = (format::HEADER_BYTES..end).contains(&first)
            && end.checked_next_multiple_of(PAGE_BYTES) == Some(offset)
            && parity.write_end() <= segment.len()
            && word(header, 0) == parity.check(&header[8..], offset);
        is_sound.then_some(parity)
    }

    pub fn header(&self) -> Range<usize> {
        let offset = self.entries.end.next_multiple_of(PAGE_BYTES);
        offset..offset + HEADER_BYTES
    }

    /// Where the write ends with its parity.
    pub fn write_end(&self) -> usize {
        self.xor().end.next_multiple_of(PAGE_BYTES)
    }

    /// Fills in the parity. `write` has the pages of the entries, and zeros behind them.
    pub fn encode(&self, write: &mut [u8]) {
        let (covered, offset) = (self.covered(), self.header().start);
        let (pages, rest) = write.split_at_mut(offset - covered.start);
        let (header, xor) = rest.split_at_mut(HEADER_BYTES);
        let sum = self.add_pages(&pages[..covered.len()], xor);
        header[8..16].copy_from_slice(&(self.entries.start as u64).to_le_bytes());
        header[16..24].copy_from_slice(&(self.entries.end as u64).to_le_bytes());
        header[24..].copy_from_slice(&sum.to_le_bytes());
        let check = self.check(&header[8..], offset);
        header[..8].copy_from_slice(&check.to_le_bytes());
    }

    /// The offset and the right bytes of the page that is wrong, if exactly one is.
    fn rebuild(&self, segment: &[u8]) -> Option<(usize, Vec<u8>)> {
        let pages = &segment[self.covered()];
        let mut difference = segment[self.xor()].to_vec();
        let sum = self.add_pages(pages, &mut difference);
        let expected = word(&segment[self.header()], 3);
        if sum == expected {
            return None;
        }
        let offsets = self.covered().step_by(PAGE_BYTES);
        let mut candidates = offsets.zip(pages.chunks(PAGE_BYTES));
        candidates.find_map(|(offset, found)| {
            let mut page = found.to_vec();
            xor_into(&mut page, &difference);
            let others = sum.wrapping_sub(self.check(found, offset));
            (others.wrapping_add(self.check(&page, offset)) == expected).then_some((offset, page))
        })
    }

    /// Adds the covered bytes to `xor`, and returns the sum of the checks of their pages.
    fn add_pages(&self, pages: &[u8], xor: &mut [u8]) -> u64 {
        let offsets = self.covered().step_by(PAGE_BYTES);
        let mut sum = 0_u64;
        for (offset, page) in offsets.zip(pages.chunks(PAGE_BYTES)) {
            xor_into(xor, page);
            sum = sum.wrapping_add(self.check(page, offset));
        }
        sum
    }

    /// The write repeats the earlier entries of its first page, so the parity covers them, too.
    fn covered(&self) -> Range<usize> {
        self.entries.start / PAGE_BYTES * PAGE_BYTES..self.entries.end
    }

    fn xor(&self) -> Range<usize> {
        let offset = self.header().end;
        offset..offset + self.covered().len().min(PAGE_BYTES)
    }

    fn check(&self, bytes: &[u8], offset: usize) -> u64 {
        XxHash3_64::oneshot_with_seed((!self.salt).wrapping_add(offset as u64), bytes)
    }
}

/// Repairs the last write of a segment if it lacks one page: in `bytes`, and durably in the file.
pub(super) fn repair(
    folder: &dyn Folder,
    segment: &Segment,
    bytes: &mut [u8],
) -> Result<(), JournalError> {
    let (name, salt) = (file_name(segment.header.number), segment.header.salt);
    for parity in Vec::from_iter(Parity::all(bytes, salt)) {
        let Some((offset, page)) = parity.rebuild(bytes) else {
            continue;
        };
        if changes_sound_entry(bytes, salt, offset, &page) {
            continue;
        }
        let written = segment.file.write_at(&page, offset as u64);
        written
            .and_then(|()| segment.file.sync())
            .map_err(|source| segment::failed(folder, &name, "repair", source))?;
        bytes[offset..][..page.len()].copy_from_slice(&page);
        warn!(
            "{}/{name}: the page at byte {offset} was corrupt or not fully written, and the node has repaired it",
            folder.path().display()
        );
    }
    Ok(())
}

/// An earlier release may have cut the write off, left its parity, and stored other records there.
fn changes_sound_entry(segment: &[u8], salt: u64, offset: usize, page: &[u8]) -> bool {
    let end = offset + page.len();
    let mut at = format::HEADER_BYTES;
    while at < end {
        let Some(entry) = Entry::read(segment, salt, at) else {
            at += 8;
            continue;
        };
        let mut shared = at.max(offset)..end.min(at + entry.bytes());
        if shared.any(|byte| segment[byte] != page[byte - offset]) {
            return true;
        }
        at += entry.bytes();
    }
    false
}

/// Entries have whole words, so no byte is left over.
fn xor_into(sum: &mut [u8], bytes: &[u8]) {
    for (sum, word) in sum.as_chunks_mut().0.iter_mut().zip(bytes.as_chunks().0) {
        *sum = (u64::from_ne_bytes(*sum) ^ u64::from_ne_bytes(*word)).to_ne_bytes();
    }
}

fn word(header: &[u8], place: usize) -> u64 {
    u64::from_le_bytes(header.as_chunks().0[place])
}
