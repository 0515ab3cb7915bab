//! Reads a kept database slowly, so that damage is found while other copies are sound.
//!
//! A pass compares each block on the device with its checksum. An earlier run may have overwritten free blocks after
//! its last sync, and only the database knows which blocks are free. So after the first such difference,
//! the scrub reads all tables once. That fails if they use a block that differs.

#![expect(clippy::disallowed_types, reason = "its thread says what time it is")]

use std::io;
use std::ops::Bound;
use std::sync::atomic::Ordering;
use std::time::Instant;

use redb::{ReadableDatabase, ReadableTable, TableError};

use super::checked_file::{CheckedFile, SCRUBBED_BYTES};
use super::tables::{KEPT, KEYS};
use super::trouble::io_error;
use crate::disk::scrub_budget::ScrubBudget;

#[derive(Default)]
pub(super) struct Scrub {
    next_block: usize,
    tables: Tables,
    pass_began: Option<Instant>,
    pass_bytes: u64,
}

/// What one step has done.
pub(super) struct Progress {
    bytes: usize,
    repairs: u64,
    ends_pass: bool,
}

/// How far the scrub has read the tables.
#[derive(Default)]
enum Tables {
    #[default]
    NoDoubt,
    KeptAfter(Bound<(u8, u64)>),
    KeysAfter(Bound<Vec<u8>>),
    Read,
}

impl Scrub {
    /// Reads a little.
    pub fn step(&mut self, file: &CheckedFile, database: &redb::Database) -> io::Result<Progress> {
        let mut progress = Progress {
            bytes: SCRUBBED_BYTES,
            repairs: 0,
            ends_pass: false,
        };
        self.tables = match &self.tables {
            Tables::KeptAfter(after) => read_kept(database, *after)?,
            Tables::KeysAfter(after) => read_keys(database, after.as_ref().map(Vec::as_slice))?,
            Tables::NoDoubt | Tables::Read => {
                let step = file.scrub(self.next_block)?;
                progress.bytes = step.bytes;
                progress.repairs = step.repairs;
                if !step.has_doubt || matches!(self.tables, Tables::Read) {
                    self.next_block = step.next_block;
                    self.pass_bytes += step.bytes as u64;
                    progress.ends_pass = step.next_block == 0;
                    return Ok(progress);
                }
                Tables::KeptAfter(Bound::Unbounded)
            }
        };
        Ok(progress)
    }

    /// Counts a step that began `now`. Returns the time of the next one.
    pub fn next_due(&mut self, step: &Progress, budget: &ScrubBudget, now: Instant) -> Instant {
        budget
            .uncounted_repairs
            .fetch_add(step.repairs, Ordering::Relaxed);
        let paid_at = now + budget.spend(step.bytes as u64, now);
        let began = *self.pass_began.get_or_insert(now);
        if !step.ends_pass {
            return paid_at;
        }
        self.pass_began = None;
        paid_at.max(began + budget.period(std::mem::take(&mut self.pass_bytes)))
    }
}

fn read_kept(database: &redb::Database, after: Bound<(u8, u64)>) -> io::Result<Tables> {
    let transaction = database.begin_read().map_err(io_error)?;
    let table = match transaction.open_table(KEPT) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(Tables::KeysAfter(Bound::Unbounded)),
        table => table.map_err(io_error)?,
    };
    let mut chunks = table.range((after, Bound::Unbounded)).map_err(io_error)?;
    Ok(match chunks.next().transpose().map_err(io_error)? {
        Some((key, _)) => Tables::KeptAfter(Bound::Excluded(key.value())),
        None => Tables::KeysAfter(Bound::Unbounded),
    })
}

fn read_keys(database: &redb::Database, after: Bound<&[u8]>) -> io::Result<Tables> {
    let transaction = database.begin_read().map_err(io_error)?;
    let table = transaction.open_table(KEYS).map_err(io_error)?;
    let mut bytes = 0;
    for entry in (table.range((after, Bound::Unbounded))).map_err(io_error)? {
        let (key, value) = entry.map_err(io_error)?;
        bytes += key.value().len() + value.value().len();
        if bytes >= SCRUBBED_BYTES {
            return Ok(Tables::KeysAfter(Bound::Excluded(key.value().to_vec())));
        }
    }
    Ok(Tables::Read)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::checked_file::{DATABASE_FILE, SharedFile};
    use super::super::tests::kept;
    use super::*;
    use crate::disk::folder::Folder;
    use crate::disk::memory::MemoryFolder;

    /// Scrubs the database of a run that wrote more after its last sync. Returns whether it had doubts.
    fn scrub_after(damage: impl FnOnce(&dyn Folder)) -> io::Result<bool> {
        let folder: Arc<dyn Folder> = MemoryFolder::new();
        drop(kept(&folder));
        damage(&*folder);
        let file = Arc::new(CheckedFile::open(folder.open(DATABASE_FILE)?, &folder)?);
        let database = redb::Builder::new().create_with_backend(SharedFile(Arc::clone(&file)));
        let (database, mut scrub) = (database.expect("a start reads no keys"), Scrub::default());
        while !scrub.step(&file, &database)?.ends_pass {}
        Ok(matches!(scrub.tables, Tables::Read))
    }

    #[test]
    fn free_blocks_that_an_earlier_run_overwrote_are_not_damage() {
        assert!(scrub_after(|_| {}).unwrap());
    }

    #[test]
    fn a_key_that_changed_between_two_runs_is_damage() {
        let scrubbed = scrub_after(|folder| {
            let file = folder.open(DATABASE_FILE).unwrap();
            let mut bytes = vec![0; usize::try_from(file.size().unwrap()).unwrap()];
            file.read_at(&mut bytes, 0).unwrap();
            let keys = [700_u32, 701].map(u32::to_be_bytes).concat();
            for (at, _) in bytes.windows(8).enumerate().filter(|it| it.1 == keys) {
                file.write_at(&[0xff], at as u64).unwrap();
            }
        });
        assert!(scrubbed.unwrap_err().to_string().contains("are not those"));
    }
}
