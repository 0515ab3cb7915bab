//! Opens a store on disk with the state of an earlier run, and keeps the state for the next one.

use std::io;
use std::sync::Arc;

use redb::ReadableTableMetadata;
use tracing::warn;

use super::checked_file::{CheckedFile, SUMS_FILE};
use super::database::{Database, Part};
use super::trouble::{Trouble, io_error};
use super::{DATABASE_FILE, DiskKeyValue};
use crate::disk::folder::Folder;
use crate::execution::state_machine::{ChunkSource, Keeper, SnapshotReader, StateTrouble};
use crate::store::key_value::image::{self, Image};
use crate::store::key_value::pages::Pages;

impl DiskKeyValue {
    /// Opens the store of a node, for [`NodeBuilder::build_with`](crate::node::NodeBuilder::build_with).
    /// It keeps its state across restarts. If it finds none that is sound, it begins empty.
    pub fn open(
        folder: &Arc<dyn Folder>,
        cache_bytes: usize,
    ) -> Result<DiskKeyValue, StateTrouble> {
        if folder.open(SUMS_FILE).is_ok() {
            match DiskKeyValue::reopen(folder, cache_bytes) {
                Ok(Some(store)) => return Ok(store),
                Ok(None) => {}
                Err(why) => {
                    let path = folder.path().join(DATABASE_FILE);
                    warn!("{}: {why}; the node makes it anew", path.display());
                }
            }
        }
        DiskKeyValue::create_in(&**folder, Some(folder), cache_bytes)
    }

    /// None if the earlier run kept nothing.
    fn reopen(folder: &Arc<dyn Folder>, cache_bytes: usize) -> io::Result<Option<DiskKeyValue>> {
        let trouble = Trouble::of(folder.path().join(DATABASE_FILE));
        let file = CheckedFile::open(folder.open(DATABASE_FILE)?, folder)?;
        let database = Database::start(file, cache_bytes, trouble.clone())?;
        let Ok(mut chunks) = database.kept(Part::Length) else {
            let cause = trouble.cause.get();
            return cause.map_or(Ok(None), |why| Err(io::Error::other(why.to_string())));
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
