//! The key-value store in a database (redb) in the node's folder, for states larger than the
//! memory.
//!
//! ```text
//!  operations ──► changes in memory ── above 1 MiB ──► a thread commits them ──► database ──► CheckedFile
//!                      │                                      │                     │
//!   get ◄──────────────┴── first here ────────────────────────┴── then here ────────┴── then here
//! ```
//!
//! Operations and images use the same code as [`KeyValue`](super::KeyValue), so both stores have
//! the same results, digests and snapshots. Learners of one cluster may use different ones.
//!
//! *The journal and the snapshots make the state durable; the database only spares a start from
//! loading them.* A store from [`DiskKeyValue::open`] syncs it after some decrees, together with the
//! session table (`keeping.rs`).
//!
//! *Failures.* If the disk is full, fails, or returns changed bytes, the store fails for good.
//! [`StateMachine::trouble`] says why, and the node stops before it publishes a result that depends on
//! it. It counts among f until it is started again.
//!
//! *Cost.* Memory: `cache_bytes` for database pages, at most three times 16 MiB of changes, as much
//! for each image that is being read, and 4 MiB of checksums for each GiB of the file. Each operation
//! looks up its key in the changes and, if necessary, in the database. A commit rewrites every changed
//! page of 4 KiB. Execution waits for it only if 16 MiB of changes have piled up meanwhile. The
//! database does not reuse pages while an image holds them.

mod checked_file;
mod database;
mod keeping;
mod merged;
mod scrub;
mod tables;
mod trouble;
mod waiting;

use std::collections::VecDeque;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use redb::OwnedAccessGuard;

pub use self::checked_file::DATABASE_FILE;
use self::checked_file::{CheckedFile, SUMS_FILE};
use self::database::{Commit, Committed, Database, Part};
use self::merged::{Merged, next_of};
use self::tables::Bytes;
use self::trouble::{Trouble, io_error};
use self::waiting::Waiting;
use super::changes::Noted;
use super::deadlines::{Deadlines, WithDeadlines};
use super::image::{self, Image, entry_bytes};
use super::living::Living;
use super::map::Map;
use super::steps;
use super::undo::UndoLog;
use crate::disk::folder::Folder;
use crate::disk::scrub_budget::ScrubBudget;
use crate::execution::changes::ChangedKeys;
use crate::execution::executor::image_digest;
use crate::execution::state_machine::{
    ChunkSource, Context, Keeper, SnapshotReader, StateMachine, StateTrouble, Undo, Unsupported,
};
use crate::types::{Digest, Timestamp};

/// The store commits its changes above this size. Bytes of memory, roughly.
const WAITING_BYTES: usize = 1 << 20;
/// While a commit is under way, this many times as much may pile up.
const PILED_MAX: usize = 16;

/// A replicated map from keys to values in a database. See the [module](self).
pub struct DiskKeyValue {
    /// The state after the last commit.
    committed: Committed,
    database: Database,
    /// The changes of the commits that are under way, the oldest first.
    committing: VecDeque<Arc<Waiting>>,
    waiting: Waiting,
    waiting_bytes_max: usize,
    /// The number of keys, and the length of their entries in an image.
    keys: u64,
    bytes: u64,
    deadlines: Deadlines,
    /// The changes since the savepoint, if there is one.
    undo: Option<UndoLog>,
    changed: ChangedKeys,
    /// Whether the database outlives the process.
    keeps: bool,
    trouble: Trouble,
}

impl DiskKeyValue {
    /// Creates an empty store in `folder`, in place of one of an earlier run. `cache_bytes` is the
    /// memory for database pages.
    pub fn create(folder: &dyn Folder, cache_bytes: usize) -> Result<DiskKeyValue, StateTrouble> {
        DiskKeyValue::create_in(folder, None, cache_bytes, &Arc::default())
    }

