//! Reads learned decrees back from the journal. Other learners ask for them if they lack decrees
//! that nobody holds in memory any more.
//!
//! ```text
//!  writer ── decree, value, position of the body ──► Index ──► Archive ──► values, bodies ──► replica
//! ```
//!
//! The journal keeps every decree above the second newest certified snapshot (protocol.md section
//! 5.4). So a learner that installed a certified snapshot finds all later decrees here.
//!
//! *Rules.* The writer adds a decree to the index when it encodes the record. It removes the decree
//! from the index before it removes the segment. If a body is not written yet, or its segment is
//! gone, the archive does not answer, and the peer asks again. The archive checks each entry, so it
//! notices if another segment got the file ([`super::retired`]). The peer checks each body against
//! its value.
//!
//! *Cost.* 72 bytes of memory per decree, for at most [`DECREES_MAX`] decrees. A body costs one
//! read.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tracing::warn;
use twostep_net::pool::{Body, Pool};

use super::format::{Entry, write_entry};
use super::record;
use super::segment::{UsedSegment, file_name};
use crate::disk::folder::{File, Folder};
use crate::disk::lock;
use crate::machine::{ArchiveAnswer, ArchiveTask};
use crate::types::{Decree, Value};

/// The most decrees in the index. It usually spans two snapshots, and more only while a learner receives an
/// older one: that learner needs all decrees that are ordered meanwhile.
pub const DECREES_MAX: usize = 1 << 22;

/// The position of an entry in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryLocation {
    pub segment: u64,
    /// The salt of the segment.
    pub salt: u64,
    pub offset: usize,
    pub bytes: usize,
}

/// The positions of the bodies of learned decrees. The writer and the [`Archive`] share it.
#[derive(Debug, Default)]
pub struct Index {
    learned: Mutex<VecDeque<Learned>>,
    durable: AtomicU64,
    /// The segments with durable entries, and the last durable record.
    segments: Mutex<(Vec<UsedSegment>, u64)>,
    /// The writer should leave the segment with this number.
    unwanted: AtomicU64,
    /// The disk has no space for longer segments than this. 0 means no limit.
    segment_bytes_max: AtomicU64,
    /// The writer should remove all retired segments.
    pub(super) is_purge_wanted: AtomicBool,
    /// New segments must get new files, because a recycled one keeps bytes of its earlier life.
    is_erasing: AtomicBool,
    /// The newest segment that exists, or that the writer has asked for.
    newest_segment: AtomicU64,
    /// The writer should replace the file of the manifest when the segments change next.
    pub(crate) is_manifest_damaged: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct Learned {
    decree: Decree,
    value: Value,
    place: EntryLocation,
}

impl Index {
    /// Adds a learned decree. If the node learns a decree again, this one replaces it and all later
    /// ones.
    pub fn learned(&self, decree: Decree, value: Value, place: EntryLocation) {
        let mut all = lock(&self.learned);
        while all.back().is_some_and(|last| last.decree >= decree) {
            all.pop_back();
        }
        if all.len() == DECREES_MAX {
            all.pop_front();
        }
        all.push_back(Learned {
            decree,
            value,
            place,
        });
    }

    /// The records of all decrees so far are durable.
    pub(super) fn on_durable(&self) {
        if let Some(last) = lock(&self.learned).back() {
            self.durable.store(last.decree.0, Ordering::Release);
        }
    }

    /// The newest decree whose record is durable.
    pub(crate) fn durable(&self) -> Decree {
        Decree(self.durable.load(Ordering::Acquire))
    }

    /// The journal has these segments, and is durable up to this record.
    pub(super) fn on_segments<'a>(&self, kept: impl Iterator<Item = &'a UsedSegment>, seq: u64) {
        let (segments, durable) = &mut *lock(&self.segments);
        segments.clear();
        segments.extend(kept);
        *durable = seq;
    }

    /// The same if only the `active` segment has grown. Returns false if that is a new one.
    pub(super) fn on_records(&self, active: u64, seq: u64) -> bool {
        let (segments, durable) = &mut *lock(&self.segments);
        let is_known = segments.last().is_some_and(|last| last.number == active);
        *durable = if is_known { seq } else { *durable };
        is_known
    }

