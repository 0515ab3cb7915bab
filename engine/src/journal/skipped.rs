//! The old segments that a start need not read, because the state machine has kept its state.
//!
//! No vote is more than W above `low`, and each preamble names `low`. So all votes before a segment
//! are obsolete once `low` has passed that bound. Learned decrees up to the kept state are only needed
//! by other learners, so the [archive](super::archive) reads these segments when one asks.

use super::format::{Entry, HEADER_BYTES, Owner, PREAMBLE};
use super::preamble::Preamble;
use super::record::{self, ReadContext};
use super::segment::{self, UsedSegment};
use crate::disk::folder::Folder;
use crate::message::record::Record;
use crate::types::Decree;

/// A longer preamble says nothing here, and the start reads its segment. Bytes.
const HEAD_BYTES: usize = 256 << 10;

/// What a start knows of the kept state.
#[derive(Debug)]
pub(crate) struct Resumption {
    /// The last checkpoint that the state machine has executed, and the last decree.
    pub decree: Decree,
    pub executed: Decree,
    /// W.
    pub window: u64,
    pub reading: ReadContext,
}

/// What the start did not read.
#[derive(Clone, Debug, Default)]
pub(super) struct Skipped {
    /// The oldest segments. Each counts as full, and as needed up to the kept state.
    pub segments: Vec<UsedSegment>,
    /// They hold no vote or proposal above this decree.
    pub up_to: Decree,
}

impl Resumption {
    /// Which of the segments with these ascending numbers to skip.
    pub(super) fn skips(&self, folder: &dyn Folder, owner: Owner, numbers: &[u64]) -> Skipped {
        let heads = numbers
            .iter()
            .map_while(|number| self.head(folder, owner, *number));
        let heads: Vec<(UsedSegment, Option<Decree>)> = heads.collect();
        let needless = heads
            .last()
            .and_then(|(_, low)| *low)
            .min(Some(self.decree));
        let mut bounds = heads.iter().enumerate().rev();
        let first = bounds.find_map(|(place, (_, low))| {
            let bound = (*low)?.plus(self.window);
            (Some(bound) <= needless).then_some((place, bound))
        });
        let (count, up_to) = first.unwrap_or_default();
        Skipped {
            segments: heads[..count].iter().map(|(segment, _)| *segment).collect(),
            up_to,
        }
    }

    /// A segment by its preamble, and `low` at its beginning.
    fn head(
        &self,
        folder: &dyn Folder,
        owner: Owner,
        number: u64,
    ) -> Option<(UsedSegment, Option<Decree>)> {
        let mut bytes = Vec::new();
        let read = segment::read_up_to(folder, owner, number, HEAD_BYTES, &mut bytes);
        let header = read.ok()?.header;
        let entry = Entry::read(&bytes, header.salt, HEADER_BYTES)?;
        let preamble = Preamble::read(entry.payload).filter(|_| entry.header.kind == PREAMBLE)?;
        let low = preamble.singles.iter().find_map(|single| {
            match record::read(single.kind, &single.payload, &self.reading, |_, _| None) {
                Ok(Record::Low(certificate)) => Some(certificate.decree),
                _ => None,
            }
        });
        let segment = UsedSegment {
            number,
            salt: header.salt,
            base: entry.header.seq,
            end: usize::try_from(header.length).ok()?,
            length: header.length,
            newest: self.decree,
        };
        Some((segment, low))
    }
}