    fn create_in(
        folder: &dyn Folder,
        kept_in: Option<&Arc<dyn Folder>>,
        cache_bytes: usize,
        budget: &Arc<ScrubBudget>,
    ) -> Result<DiskKeyValue, StateTrouble> {
        let trouble = Trouble::of(folder.path().join(DATABASE_FILE));
        let make = || {
            folder.remove_if_present(SUMS_FILE)?;
            folder.remove_if_present(DATABASE_FILE)?;
            let file = CheckedFile::new(folder.create(DATABASE_FILE)?).kept_in(kept_in);
            let database = Database::start(file, cache_bytes, trouble.clone(), budget)?;
            Ok((database.empty()?, database))
        };
        let (committed, database) = make().map_err(|why| trouble.note("make it", &why))?;
        let mut store = DiskKeyValue::of(database, committed, trouble);
        store.keeps = kept_in.is_some();
        Ok(store)
    }

    fn of(database: Database, committed: Committed, trouble: Trouble) -> DiskKeyValue {
        DiskKeyValue {
            database,
            committed,
            committing: VecDeque::new(),
            waiting: Waiting::default(),
            waiting_bytes_max: WAITING_BYTES,
            keys: 0,
            bytes: 0,
            deadlines: Deadlines::default(),
            undo: None,
            changed: ChangedKeys::default(),
            keeps: false,
            trouble,
        }
    }

    /// Changes a key whose value had the length `before`, and commits the changes if there are many.
    fn set(&mut self, key: &[u8], before: Option<usize>, value: Option<&[u8]>) -> io::Result<()> {
        let bytes = |length: Option<usize>| length.map_or(0, |length| entry_bytes(key, length));
        self.bytes = self.bytes + bytes(value.map(<[u8]>::len)) - bytes(before);
        self.keys = self.keys + u64::from(value.is_some()) - u64::from(before.is_some());
        self.waiting.set(key, value);
        if self.waiting.bytes() > self.waiting_bytes_max * PILED_MAX {
            self.await_commits()?;
        }
        if self.waiting.bytes() > self.waiting_bytes_max && self.collect()? {
            self.begin_commit(Vec::new());
        }
        Ok(())
    }

    fn begin_commit(&mut self, kept: Vec<(Part, Box<dyn SnapshotReader>)>) {
        let changes = Arc::new(std::mem::take(&mut self.waiting));
        self.committing.push_back(Arc::clone(&changes));
        self.database.begin_commit(Commit { changes, kept });
    }

    /// Takes over the commits that have ended. Returns whether no other one is under way.
    fn collect(&mut self) -> io::Result<bool> {
        while let Ok(committed) = self.database.done().try_recv() {
            self.committed = committed;
            self.committing.pop_front();
        }
        let trouble = self.trouble.get();
        trouble.map_or(Ok(self.committing.is_empty()), |why| Err(why.into()))
    }

    fn await_commits(&mut self) -> io::Result<()> {
        while !self.committing.is_empty() {
            self.committed = self.database.await_commit()?;
            self.committing.pop_front();
        }
        Ok(())
    }

    fn empty(&mut self) -> io::Result<()> {
        self.await_commits()?;
        self.waiting.clear();
        self.committed = self.database.empty()?;
        (self.keys, self.bytes, self.deadlines) = (0, 0, self.deadlines.emptied());
        Ok(())
    }

    /// The changes that the database may lack, the newest first.
    fn layers(&self) -> impl Iterator<Item = &Waiting> {
        let committing = self.committing.iter().rev().map(Arc::as_ref);
        std::iter::once(&self.waiting).chain(committing)
    }

    /// The new value of `key`, if it was changed lately.
    #[expect(clippy::option_option, reason = "a change may remove the key")]
    fn changed(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.layers().find_map(|changes| changes.get(key))
    }

    fn length_of(&self, key: &[u8]) -> io::Result<Option<usize>> {
        Ok(self.get(key)?.map(|value| value.as_ref().len()))
    }