    pub(crate) fn segments(&self) -> (Vec<UsedSegment>, u64) {
        lock(&self.segments).clone()
    }

    /// Asks the writer to begin another segment, if this one is still active. It tries once.
    pub(crate) fn ask_for_segment(&self, after: u64) {
        self.unwanted.store(after, Ordering::Relaxed);
    }

    /// New segments get at most this length, unless the largest record needs more.
    pub(crate) fn limit_segments(&self, bytes: u64) {
        self.segment_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn segment_bytes_max(&self) -> u64 {
        match self.segment_bytes_max.load(Ordering::Relaxed) {
            0 => u64::MAX,
            bytes => bytes,
        }
    }

    /// Asks the writer to remove the segments that it keeps for recycling.
    pub(crate) fn ask_for_purge(&self) {
        self.is_purge_wanted.store(true, Ordering::Relaxed);
    }

    /// Stops the recycling. Returns the first segment that surely gets a new file.
    pub(crate) fn begin_erasure(&self) -> u64 {
        self.is_erasing.store(true, Ordering::SeqCst);
        self.newest_segment.load(Ordering::SeqCst) + 1
    }

    pub(crate) fn end_erasure(&self) {
        self.is_erasing.store(false, Ordering::SeqCst);
    }

    /// The writer is about to ask for this segment. Returns whether that may get an old file.
    pub(super) fn on_new_segment(&self, number: u64) -> bool {
        // An erasure that begins after this line sees the number, and an earlier one is seen below.
        self.newest_segment.fetch_max(number, Ordering::SeqCst);
        !self.is_erasing.load(Ordering::SeqCst)
    }

    pub(super) fn is_unwanted(&self, active: u64) -> bool {
        self.unwanted.load(Ordering::Relaxed) == active
    }

    /// Removes the decrees up to this one.
    pub fn forget(&self, decree: Decree) {
        let mut all = lock(&self.learned);
        while all.front().is_some_and(|first| first.decree <= decree) {
            all.pop_front();
        }
    }

    /// The first and the last decree.
    pub(super) fn span(&self) -> Option<RangeInclusive<Decree>> {
        let all = lock(&self.learned);
        Some(all.front()?.decree..=all.back()?.decree)
    }

    /// Adds the decrees of `older` that lie before the first one here, as far as there is room.
    fn prepend(&self, older: &Index) {
        let (mut all, older) = (lock(&self.learned), lock(&older.learned));
        for one in older.iter().rev() {
            if all.len() < DECREES_MAX && all.front().is_some_and(|first| one.decree < first.decree)
            {
                all.push_front(*one);
            }
        }
    }

    /// Appends the values of up to `count` decrees, from `first` on. Stops at the first decree that
    /// the index lacks.
    fn values(&self, first: Decree, count: u64, values: &mut Vec<u8>) {
        let all = lock(&self.learned);
        let begin = all.partition_point(|learned| learned.decree < first);
        let wanted = all.range(begin..).zip(0..count);
        let consecutive = wanted.take_while(|(one, place)| one.decree == first.plus(*place));
        for (learned, _) in consecutive {
            values.extend_from_slice(&learned.value.0.0);
        }
    }

    pub(crate) fn find(&self, decree: Decree, value: Value) -> Option<EntryLocation> {
        let all = lock(&self.learned);
        let place = all.binary_search_by_key(&decree, |learned| learned.decree);
        let learned = all[place.ok()?];
        (learned.value == value).then_some(learned.place)
    }

    /// Whether one of the `count` decrees after this one has its body in a segment before `segment`.
    pub(crate) fn returns_below(&self, segment: u64, decree: Decree, count: usize) -> bool {
        let all = lock(&self.learned);
        let next = all.partition_point(|learned| learned.decree <= decree);
        let mut later = all.range(next..).take(count);
        later.any(|learned| learned.place.segment < segment)
    }
}

/// The body in the bytes that were read from this place, if they are a sound entry.
pub(crate) fn body_in(bytes: &[u8], place: EntryLocation) -> Option<(record::Head, &[u8])> {
    let entry = Entry::at(bytes, place.salt, place.offset)?;
    record::body(entry.header.kind, entry.payload)
}

/// Appends an entry that [`body_in`] reads at this place of a file.
pub(crate) fn write_body(
    out: &mut Vec<u8>,
    place: (u64, usize),
    head: (Decree, Value),
    body: &[u8],
) {
    write_entry(out, place, (record::LEARNED, 0, 0), |out| {
        record::write_learned(head, body, out);
    });
}

/// Reads back what was learned. See the [module](self).
#[derive(Debug)]
pub struct Archive {
    folder: Arc<dyn Folder>,
    index: Arc<Index>,
    pool: Pool,
    /// The segment that was read last. The next request is likely for the same one.
    open: Option<(u64, Box<dyn File>)>,
    bytes: Vec<u8>,
    /// Until a learner asks for them: the decrees in the segments that the start [skipped](super::skipped).
    pub(super) unread: Option<Unread>,
}

/// Reads the index of the decrees up to the given one.
pub(super) struct Unread(pub Box<dyn FnOnce(Decree) -> Index + Send + Sync>);

impl fmt::Debug for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Unread")
    }
}

