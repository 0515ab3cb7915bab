//! Reads and extends the files of an order without a node, for a salvage.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rangemap::RangeSet;

use super::opening::Found;
use super::part::{Place, Stored};
use super::part_writer::{Flush, PartWriter, paths};
use super::retention::PART_BYTES_MAX;
use super::shelf::Shelf;
use super::shelf_reader::ShelfReader;
use crate::configuration::Limits;
use crate::disk::aside::is_rot;
use crate::disk::file_system;
use crate::execution::link::Link;
use crate::execution::notes::{ExecutedDecree, Note};
use crate::message::batch::Batch;
use crate::order::decrees::batch_of;

/// Read-only access to the order in a directory.
pub struct StoredOrder {
    pub(super) reader: ShelfReader,
}

impl StoredOrder {
    /// A missing directory has no decrees.
    ///
    /// # Errors
    /// If the directory cannot be read, or a newer release wrote it.
    pub fn open(folder: &Path) -> io::Result<StoredOrder> {
        let found = Found::read(folder).map_err(io::Error::other)?;
        let shelf = Shelf::open(folder, found.parts, found.last + 1);
        Ok(StoredOrder {
            reader: ShelfReader::new(Arc::new(shelf)),
        })
    }

    /// The decrees that the directory should hold.
    pub fn span(&self) -> Range<u64> {
        let contents = self.reader.shelf.lock();
        contents.floor()..contents.end()
    }

    /// None if the decree is missing or corrupt.
    ///
    /// # Errors
    /// If an I/O error occurs that does not indicate corruption.
    pub fn decree(&mut self, decree: u64, limits: &Limits) -> io::Result<Option<ExecutedDecree>> {
        let (stored, body) = match self.reader.whole(decree) {
            Err(error) if is_rot(&error) => return Ok(None),
            read => read?,
        };
        Ok(Note::parse(stored.note).and_then(|note| {
            let batch = batch_of(&note, body.to_vec(), limits)?;
            Some(ExecutedDecree { note, batch })
        }))
    }

    /// Reads all decrees, and returns those that match their checksums.
    pub(crate) fn intact(&mut self, limits: &Limits) -> io::Result<RangeSet<u64>> {
        let mut intact = RangeSet::new();
        for decree in self.span() {
            intact.extend(self.decree(decree, limits)?.map(|_| decree..decree + 1));
        }
        Ok(intact)
    }
}

/// The oldest decree that any of these orders keeps. An empty one counts only if all are empty.
pub(crate) fn common_floor(orders: &[StoredOrder]) -> u64 {
    let spans = || orders.iter().map(StoredOrder::span);
    let oldest = spans().filter(|it| !it.is_empty()).map(|it| it.start).min();
    oldest
        .or(spans().map(|it| it.start).max())
        .unwrap_or(u64::MAX)
}

/// Appends parts after the last decree of an order. A second attempt replaces the first one's
/// parts.
pub(crate) struct OrderExtension {
    folder: PathBuf,
    part: Option<PartWriter>,
}

impl OrderExtension {
    pub fn of(folder: &Path) -> OrderExtension {
        OrderExtension {
            folder: folder.to_owned(),
            part: None,
        }
    }

    pub fn add(&mut self, note: &Note, link: Option<Link>, batch: &Batch) -> io::Result<()> {
        // Each attempt must end its parts at the same decrees. So this limit ignores the length of
        // the notes, which depends on a random salt.
        let is_full = |part: &mut PartWriter| {
            part.bytes >= PART_BYTES_MAX || part.decrees.end - part.decrees.start >= DECREES_MAX
        };
        if let Some(mut full) = self.part.take_if(is_full) {
            full.write(Flush::Sync)?;
        }
        let part = match &mut self.part {
            Some(part) => part,
            none => none.insert(PartWriter::create(
                paths(&self.folder, note.decree),
                note.decree,
                None,
            )?),
        };
        assert_eq!(part.decrees.end, note.decree, "a tail has no gap");
        part.add(Stored {
            note: &note.to_bytes(),
            length: note.length,
            body: Place::Here(batch.body()),
            link,
        })
    }

    pub fn finish(self) -> io::Result<()> {
        self.part
            .map_or(Ok(()), |mut part| part.write(Flush::Sync))?;
        file_system::sync_folder(&self.folder)
    }
}

/// The most decrees in a part of an extension.
const DECREES_MAX: u64 = 8192;