    /// The numbers of keys, deadlines and entries of leases, and all of them as they are now.
    fn entries(&self) -> io::Result<([u64; 3], WithDeadlines<Merged>)> {
        let newest = Arc::new(self.waiting.clone());
        let layers = self.committing.iter().cloned().chain([newest]).collect();
        let entries = Merged::new(&self.committed, layers)?;
        Ok(self.deadlines.behind((self.keys, entries)))
    }

    /// Calls `change` with all that can be undone.
    fn change<T>(
        &mut self,
        change: impl FnOnce(&mut Noted<'_, DiskKeyValue>, (&mut Deadlines, &mut Option<UndoLog>)) -> T,
    ) -> T {
        let mut deadlines = std::mem::take(&mut self.deadlines);
        let (mut log, mut keys) = (self.undo.take(), std::mem::take(&mut self.changed));
        let (map, changed) = (&mut *self, &mut keys);
        let outcome = change(&mut Noted { map, changed }, (&mut deadlines, &mut log));
        (self.deadlines, self.undo, self.changed) = (deadlines, log, keys);
        outcome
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

    fn take_changed_keys(&mut self, keys: &mut Vec<u8>) -> bool {
        self.changed.take(keys) & self.deadlines.leases.changed.take(keys)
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
        // The image notes a failure.
        image_digest(&mut *self.snapshot()).unwrap_or(Digest::ZERO)
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        let image = self.entries();
        let image = image.map(|(counts, entries)| Image::new(counts, entries));
        Box::new(DiskImage {
            image: image.map_err(|why| self.trouble.note("read an image of it", &why)),
            trouble: self.trouble.clone(),
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let doing = "write a snapshot to it";
        if let Some(trouble) = self.trouble.get() {
            return Err(io::Error::other(trouble));
        }
        self.await_commits()
            .map_err(|why| self.trouble.note(doing, &why))?;
        let (mut deadlines, mut keys, mut bytes) = (self.deadlines.emptied(), 0, 0);
        let replaced = self.database.replace(|put| {
            let keep = |key: &[u8], value: &[u8]| {
                (keys, bytes) = (keys + 1, bytes + entry_bytes(key, value.len()));
                put(key, value)
            };
            image::read(chunks, keep, |entry| deadlines.restore(entry))
        });
        self.committed = replaced.map_err(|why| self.trouble.note(doing, &why))??;
        self.waiting.clear();
        (self.keys, self.bytes, self.deadlines) = (keys, bytes, deadlines);
        Ok(())
    }

    fn snapshot_bytes(&self) -> u64 {
        self.bytes
    }

    fn keeper(&mut self) -> Option<&mut dyn Keeper> {
        self.keeps.then_some(self)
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
        if let Some(changed) = self.changed(key) {
            return Ok(changed.map(Found::Waiting));
        }
        let stored = self.committed.get_owned(key).map_err(io_error)?;
        Ok(stored.map(Found::Stored))
    }

    fn count(&self) -> io::Result<u64> {
        Ok(self.keys)
    }

    fn key_after(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut key = key.to_vec();
        loop {
            let above = (Bound::Excluded(&key[..]), Bound::Unbounded);
            let stored = next_of(&mut self.committed.range_owned(above).map_err(io_error)?)?;
            let stored = stored.as_ref().map(|(key, _)| key.value());
            let changed = self.layers().filter_map(|changes| changes.key_after(&key));
            let Some(next) = changed.chain(stored).min() else {
                return Ok(None);
            };
            key = next.to_vec();
            let is_removed = self.changed(&key) == Some(None);
            if !is_removed {
                return Ok(Some(key));
            }
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.set(key, self.length_of(key)?, Some(value))
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<bool> {
        let before = self.length_of(key)?;
        if before.is_some() {
            self.set(key, before, None)?;
        }
        Ok(before.is_some())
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

#[cfg(test)]
mod bad_sector_tests;
#[cfg(test)]
mod tests;