impl Archive {
    pub fn new(folder: Arc<dyn Folder>, index: Arc<Index>, pool: Pool) -> Archive {
        Archive {
            folder,
            index,
            pool,
            open: None,
            bytes: Vec::new(),
            unread: None,
        }
    }

    /// The answer, unless the requested body is missing.
    pub fn answer(&mut self, task: ArchiveTask) -> Option<ArchiveAnswer> {
        let (ArchiveTask::Values { first: decree, .. } | ArchiveTask::Body { decree, .. }) = task;
        if let Some(first) = self.index.span().map(|span| *span.start())
            && let Some(Unread(read)) = self.unread.take_if(|_| decree < first)
        {
            self.index.prepend(&read(first));
        }
        match task {
            ArchiveTask::Values {
                asker,
                first,
                count,
            } => {
                let mut values = Vec::new();
                self.index.values(first, count, &mut values);
                Some(ArchiveAnswer::Values {
                    asker,
                    first,
                    values,
                })
            }
            ArchiveTask::Body {
                asker,
                decree,
                value,
            } => Some(ArchiveAnswer::Body {
                asker,
                decree,
                value,
                body: self.body(decree, value)?,
            }),
        }
    }

    fn body(&mut self, decree: Decree, value: Value) -> Option<Body> {
        let place = self.index.find(decree, value)?;
        let read = self.read(place).and_then(|()| {
            let (head, body) = body_in(&self.bytes, place).ok_or(io::ErrorKind::InvalidData)?;
            if (head.decree, head.value) == (decree, value) {
                Ok(self.pool.copy(body))
            } else {
                Err(io::ErrorKind::InvalidData.into())
            }
        });
        if read.is_err() {
            self.open = None;
        }
        match read {
            Ok(body) => Some(body),
            // The file is damaged, unless the entry is not written yet or its segment was removed.
            Err(error) => {
                if self.index.find(decree, value) == Some(place) {
                    let (path, file) = (self.folder.path().display(), file_name(place.segment));
                    warn!(
                        "{path}/{file}: cannot read decree {decree} back from byte {}: {error}",
                        place.offset
                    );
                }
                None
            }
        }
    }

    fn read(&mut self, place: EntryLocation) -> io::Result<()> {
        let same = self
            .open
            .as_ref()
            .filter(|(open, _)| *open == place.segment);
        if same.is_none() {
            let file = self.folder.open(&file_name(place.segment))?;
            self.open = Some((place.segment, file));
        }
        self.bytes.clear();
        self.bytes.resize(place.bytes, 0);
        let (_, file) = self.open.as_ref().expect("it was just opened");
        file.read_at(&mut self.bytes, place.offset as u64)
    }
}
