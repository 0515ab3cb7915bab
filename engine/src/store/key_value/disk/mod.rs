//! The key-value store in a database (redb) in the node's folder, for states larger than the
//! memory.
//!
//! ```text
//!  operations ──► Waiting: changes in memory ── above 1 MiB ──► one transaction ──► database ──► CheckedFile
//!                      │                                                             │
//!   get ◄──────────────┴── first here ───────────────── then here, as of the last commit
//!   image ◄── a copy of the changes ──── merged with ──── a read transaction, on another thread
//! ```
//!
//! Operations and images use the same code as [`KeyValue`](super::KeyValue), so both stores have
//! the same results, digests and snapshots. Learners of one cluster may use different ones.
//!
//! *The database extends the memory; it is not durable.* The state and the session table must
//! belong to the same decree, or requests would not be executed exactly once. The session table is
//! lost when the process ends, so the store starts empty, too: both are restored from the newest
//! certified snapshot and the journal. Therefore nothing is ever synced, and each start writes the
//! whole state once.
//!
//! *Failures.* If the disk is full, fails, or returns changed bytes, the store fails for good.
//! [`StateMachine::trouble`] says why, and the node stops before it publishes a result. It counts
//! among f until it is started again.
//!
//! *Cost.* Memory: `cache_bytes` for database pages, about 1 MiB of changes, as much for each image
//! that is being read, and 2 MiB of checksums for each GiB of the file. Each operation looks up its
//! key in the changes and, if necessary, in the database. After each MiB of changes, execution
//! waits for a transaction, which rewrites every changed page of 4 KiB. The database does not reuse
//! pages while an image holds them.

use std::io;
use std::iter::Peekable;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use redb::{
    Builder, Database, OwnedAccessGuard, OwnedRange, ReadOnlyTable, ReadableDatabase,
    ReadableTableMetadata, TableDefinition,
};

use super::checked_file::CheckedFile;
use super::deadlines::{Deadlines, WithDeadlines};
use super::image::{self, Entries, Image};
use super::living::Living;
use super::map::Map;
use super::steps;
use super::undo::UndoLog;
use super::waiting::{Changes, Waiting};
use crate::disk::folder::{File, Folder};
use crate::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine, StateTrouble, TroubleKind, Undo,
    Unsupported,
};
use crate::types::{Digest, Timestamp};

pub const DATABASE_FILE: &str = "key-value.redb";

/// The store writes its changes to the database above this size. Bytes of memory, roughly.
const WAITING_BYTES: usize = 1 << 20;

type Bytes = &'static [u8];
const TABLE: TableDefinition<'static, Bytes, Bytes> = TableDefinition::new("key-value");

/// A replicated map from keys to values in a database. See the [module](self).
pub struct DiskKeyValue {
    database: Database,
    /// The state after the last commit.
    committed: Arc<ReadOnlyTable<Bytes, Bytes>>,
    waiting: Waiting,
    waiting_bytes_max: usize,
    deadlines: Deadlines,
    /// The changes since the savepoint, if there is one.
    undo: Option<UndoLog>,
    trouble: Trouble,
}

impl DiskKeyValue {
    /// Creates an empty store in `folder`, in place of one of an earlier run. `cache_bytes` is the
    /// memory for database pages.
    pub fn create(folder: &dyn Folder, cache_bytes: usize) -> Result<DiskKeyValue, StateTrouble> {
        let trouble = Trouble::of(folder.path().join(DATABASE_FILE));
        let made = new_file(folder).and_then(|file| {
            let file = CheckedFile::new(file);
            let mut builder = Builder::new();
            builder.set_cache_size(cache_bytes);
            let database = builder.create_with_backend(file).map_err(io_error)?;
            let committed = empty(&database)?;
            Ok((database, committed))
        });
        let (database, committed) = made.map_err(|why| trouble.note("make it", &why))?;
        Ok(DiskKeyValue {
            database,
            committed,
            waiting: Waiting::default(),
            waiting_bytes_max: WAITING_BYTES,
            deadlines: Deadlines::default(),
            undo: None,
            trouble,
        })
    }

    /// Changes a key, and flushes the changes if there are many.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        self.waiting.set(key, value);
        if self.waiting.bytes() > self.waiting_bytes_max {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let transaction = self.database.begin_write().map_err(io_error)?;
        {
            let mut table = transaction.open_table(TABLE).map_err(io_error)?;
            for (key, value) in self.waiting.iter() {
                match value {
                    Some(value) => drop(table.insert(key, value).map_err(io_error)?),
                    None => drop(table.remove(key).map_err(io_error)?),
                }
            }
        }
        transaction.commit().map_err(io_error)?;
        self.committed = committed(&self.database)?;
        self.waiting.clear();
        Ok(())
    }

    /// The numbers of keys, deadlines and entries of leases, and all of them as they are now.
    fn entries(&self) -> io::Result<([u64; 3], WithDeadlines<Merged>)> {
        let keys = self.count()?;
        let mut stored = self.committed.range_owned::<Bytes>(..).map_err(io_error)?;
        let entries = Merged {
            next: next_of(&mut stored)?,
            stored,
            waiting: self.waiting.clone().into_changes().peekable(),
        };
        Ok(self.deadlines.behind((keys, entries)))
    }

