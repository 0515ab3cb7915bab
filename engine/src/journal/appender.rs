//! Appends entries to the journal, without threads or timers.
//!
//! The appender collects entries in a buffer. [`Appender::commit`] makes them durable with one
//! write and one sync. If that fails, the appender keeps the buffer, and the next attempt writes
//! all of it again. After a failed sync, nobody knows which bytes are on the disk.
//!
//! When an entry does not fit, the caller commits and begins the next segment.
//!
//! *Zeros.* The first write to a place of a new file also writes the file's metadata. That costs a
//! long write little, and a short one as much again. So after [`SHORT_WRITES`] short writes in a row,
//! a write that enters such space takes [`ZEROS_AHEAD_BYTES`] with it. Nothing else writes zeros.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use twostep_net::FileWrite;

use super::archive::{EntryLocation, Index};
use super::bodies::Bodies;
use super::error::JournalError;
use super::format::{self, ENTRY_HEADER_BYTES, HEADER_BYTES, entry_bytes, write_entry};
use super::layout::JournalLayout;
use super::manifest::{Manifest, SegmentSpan};
use super::pages::Pages;
use super::parity::{self, Parity};
use super::preamble::Preamble;
use super::record;
use super::scan::{ScannedJournal, UsedSegment};
use super::segment::{self, RetiredSegment, Segment};
use crate::disk::folder::Folder;
use crate::disk::uncached::PAGE_BYTES;
use crate::message::record::Record;
use crate::types::Decree;

/// Records leave this room at the end of a segment for their parity, marks and prune entries. If old
/// segments are small, several of them must go before the next one fits. Bytes.
const RESERVED_BYTES: usize = parity::BYTES_MAX + 32 * (ENTRY_HEADER_BYTES + 8);
/// A write of fewer bytes of entries is short.
const SHORT_BYTES: usize = 16 << 10;
pub const SHORT_WRITES: u32 = 16;
pub const ZEROS_AHEAD_BYTES: usize = 128 << 10;

/// The writing end of a journal.
#[derive(Debug)]
pub struct Appender {
    folder: Arc<dyn Folder>,
    shape: JournalLayout,
    /// The segments with entries. The last one is active.
    kept: VecDeque<UsedSegment>,
    active: Segment,
    manifest: Manifest,
    /// The entries that may not be durable yet. They follow the `end` of the active segment.
    pages: Pages,
    /// Whether `pages` still lacks what an earlier process wrote into the last page.
    lacks_front: bool,
    /// The length of the entries, while a write has their buffer.
    lent_bytes: usize,
    /// The active segment was written up to here, perhaps with zeros.
    written_to: usize,
    short_writes: u32,
    /// Whether the file system has refused a write to the durable handle.
    refuses_handle: bool,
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
        let end = found.kept.last().map_or(0, |active| active.end);
        found.index.on_segments(found.kept.iter(), found.seq);
        Appender {
            folder,
            shape,
            kept: found.kept.into(),
            active: found.active,
            manifest: found.manifest,
            pages: Pages::behind(end % PAGE_BYTES),
            lacks_front: true,
            lent_bytes: 0,
            written_to: end,
            short_writes: 0,
            refuses_handle: false,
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
            pages: Pages::behind(0),
            lacks_front: false,
            lent_bytes: 0,
            written_to: 0,
            short_writes: 0,
            refuses_handle: false,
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
            let payload = &self.pages.buffer[payload];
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
        let end = self.end() - self.buffered();
        if self.lacks_front {
            let offset = end - end % PAGE_BYTES;
            self.active
                .file
                .read_at(self.pages.front(), offset as u64)?;
            self.lacks_front = false;
        }
        let handle = self.handle();
        let (buffer, range, offset) = self.lend(handle.is_some());
        let (file, pages) = (&self.active.file, &buffer[range]);
        let written = match &handle {
            Some(handle) => handle.write_all_at(pages, offset),
            None => file
                .write_uncached(pages, offset)
                .and_then(|()| file.sync()),
        };
        let written_to = offset + pages.len() as u64;
        self.pages.give_back(buffer, self.lent_bytes);
        match written {
            Err(error) if handle.is_some() && error.kind() == io::ErrorKind::InvalidInput => {
                self.refuses_handle = true;
                return self.commit();
            }
            written => written?,
        }
        let span = self.needed();
        let is_damaged = &self.index.is_manifest_damaged;
        if span != self.manifest.span() && is_damaged.load(Ordering::Acquire) {
            self.manifest.replace(&*self.folder, span)?;
            is_damaged.store(false, Ordering::Release);
        }
        self.manifest.write(span)?;
        self.on_durable(written_to);
        Ok(())
    }

