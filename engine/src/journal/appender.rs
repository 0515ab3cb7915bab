//! Appends entries to the journal, without threads or timers.
//!
//! The appender collects entries in a buffer. [`Appender::commit`] makes them durable with one
//! write and one sync. If that fails, the appender keeps the buffer, and the next attempt writes
//! all of it again. After a failed sync, nobody knows which bytes are on the disk.
//!
//! When an entry does not fit, the caller commits and begins the next segment.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::archive::{EntryLocation, Index};
use super::bodies::Bodies;
use super::error::JournalError;
use super::format::{self, ENTRY_HEADER_BYTES, HEADER_BYTES, entry_bytes, write_entry};
use super::layout::JournalLayout;
use super::manifest::{Manifest, SegmentSpan};
use super::preamble::Preamble;
use super::record;
use super::scan::{ScannedJournal, UsedSegment};
use super::segment::{self, RetiredSegment, Segment};
use crate::disk::folder::Folder;
use crate::disk::uncached::{PAGE_BYTES, padding};
use crate::message::record::Record;
use crate::types::Decree;

/// Records leave this room at the end of a segment for marks and prune entries. If old segments are
/// small, several of them must go before the next one fits. Bytes.
const RESERVED_BYTES: usize = 32 * (ENTRY_HEADER_BYTES + 8);
/// The buffer shrinks to this size after a large group. Bytes.
const BUFFER_KEPT_BYTES: usize = 4 << 20;

/// The writing end of a journal.
#[derive(Debug)]
pub struct Appender {
    folder: Arc<dyn Folder>,
    shape: JournalLayout,
    /// The segments with entries. The last one is active.
    kept: VecDeque<UsedSegment>,
    active: Segment,
    manifest: Manifest,
    /// Padding, then the entries that may not be durable yet. They follow the `end` of the active segment.
    buffer: Vec<u8>,
    /// The length of the padding. With it, the disk can read the entries where they are.
    padding: usize,
    /// The number of the last record, buffered or not.
    seq: u64,
    /// The number of the last durable record.
    durable: u64,
    /// Whether an entry in the file states `durable`.
    marked: bool,
    preamble: Preamble,
    bodies: Bodies<EntryLocation>,
    index: Arc<Index>,
}

/// An entry does not fit into the active segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom;

impl Appender {
    pub fn new(folder: Arc<dyn Folder>, shape: JournalLayout, found: ScannedJournal) -> Appender {
        Appender {
            folder,
            shape,
            kept: found.kept.into(),
            active: found.active,
            manifest: found.manifest,
            buffer: Vec::new(),
            padding: 0,
            seq: found.seq,
            durable: found.seq,
            marked: false,
            preamble: found.preamble,
            bodies: found.bodies,
            index: Arc::new(found.index),
        }
    }

    /// Creates a journal. `born` says that its node has never run before.
    pub fn create(
        folder: Arc<dyn Folder>,
        shape: JournalLayout,
        born: bool,
    ) -> Result<Appender, JournalError> {
        if !segment::numbers(&*folder)?.is_empty() {
            let path = folder.path().to_owned();
            return Err(JournalError::Exists { path });
        }
        // Segments without a manifest are damage.
        let manifest = Manifest::create(&*folder, shape.owner)?;
        let length = shape
            .first_segment_bytes
            .next_multiple_of(PAGE_BYTES as u64);
        let first = segment::create(&*folder, shape.owner, 1, length)?;
        let mut appender = Appender {
            kept: VecDeque::new(),
            buffer: Vec::new(),
            padding: 0,
            seq: 0,
            durable: 0,
            marked: true,
            preamble: Preamble {
                born,
                ..Preamble::default()
            },
            bodies: Bodies::new(shape.places),
            index: Arc::default(),
            active: first,
            manifest,
            folder,
            shape,
        };
        appender.begin();
        appender.sync()?;
        Ok(appender)
    }

