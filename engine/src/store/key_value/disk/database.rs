//! The database of a store on disk, and the thread that commits to it and scrubs it.
//!
//! Only a commit that keeps something, or replaces all keys, is durable. A crash undoes all later
//! ones, so a start finds the keys that belong to `kept`.

#![expect(
    clippy::disallowed_types,
    reason = "its commits are a task of the host"
)]

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Instant;

use redb::{Builder, Durability, ReadOnlyTable, ReadableDatabase};
use tracing::error;

use super::checked_file::{CheckedFile, DATABASE_FILE, SUMS_FILE, SharedFile};
use super::scrub::Scrub;
use super::tables::{Bytes, KEPT, KEYS};
use super::trouble::{Trouble, io_error};
use super::waiting::Waiting;
use crate::disk::aside::aside_name;
use crate::disk::folder::Folder;
use crate::disk::scrub_budget::{SHORT_PERIOD, ScrubBudget};
use crate::execution::state_machine::{ChunkSource, SnapshotReader};
use crate::platform::{self, Background, Next, Worker};

/// The keys after one commit.
pub(super) type Committed = Arc<ReadOnlyTable<Bytes, Bytes>>;

#[derive(Clone, Copy)]
pub(super) enum Part {
    /// The length of the entries of all keys in an image, u64.
    Length,
    /// An image of the deadlines and leases.
    Timed,
    /// The note of the host.
    Note,
}

/// One transaction.
pub(super) struct Commit {
    pub changes: Arc<Waiting>,
    /// Empty, unless the commit is durable.
    pub kept: Vec<(Part, Box<dyn SnapshotReader>)>,
}

pub(super) struct Database {
    tables: Arc<redb::Database>,
    closed: Arc<AtomicBool>,
    commits: mpsc::Sender<Commit>,
    /// The mutex only makes the store `Sync`.
    done: Mutex<mpsc::Receiver<Committed>>,
    worker: Option<Worker>,
}

impl Database {
    /// Opens the database in `file`, or makes one if that is empty.
    pub fn start(
        mut file: CheckedFile,
        cache_bytes: usize,
        trouble: Trouble,
        budget: &Arc<ScrubBudget>,
    ) -> io::Result<Database> {
        file.failure = Arc::clone(&trouble.cause);
        let (closed, folder) = (Arc::clone(&file.closed), file.folder.clone());
        let mut builder = Builder::new();
        builder.set_cache_size(cache_bytes);
        let file = Arc::new(file);
        let tables = builder.create_with_backend(SharedFile(Arc::clone(&file)));
        let tables = Arc::new(tables.map_err(io_error)?);
        let (mut scrub, budget) = (Scrub::default(), Arc::clone(budget));
        let mut scrub_at = platform::now() + SHORT_PERIOD.min(budget.period(0));
        let ((commits, waiting), (results, done)) = (mpsc::channel::<Commit>(), mpsc::channel());
        let own = Arc::clone(&tables);
        let work = move |now: Instant, is_stopping: bool| {
            if folder.is_some() && now >= scrub_at && !is_stopping {
                scrub_at = match scrub.step(&file, &own) {
                    Ok(progress) => scrub.next_due(&progress, &budget, now),
                    Err(why) => {
                        let noted = trouble.note("read it", &why);
                        error!("{noted}");
                        return Next::Never;
                    }
                };
            }
            let Ok(one) = waiting.try_recv() else {
                return match (is_stopping, &folder) {
                    (true, _) => Next::Never,
                    (false, Some(_)) => Next::At(scrub_at),
                    (false, None) => Next::WhenWoken,
                };
            };
            let kept_in = folder.as_ref().filter(|_| !one.kept.is_empty());
            match commit(&own, one) {
                Ok(committed) => {
                    kept_in
                        .into_iter()
                        .for_each(|folder| remove_damaged(&**folder));
                    // The receiver outlives this thread.
                    drop(results.send(committed));
                    Next::Now
                }
                Err(why) => {
                    trouble.note("commit to it", &why);
                    Next::Never
                }
            }
        };
        Ok(Database {
            tables,
            closed,
            commits,
            done: Mutex::new(done),
            worker: Some(Background::new("state").start(work)?),
        })
    }

