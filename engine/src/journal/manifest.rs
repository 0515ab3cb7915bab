//! Names the oldest and the newest segment of a journal.
//!
//! Without its newest segment, a journal looks like a sound older one, and without its oldest one
//! like one that was pruned. Then the node would forget its votes. So the manifest changes when the
//! segments do:
//!
//! | when | it names |
//! |---|---|
//! | the first entries of a segment are synced, and do not count as durable yet | that segment as the newest |
//! | old segments will be removed | the first that stays as the oldest |
//!
//! The file is a segment with the number 0. It has two places for an entry, each in a sector of its
//! own, which take turns. So a power cut spoils at most the entry that was being written.

use super::error::JournalError;
use super::format::{self, Entry, HEADER_BYTES, Owner, write_entry};
use super::segment::{self, MANIFEST, Segment};
use crate::disk::folder::Folder;

/// The distance between the two entries. Bytes.
const SECTOR_BYTES: usize = 512;
const FILE_BYTES: u64 = HEADER_BYTES as u64 + 2 * SECTOR_BYTES as u64;

/// The segments that a journal needs, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSpan {
    pub oldest: u64,
    /// Less than `oldest` if the journal has no entry yet.
    pub newest: u64,
}

#[derive(Debug)]
pub struct Manifest {
    segment: Segment,
    /// Counts the entries that were written.
    version: u64,
    span: SegmentSpan,
}

impl Manifest {
    /// Creates the manifest of a journal without segments. Replaces an earlier one.
    pub fn create(folder: &dyn Folder, owner: Owner) -> Result<Manifest, JournalError> {
        let segment = segment::create(folder, owner, MANIFEST, FILE_BYTES)?;
        Ok(Manifest::empty(segment))
    }

    /// Opens and checks the manifest.
    pub fn open(folder: &dyn Folder, owner: Owner) -> Result<Manifest, JournalError> {
        let mut bytes = Vec::new();
        let segment = segment::read(folder, owner, MANIFEST, &mut bytes)?;
        let salt = segment.header.salt;
        let mut manifest = Manifest::empty(segment);
        let entries = [0, 1].map(|place| read(&bytes, salt, place));
        let entries = entries.into_iter().flatten();
        if let Some(newest) = entries.max_by_key(|(version, _)| *version) {
            (manifest.version, manifest.span) = newest;
        } else if bytes[HEADER_BYTES..].iter().any(|byte| *byte != 0) {
            let what = "no entry matches its check".to_owned();
            return Err(segment::damaged(folder, MANIFEST, HEADER_BYTES, what));
        }
        Ok(manifest)
    }

    /// Whether one of the two places holds neither an entry nor zeros.
    pub(super) fn has_damaged_entry(folder: &dyn Folder, owner: Owner) -> bool {
        let mut bytes = Vec::new();
        let is_damaged = |bytes: &[u8], place| {
            let sector = &bytes[offset(place)..][..SECTOR_BYTES];
            read(bytes, 0, place).is_none() && sector[..64].iter().any(|byte| *byte != 0)
        };
        segment::read(folder, owner, MANIFEST, &mut bytes).is_ok()
            && (0..2).any(|place| is_damaged(&bytes, place))
    }

    fn empty(segment: Segment) -> Manifest {
        let span = SegmentSpan {
            oldest: 1,
            newest: 0,
        };
        Manifest {
            segment,
            version: 0,
            span,
        }
    }

    pub fn span(&self) -> SegmentSpan {
        self.span
    }

    /// Names these segments, durably. Does nothing if it names them already.
    pub fn write(&mut self, span: SegmentSpan) -> std::io::Result<()> {
        if span == self.span {
            return Ok(());
        }
        let version = self.version + 1;
        let (mut entry, offset) = (Vec::new(), offset(version));
        write_entry(
            &mut entry,
            (self.segment.header.salt, offset),
            (format::SPAN, version, version),
            |out| {
                out.extend_from_slice(&span.oldest.to_le_bytes());
                out.extend_from_slice(&span.newest.to_le_bytes());
            },
        );
        self.segment.file.write_at(&entry, offset as u64)?;
        self.segment.file.sync()?;
        (self.version, self.span) = (version, span);
        Ok(())
    }
}

/// Where the entry of this version stands.
fn offset(version: u64) -> usize {
    let place = usize::from(!version.is_multiple_of(2));
    HEADER_BYTES + place * SECTOR_BYTES
}

/// The version and the span of the entry that stands in the place of `version`.
fn read(bytes: &[u8], salt: u64, version: u64) -> Option<(u64, SegmentSpan)> {
    let entry = Entry::read(bytes, salt, offset(version))?;
    let (oldest, newest) = entry.payload.split_first_chunk()?;
    let span = SegmentSpan {
        oldest: u64::from_le_bytes(*oldest),
        newest: u64::from_le_bytes(newest.try_into().ok()?),
    };
    (entry.header.kind == format::SPAN).then_some((entry.header.seq, span))
}