    /// Buffers a record and returns its number. After [`NoRoom`], begin the next segment.
    pub fn append(&mut self, record: &Record) -> Result<u64, NoRoom> {
        let kind = record::kind(record);
        let oldest = self.kept.front().map_or(0, |kept| kept.number);
        let batch = record::batch(record);
        let here = batch.is_none_or(|(decree, batch)| {
            let held = self.bodies.find(decree, batch.value());
            held.is_none_or(|place| place.segment < oldest)
        });
        let offset = self.end();
        let payload = self.entry(RESERVED_BYTES, kind, self.seq + 1, |out| {
            record::write(record, here, out);
        })?;
        self.seq += 1;
        if record::is_single(kind) {
            let payload = &self.buffer[payload];
            self.preamble.singles.put(self.seq, kind, payload);
        }
        if let Some((decree, batch)) = batch {
            let active = self.kept.back_mut().expect("one is active");
            active.newest = active.newest.max(decree);
            let (segment, salt, value) = (active.number, active.salt, batch.value());
            if here {
                let place = EntryLocation {
                    segment,
                    salt,
                    offset,
                    bytes: self.end() - offset,
                };
                self.bodies.put(decree, value, place);
            }
            let place = self.bodies.find(decree, value);
            if let Some(place) = place.filter(|_| record::is_learned(kind)) {
                self.index.learned(decree, value, *place);
            }
        }
        Ok(self.seq)
    }