    /// Calls `change` with all that can be undone.
    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut DiskKeyValue, (&mut Deadlines, &mut Option<UndoLog>)) -> T,
    ) -> T {
        let mut deadlines = std::mem::take(&mut self.deadlines);
        let mut log = self.undo.take();
        let changed = change(self, (&mut deadlines, &mut log));
        (self.deadlines, self.undo) = (deadlines, log);
        changed
    }

    fn answer(&self, now: Option<Timestamp>, question: &[u8], reply: &mut Vec<u8>) {
        if self.trouble.get().is_none() {
            let (map, deadlines) = (self, &self.deadlines);
            let outcome = steps::query(
                &Living {
                    map,
                    deadlines,
                    now,
                },
                question,
                reply,
            );
            self.told(outcome, "read it", reply);
        }
    }

    /// Notes a failure, and clears the reply if there ever was one.
    fn told(&self, outcome: io::Result<()>, doing: &str, reply: &mut Vec<u8>) {
        if let Err(why) = outcome {
            self.trouble.note(doing, &why);
        }
        if self.trouble.get().is_some() {
            reply.clear();
        }
    }
}

impl StateMachine for DiskKeyValue {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        if self.trouble.get().is_none() {
            let outcome = self.change(|store, undoable| {
                steps::execute(store, undoable, context, operation, reply)
            });
            self.told(outcome, "execute an operation on it", reply);
        }
    }

    fn execute_migrated(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        // That store refused all but the plain operations.
        if super::Operation::decode(operation).is_ok() {
            self.execute(context, operation, reply);
        }
    }

    fn enter_version(&mut self, version: u32) {
        self.deadlines.enter_version(version);
    }

    fn begin(&mut self, time: Timestamp) {
        if self.trouble.get().is_none() {
            let outcome = self.change(|store, undoable| steps::begin(store, undoable, time));
            self.told(outcome, "remove old keys from it", &mut Vec::new());
        }
    }

    fn wake_at(&self) -> Option<Timestamp> {
        self.deadlines.next()
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        self.answer(self.deadlines.ordered_now(), question, reply);
        Ok(())
    }

    fn query_at(
        &self,
        time: Timestamp,
        question: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Unsupported> {
        self.answer(Some(time), question, reply);
        Ok(())
    }

    fn digest(&self) -> Digest {
        let digest = self.entries();
        let digest = digest.and_then(|(counts, entries)| super::digest(counts, entries));
        digest.unwrap_or_else(|why| {
            self.trouble.note("read all of it", &why);
            Digest::ZERO
        })
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        let image = self.entries();
        let image = image.map(|(counts, entries)| Image::new(counts, entries));
        Box::new(DiskImage {
            image: image.map_err(|why| self.trouble.note("begin an image of it", &why)),
            trouble: self.trouble.clone(),
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let doing = "write a snapshot to it";
        if let Some(trouble) = self.trouble.get() {
            return Err(io::Error::other(trouble));
        }
        self.waiting.clear();
        self.committed = empty(&self.database).map_err(|why| self.trouble.note(doing, &why))?;
        let mut deadlines = self.deadlines.emptied();
        let keep = |key: &[u8], value: &[u8]| {
            let set = self.set(key, Some(value));
            set.map_err(|why| self.trouble.note(doing, &why).into())
        };
        image::read(chunks, keep, |entry| deadlines.restore(entry))?;
        self.deadlines = deadlines;
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.trouble.get()
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        Some(self)
    }
}

impl Undo for DiskKeyValue {
    fn savepoint(&mut self) {
        self.undo = Some(UndoLog::default());
        self.deadlines.savepoint();
    }

    fn roll_back(&mut self) {
        let changes = self.undo.take().unwrap_or_default();
        if let Err(why) = changes.roll_back(self) {
            self.trouble.note("undo operations on it", &why);
        }
        self.deadlines.roll_back();
    }

    fn release(&mut self) {
        self.undo = None;
        self.deadlines.release();
    }
}

impl Map for DiskKeyValue {
    type Value<'a> = Found<'a>;
    type Failure = io::Error;

    fn get(&self, key: &[u8]) -> io::Result<Option<Found<'_>>> {
        if let Some(changed) = self.waiting.get(key) {
            return Ok(changed.map(Found::Waiting));
        }
        let stored = self.committed.get_owned(key).map_err(io_error)?;
        Ok(stored.map(Found::Stored))
    }

    fn count(&self) -> io::Result<u64> {
        let mut keys = self.committed.len().map_err(io_error)?;
        for (key, value) in self.waiting.iter() {
            let stored = self.committed.get_owned(key).map_err(io_error)?.is_some();
            match (stored, value.is_some()) {
                (false, true) => keys += 1,
                (true, false) => keys -= 1,
                _ => {}
            }
        }
        Ok(keys)
    }

    fn key_after(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut key = key.to_vec();
        loop {
            let above = (Bound::Excluded(&key[..]), Bound::Unbounded);
            let stored = next_of(
                &mut self
                    .committed
                    .range_owned::<&[u8]>(above)
                    .map_err(io_error)?,
            )?;
            let stored = stored.as_ref().map(|(key, _)| key.value());
            let Some(next) = stored.into_iter().chain(self.waiting.key_after(&key)).min() else {
                return Ok(None);
            };
            key = next.to_vec();
            let is_removed = self.waiting.get(&key) == Some(None);
            if !is_removed {
                return Ok(Some(key));
            }
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.set(key, Some(value))
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<bool> {
        let stood = self.get(key)?.is_some();
        if stood {
            self.set(key, None)?;
        }
        Ok(stood)
    }
}

/// A value, in the changes or in the database.
pub(super) enum Found<'a> {
    Waiting(&'a [u8]),
    Stored(OwnedAccessGuard<Bytes>),
}

impl AsRef<[u8]> for Found<'_> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Found::Waiting(value) => value,
            Found::Stored(value) => value.value(),
        }
    }
}

