//! Opens a store on disk with the state of an earlier run, and keeps the state for the next one.

use std::io;
use std::sync::Arc;

use redb::ReadableTableMetadata;
use tracing::warn;

use super::checked_file::{CheckedFile, SUMS_FILE};
use super::database::{Database, Part};
use super::trouble::{Trouble, io_error};
use super::{DATABASE_FILE, DiskKeyValue};
use crate::disk::aside::{aside_name, is_damage, set_aside};
use crate::disk::folder::Folder;
use crate::disk::scrub_budget::ScrubBudget;
use crate::execution::state_machine::{ChunkSource, Keeper, SnapshotReader, StateTrouble};
use crate::store::key_value::image::{self, Image};
use crate::store::key_value::pages::Pages;

impl DiskKeyValue {
    /// Opens the store of a node, for [`NodeBuilder::build_with`](crate::node::NodeBuilder::build_with).
    /// It keeps its state across restarts. If it finds none, or a damaged one, it begins empty.
    ///
    /// # Errors
    /// If it cannot read the database, or does not know its format. It changes nothing then.
    pub fn open(
        folder: &Arc<dyn Folder>,
        cache_bytes: usize,
    ) -> Result<DiskKeyValue, StateTrouble> {
        DiskKeyValue::open_with(folder, cache_bytes, &Arc::default())
    }

    pub(crate) fn open_with(
        folder: &Arc<dyn Folder>,
        cache_bytes: usize,
        budget: &Arc<ScrubBudget>,
    ) -> Result<DiskKeyValue, StateTrouble> {
        let trouble = Trouble::of(folder.path().join(DATABASE_FILE));
        let names = folder
            .list()
            .map_err(|why| trouble.note("look for it", &why))?;
        let has = |name: &str| names.iter().any(|one| one == name);
        // An earlier run that found a damaged block has set the checksums aside.
        let mut is_damaged = has(&aside_name(SUMS_FILE)) && !has(&aside_name(DATABASE_FILE));
        if has(SUMS_FILE) {
            match DiskKeyValue::reopen(folder, cache_bytes, trouble.clone(), budget) {
                Ok(Some(store)) => return Ok(store),
                Ok(None) => {}
                Err(why) if trouble.cause.get().is_some_and(is_damage) => {
                    let path = folder.path().join(DATABASE_FILE);
                    warn!("{}: {why}; the node rebuilds it", path.display());
                    is_damaged = true;
                }
                // Whatever its kind, no checksum has failed.
                Err(why) => return Err(trouble.note("read it", &io::Error::other(why))),
            }
        }
        for name in [SUMS_FILE, DATABASE_FILE].iter().filter(|_| is_damaged) {
            set_aside(&**folder, name).map_err(|why| trouble.note("set it aside", &why))?;
        }
        DiskKeyValue::create_in(&**folder, Some(folder), cache_bytes, budget)
    }

    /// None if the earlier run kept nothing. After an error, `trouble` has that of the files, if any.
    fn reopen(
        folder: &Arc<dyn Folder>,
        cache_bytes: usize,
        trouble: Trouble,
        budget: &Arc<ScrubBudget>,
    ) -> io::Result<Option<DiskKeyValue>> {
        let file = folder.open(DATABASE_FILE);
        let file = file.and_then(|file| CheckedFile::open(file, folder));
        let file = file.inspect_err(|why| {
            let _ = trouble
                .cause
                .set(io::Error::new(why.kind(), why.to_string()));
        })?;
        let database = Database::start(file, cache_bytes, trouble.clone(), budget)?;
        let mut chunks = match database.kept(Part::Length) {
            Err(why) if why.kind() == io::ErrorKind::NotFound && trouble.cause.get().is_none() => {
                return Ok(None);
            }
            chunks => chunks?,
        };
        let mut length = Vec::new();
        chunks.next(&mut length)?;
        let length = length.try_into().map_err(|_| io::ErrorKind::InvalidData)?;
        let (committed, mut timed) = (database.committed()?, database.kept(Part::Timed)?);
        let mut store = DiskKeyValue::of(database, committed, trouble);
        store.keys = store.committed.len().map_err(io_error)?;
        store.bytes = u64::from_le_bytes(length);
        image::read(
            &mut timed,
            |_, _| Ok(()),
            |entry| store.deadlines.restore(entry),
        )?;
        // Damage in the note must show now, while the database can still be made anew.
        let (mut note, mut chunk) = (store.database.kept(Part::Note)?, Vec::new());
        while note.next(&mut chunk)? {
            chunk.clear();
        }
        store.keeps = true;
        Ok(Some(store))
    }
}

impl Keeper for DiskKeyValue {
    fn is_busy(&mut self) -> bool {
        // Each commit under way costs every read a lookup.
        self.collect().is_err() || self.committing.len() > 1
    }

    fn keep(&mut self, note: Box<dyn SnapshotReader>) {
        let (counts, timed) = self.deadlines.behind(Pages::default().entries());
        self.begin_commit(vec![
            (Part::Length, Box::new(Number(Some(self.bytes)))),
            (Part::Timed, Box::new(Image::new(counts, timed))),
            (Part::Note, note),
        ]);
    }

    fn note(&self) -> Option<Box<dyn ChunkSource>> {
        Some(Box::new(self.database.kept(Part::Note).ok()?))
    }

    fn clear(&mut self) {
        if self.note().is_some()
            && let Err(why) = self.empty()
        {
            self.trouble.note("empty it", &why);
        }
    }
}

struct Number(Option<u64>);

impl SnapshotReader for Number {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.extend(self.0.take().into_iter().flat_map(u64::to_le_bytes));
        Ok(!chunk.is_empty())
    }
}