    /// Writes and syncs the buffer. After an error, the caller may try again.
    pub fn commit(&mut self) -> io::Result<()> {
        if self.buffered() == 0 {
            return Ok(());
        }
        let active = self.kept.back().expect("one is active");
        let (begin, length) = (active.end, self.buffered());
        // Only whole pages can bypass the cache. Segments end at a page boundary.
        let end = (begin + length).next_multiple_of(PAGE_BYTES);
        self.buffer.resize(self.padding + end - begin, 0);
        let pages = &self.buffer[self.padding..];
        let written = self.active.file.write_uncached(pages, begin as u64);
        self.buffer.truncate(self.padding + length);
        written?;
        self.active.file.sync()?;
        let span = self.needed();
        self.manifest.write(span)?;
        let active = self.kept.back_mut().expect("one is active");
        active.end += length;
        self.durable = self.seq;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_KEPT_BYTES);
        self.padding = padding(&self.buffer, active.end);
        self.buffer.resize(self.padding, 0);
        Ok(())
    }

    /// The same, with an error that names the file.
    pub fn sync(&mut self) -> Result<(), JournalError> {
        let name = segment::file_name(self.active.header.number);
        let synced = self.commit();
        synced.map_err(|source| segment::failed(&*self.folder, &name, "write", source))
    }

    /// Buffers a mark: an entry that states how far the journal is durable. Does nothing if the
    /// last entry is a mark, or while other entries are buffered.
    pub fn mark(&mut self) {
        if !self.marked && self.buffered() == 0 {
            // If it does not fit, the preamble of the next segment states it.
            let _ = self.entry(0, format::MARK, self.seq, |_| {});
            self.marked = true;
        }
    }

    /// Begins the next segment. The buffer must be empty.
    pub fn begin_segment(&mut self, next: Segment) {
        assert_eq!(self.buffered(), 0, "all earlier entries are durable");
        let number = self.active.header.number;
        assert_eq!(next.header.number, number + 1, "segments have no gaps");
        self.active.file.drop_cache();
        self.active = next;
        self.begin();
    }

    /// Notes that nobody needs the decrees up to `decree`. Returns true if the caller can remove
    /// segments after the next commit.
    #[must_use]
    pub fn prune(&mut self, decree: Decree) -> bool {
        let first_two = (self.kept.front(), self.kept.len());
        let removable = matches!(first_two, (Some(oldest), 2..) if oldest.newest <= decree);
        if removable && decree > self.preamble.pruned {
            let pruned = decree.0.to_le_bytes();
            let seq = self.seq;
            let written = self.entry(0, format::PRUNED, seq, |out| out.extend_from_slice(&pruned));
            if written.is_err() {
                // The next segment has room for it.
                return false;
            }
            self.preamble.pruned = decree;
        }
        removable
    }

    /// Forgets the segments that hold only pruned decrees, and returns them. The caller removes or
    /// recycles their files in this order.
    #[must_use]
    pub fn retire(&mut self) -> Vec<RetiredSegment> {
        assert_eq!(self.buffered(), 0, "the prune entry is durable");
        let mut retired = Vec::new();
        // Readers must not look for bodies in files that are being removed or recycled.
        self.index.forget(self.preamble.pruned);
        let oldest = self.manifest.span().oldest;
        while self.kept[0].number < oldest {
            let kept = self.kept.pop_front();
            retired.extend(
                kept.map(|UsedSegment { number, length, .. }| RetiredSegment { number, length }),
            );
        }
        retired
    }

    pub fn durable(&self) -> u64 {
        self.durable
    }

    pub fn buffered(&self) -> usize {
        self.buffer.len() - self.padding
    }

    /// Whether the file states how far it is durable.
    pub fn is_marked(&self) -> bool {
        self.marked
    }

    /// Whether the next segment should be created.
    pub fn is_half_full(&self) -> bool {
        self.end() as u64 > self.active.header.length / 2
    }

    /// The number and length of the next segment. Each segment is twice as long as the one before,
    /// up to `segment_bytes_max`. It is longer if the preamble and the largest record need more
    /// room.
    pub fn next(&self) -> (u64, u64) {
        let header = self.active.header;
        let mut preamble = Vec::new();
        self.preamble.write(&mut preamble);
        // Until the next segment begins, the preamble may grow by the largest record.
        let least = HEADER_BYTES
            + 3 * entry_bytes(preamble.len() + self.shape.payload_bytes_max)
            + RESERVED_BYTES;
        let length = (2 * header.length)
            .min(self.shape.segment_bytes_max)
            .max(least as u64);
        (
            header.number + 1,
            length.next_multiple_of(PAGE_BYTES as u64),
        )
    }

    /// All segments with entries, the active one last.
    pub fn kept(&self) -> impl Iterator<Item = &UsedSegment> {
        self.kept.iter()
    }

    /// Creates the next segment, durably.
    pub fn make_next(&self) -> Result<Segment, JournalError> {
        let (number, length) = self.next();
        segment::create(&*self.folder, self.shape.owner, number, length)
    }

    /// Whether the node has had this journal since its first start. If not, it lost its disk.
    pub fn born(&self) -> bool {
        self.preamble.born
    }

    pub fn free_bytes(&self) -> Option<u64> {
        self.folder.free_bytes().ok()
    }

    pub(super) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.index)
    }

    pub(super) fn folder(&self) -> &Arc<dyn Folder> {
        &self.folder
    }

    fn begin(&mut self) {
        let header = self.active.header;
        self.kept.push_back(UsedSegment {
            number: header.number,
            salt: header.salt,
            base: self.seq,
            end: HEADER_BYTES,
            length: header.length,
            newest: Decree::NONE,
        });
        let preamble = std::mem::take(&mut self.preamble);
        let fits = self.entry(0, format::PREAMBLE, self.seq, |out| preamble.write(out));
        fits.expect("a segment is made so that its preamble fits");
        self.preamble = preamble;
    }

    /// The segments without those that hold only pruned decrees.
    fn needed(&self) -> SegmentSpan {
        let newest = self.active.header.number;
        let needed = |kept: &&UsedSegment| kept.newest > self.preamble.pruned;
        SegmentSpan {
            oldest: self
                .kept
                .iter()
                .find(needed)
                .map_or(newest, |kept| kept.number),
            newest,
        }
    }

    /// The offset of the next entry.
    fn end(&self) -> usize {
        self.kept.back().expect("one is active").end + self.buffered()
    }

    /// Buffers an entry if `reserved` bytes stay free behind it. Returns its payload's range in the
    /// buffer.
    fn entry(
        &mut self,
        reserved: usize,
        kind: u8,
        seq: u64,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Range<usize>, NoRoom> {
        let header = self.active.header;
        let (begin, end) = (self.buffer.len(), self.end());
        let place = (header.salt, end);
        let payload = write_entry(&mut self.buffer, place, (kind, seq, self.durable), write);
        if (self.end() + reserved) as u64 > header.length {
            self.buffer.truncate(begin);
            return Err(NoRoom);
        }
        self.marked = false;
        Ok(payload)
    }
}
