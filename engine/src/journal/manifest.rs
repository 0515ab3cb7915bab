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
use super::format::{self, Entry, HEADER_BYTES, Header, Owner, write_entry};
use super::segment::{self, MANIFEST, Segment};
use crate::disk::aside::is_rot;
use crate::disk::file_system;
use crate::disk::folder::Folder;

/// The distance between the two entries. Bytes.
const SECTOR_BYTES: usize = 512;
const FILE_BYTES: usize = HEADER_BYTES + 2 * SECTOR_BYTES;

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
        let segment = segment::create(folder, owner, MANIFEST, FILE_BYTES as u64)?;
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

    /// The offset of a place that holds neither an entry nor zeros.
    pub(super) fn damaged_entry(folder: &dyn Folder, owner: Owner) -> Option<usize> {
        let mut bytes = Vec::new();
        let is_damaged = |bytes: &[u8], place| {
            let sector = &bytes[offset(place)..][..SECTOR_BYTES];
            read(bytes, 0, place).is_none() && sector[..64].iter().any(|byte| *byte != 0)
        };
        segment::read(folder, owner, MANIFEST, &mut bytes).ok()?;
        (0..2).find(|place| is_damaged(&bytes, *place)).map(offset)
    }

    /// Whether the device lacks a sound manifest of a journal that has entries.
    pub(super) fn is_damaged(folder: &dyn Folder, owner: Owner) -> bool {
        let check = || {
            let (file, mut bytes) = (folder.open(&segment::file_name(MANIFEST))?, [0; FILE_BYTES]);
            file.read_uncached(&mut bytes, 0)?;
            let header = Header {
                owner,
                number: MANIFEST,
                length: file.size()?,
                salt: 0,
            };
            let has_entries = match [0, 1].map(|place| read(&bytes, 0, place)) {
                [Some(_), Some(_)] => true,
                [None, Some((1, _))] => bytes[offset(0)..offset(1)].iter().all(|byte| *byte == 0),
                _ => false,
            };
            Ok(!has_entries || !bytes.starts_with(&header.encode()))
        };
        check().unwrap_or_else(|error| is_rot(&error))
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
        self.segment
            .file
            .write_at(&self.entry(version, span), offset(version) as u64)?;
        self.segment.file.sync()?;
        (self.version, self.span) = (version, span);
        Ok(())
    }

    /// Names these segments in a new file, since a write in place cannot repair an unreadable page.
    /// After an error, only another call of this may follow.
    pub(super) fn replace(
        &mut self,
        folder: &dyn Folder,
        span: SegmentSpan,
    ) -> std::io::Result<()> {
        let mut bytes = self.segment.header.encode().to_vec();
        bytes.resize(FILE_BYTES, 0);
        for version in [self.version + 1, self.version + 2] {
            let entry = self.entry(version, span);
            bytes[offset(version)..][..entry.len()].copy_from_slice(&entry);
        }
        let name = segment::file_name(MANIFEST);
        file_system::replace(folder, &name, &bytes)?;
        self.segment.file = folder.open(&name)?;
        self.version += 2;
        self.span = span;
        Ok(())
    }

    fn entry(&self, version: u64, span: SegmentSpan) -> Vec<u8> {
        let mut entry = Vec::new();
        write_entry(
            &mut entry,
            (self.segment.header.salt, offset(version)),
            (format::SPAN, version, version),
            |out| {
                out.extend_from_slice(&span.oldest.to_le_bytes());
                out.extend_from_slice(&span.newest.to_le_bytes());
            },
        );
        entry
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