    /// The keys after each commit, in order. The thread ends at its first failure.
    pub fn done(&mut self) -> &mpsc::Receiver<Committed> {
        self.done.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the end of the oldest commit.
    pub fn await_commit(&mut self) -> io::Result<Committed> {
        platform::receive(self.done()).ok_or_else(|| io::Error::other("its thread has ended"))
    }

    pub fn begin_commit(&self, commit: Commit) {
        // If the thread has ended, the store knows its trouble.
        let _ = self.commits.send(commit);
        self.worker.iter().for_each(Worker::wake);
    }

    /// Removes everything, durably. No commit may be under way.
    pub fn empty(&self) -> io::Result<Committed> {
        self.replace(|_| Ok(()))?
    }

    /// Replaces all keys by those that `fill` puts, durably. After an error nothing has changed. The
    /// outer error is one of the database, the inner one that of `fill`. No commit may be under way.
    pub fn replace(
        &self,
        fill: impl FnOnce(&mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<io::Result<Committed>> {
        let mut transaction = self.tables.begin_write().map_err(io_error)?;
        transaction.set_quick_repair(true);
        transaction.delete_table(KEYS).map_err(io_error)?;
        transaction.delete_table(KEPT).map_err(io_error)?;
        let (mut keys, mut failure) = (transaction.open_table(KEYS).map_err(io_error)?, None);
        let filled = fill(&mut |key, value| {
            keys.insert(key, value).map(drop).map_err(|why| {
                failure = Some(io_error(why));
                io::ErrorKind::Other.into()
            })
        });
        drop(keys);
        failure.map_or(Ok(()), Err)?;
        if let Err(why) = filled {
            transaction.abort().map_err(io_error)?;
            return Ok(Err(why));
        }
        transaction.commit().map_err(io_error)?;
        self.committed().map(Ok)
    }

    pub fn committed(&self) -> io::Result<Committed> {
        committed(&self.tables)
    }

    /// The chunks of a part. Fails if nothing was kept.
    pub fn kept(&self, part: Part) -> io::Result<KeptChunks> {
        let transaction = self.tables.begin_read().map_err(io_error)?;
        let table = transaction.open_table(KEPT).map_err(|why| match why {
            redb::TableError::TableDoesNotExist(_) => io::ErrorKind::NotFound.into(),
            why => io_error(why),
        })?;
        Ok(KeptChunks(table, (part as u8, 0)))
    }
}

/// The database would make its last commits durable when it closes. They belong to no note.
impl Drop for Database {
    fn drop(&mut self) {
        self.worker = None;
        self.closed.store(true, Ordering::Release);
    }
}

/// A sound database is durable, so one that was set aside may go.
fn remove_damaged(folder: &dyn Folder) {
    for name in [SUMS_FILE, DATABASE_FILE] {
        // The next commit finds a file that stays.
        let _ = folder.remove_if_present(&aside_name(name));
    }
}

fn commit(tables: &redb::Database, Commit { changes, kept }: Commit) -> io::Result<Committed> {
    let mut transaction = tables.begin_write().map_err(io_error)?;
    let mut keys = transaction.open_table(KEYS).map_err(io_error)?;
    for (key, value) in changes.iter() {
        match value {
            Some(value) => drop(keys.insert(key, value).map_err(io_error)?),
            None => drop(keys.remove(key).map_err(io_error)?),
        }
    }
    drop(keys);
    if kept.is_empty() {
        transaction
            .set_durability(Durability::None)
            .map_err(io_error)?;
    } else {
        // Otherwise a start after a crash would read the whole database.
        transaction.set_quick_repair(true);
        transaction.delete_table(KEPT).map_err(io_error)?;
    }
    for (part, mut chunks) in kept {
        let mut table = transaction.open_table(KEPT).map_err(io_error)?;
        let (mut chunk, mut number) = (Vec::new(), 0);
        while chunks.next(&mut chunk)? {
            table
                .insert((part as u8, number), &chunk[..])
                .map_err(io_error)?;
            chunk.clear();
            number += 1;
        }
    }
    transaction.commit().map_err(io_error)?;
    committed(tables)
}

fn committed(tables: &redb::Database) -> io::Result<Committed> {
    let transaction = tables.begin_read().map_err(io_error)?;
    Ok(Arc::new(transaction.open_table(KEYS).map_err(io_error)?))
}

/// A table, and the key of the next chunk.
pub(super) struct KeptChunks(ReadOnlyTable<(u8, u64), Bytes>, (u8, u64));

impl ChunkSource for KeptChunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let found = self.0.get_owned(self.1).map_err(io_error)?;
        chunk.clear();
        chunk.extend_from_slice(found.as_ref().map_or(&[], |found| found.value()));
        self.1.1 += 1;
        Ok(found.is_some())
    }
}
