//! Reads the records of a journal in the order in which they were stored.
//!
//! [`super::scan`] has checked the journal before. If an entry is damaged now, reading fails, and
//! the caller discards the records that it has read. One segment at a time is in memory, and the
//! newest bodies.

use std::sync::Arc;

use super::archive::EntryLocation;
use super::damage::{Detours, Position};
use super::earlier_bodies::EarlierBodies;
use super::error::JournalError;
use super::format::{Entry, HEADER_BYTES, Owner, PREAMBLE};
use super::preamble::{Preamble, Singles};
use super::record::{self, ReadContext, RecordError};
use super::scan::UsedSegment;
use super::segment;
use crate::disk::folder::Folder;
use crate::message::record::Record;
use crate::types::Decree;

#[derive(Debug)]
pub struct Records {
    folder: Arc<dyn Folder>,
    owner: Owner,
    reading: ReadContext,
    pruned: Decree,
    /// The unread segments, the next one last.
    segments: Vec<UsedSegment>,
    /// The preamble of the first segment, and how many of its records were read.
    repeated: (Singles, usize),
    at: Option<ReadPosition>,
    bytes: Vec<u8>,
    bodies: EarlierBodies,
    /// The number of records that were read.
    count: u64,
    /// None if the journal is sound.
    pub(super) detours: Option<Detours>,
}

/// The current segment, and the offset of the next entry.
#[derive(Clone, Copy, Debug)]
struct ReadPosition {
    kept: UsedSegment,
    offset: usize,
}

impl ReadPosition {
    fn position(&self) -> Position {
        (self.kept.number, self.offset)
    }
}

impl Records {
    /// Reads these segments. Skips records up to `pruned` whose bodies are gone.
    pub(super) fn new(
        folder: Arc<dyn Folder>,
        owner: Owner,
        reading: ReadContext,
        pruned: Decree,
        kept: impl Iterator<Item = UsedSegment>,
        places: usize,
    ) -> Records {
        let mut segments: Vec<UsedSegment> = kept.collect();
        // A segment that was lost whole has no entries.
        segments.retain(|segment| segment.end > HEADER_BYTES);
        segments.reverse();
        Records {
            folder,
            owner,
            reading,
            pruned,
            segments,
            repeated: (Singles::default(), 0),
            at: None,
            bytes: Vec::new(),
            bodies: EarlierBodies::new(places),
            count: 0,
            detours: None,
        }
    }

    pub fn read_so_far(&self) -> u64 {
        self.count
    }

    fn advance(&mut self) -> Result<Option<Record>, JournalError> {
        loop {
            if let Some(single) = self.repeated.0.get(self.repeated.1) {
                let record = record::read(single.kind, &single.payload, &self.reading, |_, _| None);
                let number = self.at.map_or(0, |place| place.kept.number);
                let record = record.map_err(|error| self.damaged(number, HEADER_BYTES, &error))?;
                self.repeated.1 += 1;
                return Ok(Some(record));
            }
            let position = match self.at {
                None => (0, 0),
                Some(at) if at.offset < at.kept.end || !self.segments.is_empty() => at.position(),
                Some(_) => (u64::MAX, 0),
            };
            let detours = self.detours.as_mut();
            if let Some((_, singles)) =
                detours.and_then(|it| it.restated.take_if(|it| it.0 <= position))
            {
                self.repeated = (singles, 0);
                continue;
            }
            match self.at {
                Some(place) if place.offset < place.kept.end => {
                    if let Some(record) = self.entry(place)? {
                        return Ok(Some(record));
                    }
                }
                _ => {
                    let first = self.at.is_none();
                    let Some(kept) = self.segments.pop() else {
                        return Ok(None);
                    };
                    self.begin(kept, first)?;
                }
            }
        }
    }

    fn begin(&mut self, kept: UsedSegment, first: bool) -> Result<(), JournalError> {
        segment::read(&*self.folder, self.owner, kept.number, &mut self.bytes)?;
        if !first {
            let offset = HEADER_BYTES;
            self.at = Some(ReadPosition { kept, offset });
            return Ok(());
        }
        let entry = Entry::read(&self.bytes, kept.salt, HEADER_BYTES)
            .filter(|entry| entry.header.kind == PREAMBLE);
        let preamble = entry.and_then(|entry| Preamble::read(entry.payload));
        let (Some(entry), Some(preamble)) = (entry, preamble) else {
            return Err(self.changed(kept.number, HEADER_BYTES));
        };
        self.at = Some(ReadPosition {
            kept,
            offset: HEADER_BYTES + entry.bytes(),
        });
        if !self.awaits_singles() {
            self.repeated.0 = preamble.singles;
        }
        Ok(())
    }

    /// Whether only learned decrees count so far, because other records are damaged.
    fn awaits_singles(&self) -> bool {
        self.detours
            .as_ref()
            .is_some_and(|it| it.restated.is_some())
    }

    /// The record at `place`; none if the entry holds none, or one that does not count.
    fn entry(&mut self, place: ReadPosition) -> Result<Option<Record>, JournalError> {
        let ReadPosition { kept, offset } = place;
        let Some(entry) = Entry::read(&self.bytes, kept.salt, offset) else {
            let mut holes = self.detours.iter().flat_map(|it| &it.holes);
            let hole = holes.find(|(begin, _)| *begin == place.position());
            let (_, offset) = *hole.ok_or_else(|| self.changed(kept.number, offset))?;
            self.at = Some(ReadPosition { kept, offset });
            return Ok(None);
        };
        self.at = Some(ReadPosition {
            kept,
            offset: offset + entry.bytes(),
        });
        if !entry.is_record() {
            return Ok(None);
        }
        let kind = entry.header.kind;
        let head = record::head(kind, entry.payload).ok().flatten();
        let earlier = match head.filter(|head| !head.here) {
            Some(head) => {
                self.bodies
                    .find((head.decree, head.value), &*self.folder, &self.reading)?
            }
            None => None,
        };
        let read = record::read(kind, entry.payload, &self.reading, |_, _| earlier);
        match (read, head) {
            (Ok(record), head) => {
                let batch = record::batch(&record).map(|(_, batch)| batch.clone());
                if let Some((head, batch)) = head.filter(|head| head.here).zip(batch) {
                    let location = EntryLocation {
                        segment: kept.number,
                        salt: kept.salt,
                        offset,
                        bytes: entry.bytes(),
                    };
                    self.bodies.put(head.decree, batch, location);
                }
                self.count += 1;
                Ok((record::is_learned(kind) || !self.awaits_singles()).then_some(record))
            }
            // A removed segment held its body.
            (Err(RecordError::NoBody), Some(head)) if head.decree <= self.pruned => Ok(None),
            // The scan has found that this record does not matter.
            (Err(RecordError::NoBody), _) if self.detours.is_some() => Ok(None),
            (Err(error), _) => Err(self.damaged(kept.number, offset, &error)),
        }
    }

    fn changed(&self, number: u64, offset: usize) -> JournalError {
        segment::changed(&*self.folder, number, offset)
    }

    fn damaged(&self, number: u64, offset: usize, error: &RecordError) -> JournalError {
        segment::damaged(&*self.folder, number, offset, error.to_string())
    }
}

impl Iterator for Records {
    type Item = Result<Record, JournalError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