    /// Whether a [`begin_write`](Self::begin_write) would succeed.
    pub(super) fn can_write_apart(&self) -> bool {
        !self.lacks_front && self.needed() == self.manifest.span() && self.handle().is_some()
    }

    /// The write that makes the buffer durable, if it takes no more than that. The next call to
    /// the appender must be [`end_write`](Self::end_write).
    pub(super) fn begin_write(&mut self) -> Option<FileWrite> {
        let file = self.handle().filter(|_| self.can_write_apart())?;
        let (buffer, range, offset) = self.lend(true);
        Some(FileWrite {
            file,
            buffer,
            range,
            offset,
        })
    }

    /// Unless the write `succeeded`, the entries stay in the buffer.
    pub(super) fn end_write(&mut self, write: FileWrite, succeeded: bool) {
        self.pages.give_back(write.buffer, self.lent_bytes);
        if succeeded {
            self.on_durable(write.offset + write.range.len() as u64);
        }
    }

    fn handle(&self) -> Option<Arc<std::fs::File>> {
        let handle = self.active.file.durable_handle();
        handle.filter(|_| !self.refuses_handle)
    }

    /// The buffer, the range of the pages to write, and their offset in the file.
    fn lend(&mut self, may_add_zeros: bool) -> (Vec<u8>, Range<usize>, u64) {
        self.lent_bytes = self.buffered();
        let length = usize::try_from(self.active.header.length).unwrap_or(usize::MAX);
        let entries = self.end() - self.lent_bytes..self.end();
        let begin = entries.start / PAGE_BYTES * PAGE_BYTES;
        let salt = self.active.header.salt;
        // Only a mark or a prune entry can lack the space. Records leave it free.
        let parity = Some(Parity { entries, salt }).filter(|it| it.write_end() <= length);
        let pages_end = self.end().next_multiple_of(PAGE_BYTES);
        let mut end = parity.as_ref().map_or(pages_end, Parity::write_end);
        let is_short = self.lent_bytes < SHORT_BYTES;
        self.short_writes = if is_short {
            self.short_writes.saturating_add(1)
        } else {
            0
        };
        if may_add_zeros && self.short_writes > SHORT_WRITES && end > self.written_to {
            // Segments end at a page boundary.
            end = length.min(end + ZEROS_AHEAD_BYTES);
        }
        let (mut buffer, range) = self.pages.lend(end - begin);
        if let Some(parity) = parity {
            parity.encode(&mut buffer[range.clone()]);
        }
        (buffer, range, begin as u64)
    }

    fn on_durable(&mut self, written_to: u64) {
        let written_to = usize::try_from(written_to).expect("within a segment");
        self.written_to = self.written_to.max(written_to);
        let end = self.end();
        self.kept.back_mut().expect("one is active").end = end;
        self.durable = self.seq;
        self.index.on_durable();
        if !self.index.on_records(self.active.header.number, self.seq) {
            self.index.on_segments(self.kept.iter(), self.seq);
        }
        self.pages.clear();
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
        self.pages.begin_page();
        (self.lacks_front, self.written_to) = (false, 0);
        self.begin();
    }

    /// The active segment has the file of an old one, so it needs no zeros.
    pub(super) fn mark_recycled(&mut self) {
        self.written_to = usize::MAX;
    }

    /// Whether a segment holds nothing but decrees up to this one, and is not the active one.
    pub(super) fn can_prune(&self, decree: Decree) -> bool {
        self.kept.len() > 1 && self.kept[0].newest <= decree
    }

    /// Notes that nobody needs the decrees up to `decree`. Returns true if the caller can remove
    /// segments after the next commit.
    #[must_use]
    pub fn prune(&mut self, decree: Decree) -> bool {
        let removable = self.can_prune(decree);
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
        self.index.on_segments(self.kept.iter(), self.durable);
        retired
    }

    /// Whether the scrub has found damage in the active segment.
    pub(super) fn is_unwanted(&self) -> bool {
        self.index.is_unwanted(self.active.header.number)
    }

    pub fn durable(&self) -> u64 {
        self.durable
    }

    pub fn buffered(&self) -> usize {
        self.pages.entries_bytes()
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
            .min(self.index.segment_bytes_max())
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
        let (begin, end) = (self.pages.buffer.len(), self.end());
        let place = (header.salt, end);
        let payload = write_entry(
            &mut self.pages.buffer,
            place,
            (kind, seq, self.durable),
            write,
        );
        if (self.end() + reserved) as u64 > header.length {
            self.pages.buffer.truncate(begin);
            return Err(NoRoom);
        }
        self.marked = false;
        Ok(payload)
    }
}