type Stored = (OwnedAccessGuard<Bytes>, OwnedAccessGuard<Bytes>);

/// The database merged with the changes, as of one moment. Both ascend.
struct Merged {
    stored: OwnedRange<Bytes, Bytes>,
    /// The next entry of `stored`.
    next: Option<Stored>,
    waiting: Peekable<Changes>,
}

impl Entries for Merged {
    fn next(&mut self, mut sink: impl FnMut(&[u8], &[u8])) -> io::Result<bool> {
        loop {
            let stored = self.next.as_ref().map(|(key, _)| key.value());
            let waiting = self.waiting.peek().map(|(key, _)| &**key);
            let Some(key) = stored.into_iter().chain(waiting).min() else {
                return Ok(false);
            };
            let (is_stored, is_changed) = (stored == Some(key), waiting == Some(key));
            let stored = if is_stored {
                std::mem::replace(&mut self.next, next_of(&mut self.stored)?)
            } else {
                None
            };
            if is_changed {
                if let Some((key, Some(value))) = self.waiting.next() {
                    sink(&key, &value);
                    return Ok(true);
                }
            } else if let Some((key, value)) = stored {
                sink(key.value(), value.value());
                return Ok(true);
            }
        }
    }
}

fn next_of(stored: &mut OwnedRange<Bytes, Bytes>) -> io::Result<Option<Stored>> {
    stored.next().transpose().map_err(io_error)
}

/// An image that reports failures of the disk to its store, too.
struct DiskImage {
    image: Result<Image<WithDeadlines<Merged>>, StateTrouble>,
    trouble: Trouble,
}

impl SnapshotReader for DiskImage {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let image = self.image.as_mut();
        let image = image.map_err(|trouble| trouble.clone())?;
        let next = image.next(chunk);
        next.map_err(|why| self.trouble.note("read an image of it", &why).into())
    }
}

/// The first failure, shared by the store and its images.
#[derive(Clone)]
struct Trouble {
    path: Arc<PathBuf>,
    first: Arc<OnceLock<StateTrouble>>,
}

impl Trouble {
    fn of(path: PathBuf) -> Trouble {
        Trouble {
            path: Arc::new(path),
            first: Arc::default(),
        }
    }

    fn get(&self) -> Option<StateTrouble> {
        self.first.get().cloned()
    }

    /// Notes a failure and returns the first one.
    fn note(&self, doing: &str, why: &io::Error) -> StateTrouble {
        let new = || StateTrouble {
            kind: match why.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => TroubleKind::Full,
                io::ErrorKind::InvalidData => TroubleKind::Damaged,
                _ => TroubleKind::Failing,
            },
            what: format!("{}: cannot {doing}", self.path.display()),
            why: why.to_string(),
        };
        self.first.get_or_init(new).clone()
    }
}

fn new_file(folder: &dyn Folder) -> io::Result<Box<dyn File>> {
    folder.remove_if_present(DATABASE_FILE)?;
    folder.create(DATABASE_FILE)
}

fn empty(database: &Database) -> io::Result<Arc<ReadOnlyTable<Bytes, Bytes>>> {
    let transaction = database.begin_write().map_err(io_error)?;
    transaction.delete_table(TABLE).map_err(io_error)?;
    transaction.open_table(TABLE).map_err(io_error)?;
    transaction.commit().map_err(io_error)?;
    committed(database)
}

fn committed(database: &Database) -> io::Result<Arc<ReadOnlyTable<Bytes, Bytes>>> {
    let transaction = database.begin_read().map_err(io_error)?;
    Ok(Arc::new(transaction.open_table(TABLE).map_err(io_error)?))
}

/// The I/O error behind an error of the database.
fn io_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        error @ redb::Error::Corrupted(_) => io::Error::new(io::ErrorKind::InvalidData, error),
        error => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests;
