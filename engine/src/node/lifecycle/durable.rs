//! Opens a node's journal and restores the replica from it, before the node takes part.
//!
//! | in the node's folder | the node |
//! |---|---|
//! | the journal that [`testnet`](super::testnet) made | continues where the journal ends |
//! | a journal that the node made itself | lost its disk once; the journal says whether it takes part again |
//! | no journal | has lost its disk, and makes a journal that says so for ever (protocol.md section 5.5) |
//! | a journal, but the node has run with `durability = "memory"` | forgot its promises of that time: a lost disk; the journal says so |
//! | a journal whose damage does not matter | takes the decrees that it lacks from its order, or from other learners |
//! | any other damaged journal, or one of another node or a later version | stops, says what to do, and uses nothing of it |
//!
//! The snapshots are in another folder. The journal has the decrees above them. A damaged snapshot is
//! set aside. One that the node cannot read, or its state machine cannot, ends the start.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use twostep_net::pool::Pool;

use super::folders::open_folder;
use super::restoration::Restoration;
use crate::configuration::Configuration;
use crate::disk::faults::DiskFaultHandle;
use crate::disk::file_system;
use crate::disk::folder::{DiskFolder, Folder};
use crate::execution::executor::Executor;
use crate::execution::snapshot::folder_store::FolderStore;
use crate::execution::snapshot::{SnapshotManager, chunk_bytes};
use crate::execution::state_machine::{StateMachine, TroubleKind};
use crate::journal::damage::Tolerance;
use crate::journal::record::ReadContext;
use crate::journal::skipped::Resumption;
use crate::journal::{Journal, JournalError, JournalLayout};
use crate::message::batch::Batch;
use crate::message::record::Record;
use crate::message::{Checkpoint, Ending, Snapshot};
use crate::node::NodeError;
use crate::node::order::{History, KeptOrder};
use crate::node::setup::file::FileError;
use crate::node::setup::journal_room;
use crate::node::setup::tunables::{Durability, NodeOptions};
use crate::platform;
use crate::protocol::{DiskHistory, RestoreError, Setup};
use crate::types::{Decree, Digest, NodeId};

pub use super::folders::{SNAPSHOTS_FOLDER, STATE_FOLDER};
pub use super::state_place::StatePlace;
pub use crate::node::setup::cluster::JOURNAL_FOLDER;

/// How often a long start logs its progress.
const TELL_EVERY: Duration = Duration::from_secs(2);

/// What a start needs of a journal.
#[derive(PartialEq)]
pub(crate) enum Need {
    All,
    /// What follows a kept state. The range runs from its checkpoint to its decree.
    AfterKept(RangeInclusive<Decree>),
    /// The epoch has ended.
    Decrees,
}

/// An open journal, and the disk_history that it gives the node.
pub(crate) struct Durable {
    path: PathBuf,
    pub journal: Journal,
    pub disk_history: DiskHistory,
    snapshots: Arc<dyn Folder>,
    /// Controls the faults of the disk. `None` if the node does not allow faults.
    pub faults: Option<DiskFaultHandle>,
    /// The decree at which the state machine waits. The node learns it again when it runs.
    pub halted_at: Option<Decree>,
    /// Whether the last checkpoint that `restore` has read has results. One of a node without a state has none.
    pub signed_results: Cell<bool>,
}

impl Durable {
    /// Opens the journal of an epoch that has ended.
    pub fn open(
        folder: &Path,
        configuration: &Configuration,
        node: NodeId,
        options: &NodeOptions,
    ) -> Result<Durable, JournalError> {
        let faults = disk_faults(options);
        Durable::open_for(
            folder,
            (configuration, node),
            options,
            faults,
            Need::Decrees,
        )
    }

    /// Opens the journal in a node's folder. If there is none, makes one that says that the node
    /// has lost its disk.
    pub fn open_for(
        folder: &Path,
        (configuration, node): (&Configuration, NodeId),
        options: &NodeOptions,
        faults: Option<DiskFaultHandle>,
        need: Need,
    ) -> Result<Durable, JournalError> {
        let path = folder.join(JOURNAL_FOLDER);
        let shape = shape(configuration, node, options);
        let tolerance = Tolerance {
            reading: ReadContext::new(configuration, Pool::new(0)),
            window: configuration.limits().window,
            base: configuration.base(),
            is_ended: need == Need::Decrees,
        };
        let resumption = match need {
            Need::AfterKept(span) => Some(Resumption {
                decree: *span.start(),
                executed: *span.end(),
                window: tolerance.window,
                reading: tolerance.reading.clone(),
            }),
            Need::All | Need::Decrees => None,
        };
        let wanted = (resumption.as_ref(), Some(&tolerance));
        let files = open_folder(&path, faults.as_ref())?;
        let snapshots = open_folder(&folder.join(SNAPSHOTS_FOLDER), faults.as_ref())?;
        let Some(journal) = Journal::open_for(files.clone(), shape, wanted)? else {
            warn!(
                "{}: no journal, so this node has lost its disk. It abstains until it has rejoined",
                path.display()
            );
            return Ok(Durable {
                path,
                journal: Journal::create(files, shape, false)?,
                disk_history: DiskHistory::LostDisk,
                snapshots,
                faults,
                halted_at: None,
                signed_results: Cell::new(false),
            });
        };
        if let Some(cut) = journal.cut() {
            warn!(
                "{}/{}: cut {} bytes at byte {}: a record that the node was writing when it ended, and that nothing depends on",
                path.display(),
                cut.file,
                cut.bytes,
                cut.offset
            );
        }
        let segment_bytes = options.journal_segment_bytes;
        let needed = journal_room::bytes_max(configuration.limits(), segment_bytes);
        let room = files.free_bytes().map(|free| free + journal.entry_bytes());
        if let Ok(room) = room
            && options.journal_quota_bytes == 0
            && room < needed
        {
            warn!(
                "{}: the journal may need {needed} bytes between snapshots, and the disk has room for {room}: make room, \
                 or make a cluster for a smaller disk with `twostep testnet --journal-quota-bytes BYTES --dir DIR`",
                path.display()
            );
        }
        Ok(Durable {
            path,
            disk_history: if journal.born() {
                DiskHistory::Fresh
            } else {
                DiskHistory::LostDisk
            },
            journal,
            snapshots,
            faults,
            halted_at: None,
            signed_results: Cell::new(false),
        })
    }

    /// Tells the keeper of the order where the files of this epoch are.
    pub fn attach(&self, order: &KeptOrder, epoch: &Arc<Configuration>) {
        let snapshots = self.snapshots.path().to_owned();
        order.attach(epoch, self.path.clone(), snapshots, self.journal.index());
    }

    /// The manager of the snapshots on disk.
    pub fn snapshot_manager(
        &self,
        configuration: &Configuration,
    ) -> Result<SnapshotManager, FileError> {
        snapshot_manager(&self.snapshots, configuration)
    }

    /// Restores the replica from the journal. The executor installs the newest sound snapshot,
    /// unless it has resumed a kept state, and executes the decrees above that again.
    /// `cluster` is the file that lists the clients.
    ///
    /// If snapshots are damaged or missing, there may be a gap. The node then skips the decrees
    /// above the gap, and learns them again from others.
    pub fn restore<S: StateMachine, M>(
        &self,
        setup: Setup,
        (executor, manager): (&mut Executor<S>, &mut SnapshotManager),
        (cluster, order): (&Path, &Arc<KeptOrder>),
        make: impl FnOnce(Restoration<'_>) -> Result<M, RestoreError>,
    ) -> Result<M, NodeError> {
        let begun = platform::now();
        let reading = ReadContext::new(&setup.configuration, setup.pool.clone());
        let mut records = self.journal.records(reading).peekable();
        let (mut history, limits) = (History::new(order), *setup.configuration.limits());
        let mut count = 0_u64;
        let mut wrong = None;
        let base = match self.journal.checkpoint() {
            Some(kept) => Some(Checkpoint {
                ending: Ending::OPEN,
                ..kept
            }),
            None => {
                let base = install_newest(executor, manager, &*self.snapshots)?;
                // Not earlier: a snapshot that ends the start must leave the database as it is.
                executor.discard_kept();
                base
            }
        };
        let mut learned = base.map_or(setup.configuration.base(), |base| base.decree);
        let mut left_out = 0_u64;
        let halted_at = self.halted_at.filter(|decree| *decree > learned);
        let lacks_state = Cell::new(executor.executed() < setup.configuration.base());
        // Where damage explains a gap, the node needs no snapshot to close it.
        let is_damaged = self.journal.is_damaged();
        let is_empty =
            executor.executed() == Decree::NONE && (!is_damaged || self.journal.is_pruned());
        let sound = &mut std::iter::from_fn(|| {
            loop {
                if let Some(Ok(Record::Learned { decree, .. })) = records.peek()
                    && is_damaged
                    && (learned.next() < *decree && halted_at.is_none_or(|at| learned.next() < at))
                    && let Some(lost) = history.decree(learned.next().0, &limits)
                {
                    (learned, count) = (learned.next(), count + 1);
                    lacks_state.set(lacks_state.get() && learned > Decree(1));
                    let (decree, batch) = (learned, lost.batch);
                    return Some(Record::Learned { decree, batch });
                }
                count += u64::from(records.peek().is_some());
                match records.next()? {
                    Ok(Record::Learned { decree, .. })
                        if halted_at.is_some_and(|at| decree >= at) => {}
                    Ok(Record::Learned { decree, .. }) if decree > learned.next() => {
                        left_out += 1;
                        // Decree 1 may follow in the journal, if the node has learned it again.
                        lacks_state.set(lacks_state.get() || is_empty && learned == Decree::NONE);
                    }
                    Ok(record) => {
                        if let Record::Learned { decree, .. } = record {
                            lacks_state.set(lacks_state.get() && learned > Decree::NONE);
                            learned = learned.max(decree);
                        }
                        if let Record::Checkpoint(signed) = &record {
                            let has_results = signed.checkpoint.results != Digest::ZERO;
                            self.signed_results.set(has_results);
                        }
                        return Some(record);
                    }
                    Err(error) => {
                        wrong = Some(error);
                        return None;
                    }
                }
            }
        });
        let mut told_at = platform::now();
        let execute = &mut |decree: Decree, batch: &Batch| {
            // The node entered the epoch without a state, or its kept state includes the decree.
            if decree != executor.executed().next() {
                return (Digest::ZERO, false);
            }
            if platform::since(told_at) >= TELL_EVERY {
                told_at = platform::now();
                info!("replaying the journal: at decree {decree}");
            }
            // If the state machine is in trouble, the digest means nothing, and this function fails
            // below.
            let results = executor.try_execute(decree, batch);
            let results = results.map_or((Digest::ZERO, false), |executed| {
                (executed.results, executed.imaged)
            });
            if let Some(image) = executor.take_image() {
                manager.image(image);
            }
            results
        };
        let restored = make(Restoration {
            setup,
            base,
            records: sound,
            execute,
            lacks_state: &lacks_state,
        });
        if let Some(trouble) = executor.trouble() {
            return Err(trouble.into());
        }
        if left_out > 0 {
            warn!(
                "{left_out} learned decrees lie above damage or a missing snapshot: this node learns them again from others"
            );
        }
        if let Some(error) = wrong {
            return Err(error.into());
        }
        let machine = restored.map_err(|why| match why {
            RestoreError::Key(source) => NodeError::Client {
                cluster: cluster.to_owned(),
                source,
            },
            why => NodeError::Restore {
                journal: self.path.clone(),
                why,
            },
        })?;
        if left_out > 0 && is_empty && executor.executed() == Decree::NONE {
            executor.stream().lock().needed = learned.next().0;
        }
        info!(
            "read the journal of {} bytes in {} ms: {} records, learned up to decree {learned}",
            self.journal.entry_bytes(),
            platform::since(begun).as_millis(),
            count,
        );
        Ok(machine)
    }
}

/// The faults of a node's disk. None if the node allows none, or has no journal.
pub(crate) fn disk_faults(options: &NodeOptions) -> Option<DiskFaultHandle> {
    let allowed = options.faults && options.durability == Durability::Sync;
    let handle = allowed.then(DiskFaultHandle::new)?;
    handle.set(options.disk_faults.0);
    Some(handle)
}

fn snapshot_manager(
    folder: &Arc<dyn Folder>,
    configuration: &Configuration,
) -> Result<SnapshotManager, FileError> {
    let store = FolderStore::new(Arc::clone(folder), chunk_bytes(configuration.limits()));
    let manager = SnapshotManager::new(configuration, Box::new(store));
    manager.checked().map_err(unreadable(&**folder))
}

fn unreadable(snapshots: &dyn Folder) -> impl FnOnce(io::Error) -> FileError {
    move |why| {
        let what = format!(
            "cannot use these snapshots: {why}. Nothing was removed: correct the cause, or move these snapshots away if other \
             nodes have the state"
        );
        FileError::whole(snapshots.path(), what)
    }
}

/// Installs the newest sound snapshot of `folder`, if there is one.
fn install_newest<S: StateMachine>(
    executor: &mut Executor<S>,
    manager: &mut SnapshotManager,
    folder: &dyn Folder,
) -> Result<Option<Checkpoint>, NodeError> {
    let Some((certificate, mut source)) = manager.try_newest().map_err(unreadable(folder))? else {
        return Ok(None);
    };
    let Snapshot {
        decree,
        chain,
        results,
        ..
    } = certificate.snapshot;
    let installed = executor.install(&certificate.snapshot, &mut *source);
    if let Some(mut trouble) = executor.trouble() {
        if trouble.kind == TroubleKind::Full {
            trouble.why += ". An earlier state stays until the new one is whole, unless you remove \
                 its directory";
        }
        return Err(trouble.into());
    }
    if let Err(why) = installed {
        let what = format!(
            "this snapshot is intact, but this program cannot read it: {why}. Nothing was removed: \
             start the program, and the `state_machine`, that wrote it"
        );
        return Err(FileError::whole(&FolderStore::path_of(folder, decree), what).into());
    }
    info!("the state begins at the snapshot after decree {decree}");
    Ok(Some(Checkpoint {
        decree,
        chain,
        ending: Ending::OPEN,
        results,
    }))
}

/// Makes a journal. Fails if there is one already. `born`: the node has promised nothing that the journal lacks.
pub fn create_journal(
    folder: &Path,
    configuration: &Configuration,
    node: NodeId,
    options: &NodeOptions,
    born: bool,
) -> Result<(), JournalError> {
    let path = folder.join(JOURNAL_FOLDER);
    let files = DiskFolder::create(&path).map_err(|source| JournalError::Io {
        path,
        doing: "make",
        source,
    })?;
    Journal::create(files, shape(configuration, node, options), born).map(drop)
}

/// Whether the folder of an epoch has a sound snapshot. No manager may be using that folder.
pub(crate) fn has_snapshot(
    folder: &Path,
    configuration: &Configuration,
) -> Result<bool, NodeError> {
    let files = open_folder(&folder.join(SNAPSHOTS_FOLDER), None)?;
    let newest = snapshot_manager(&files, configuration)?.try_newest();
    Ok(newest.map_err(unreadable(&*files))?.is_some())
}

/// Records in the journal that the node runs without it from now on. Returns whether the node has run
/// with it, and so does not know its promises of that time; `None` if there is no journal.
pub(crate) fn leave_journal(
    folder: &Path,
    configuration: &Configuration,
    node: NodeId,
    options: &NodeOptions,
) -> Result<Option<bool>, JournalError> {
    let path: PathBuf = folder.join(JOURNAL_FOLDER);
    if !file_system::exists(&path) {
        return Ok(None);
    }
    let files = DiskFolder::open(&path).map_err(|source| JournalError::Io {
        path,
        doing: "open",
        source,
    })?;
    let Some(mut journal) = Journal::open(files, shape(configuration, node, options))? else {
        return Ok(Some(true));
    };
    let has_run = !(journal.born() && journal.is_untouched());
    journal.went_back()?;
    Ok(Some(has_run))
}

fn shape(configuration: &Configuration, node: NodeId, options: &NodeOptions) -> JournalLayout {
    let mut shape = JournalLayout::of(configuration, node);
    let (segment, quota) = (options.journal_segment_bytes, options.journal_quota_bytes);
    shape.segment_bytes_max = journal_room::segment_bytes(segment, quota);
    shape
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faults::{DiskFaults, FaultyFolder};
    use crate::disk::memory::MemoryFolder;
    use crate::execution::snapshot::folder_store::tests::{
        configuration, manager, with_a_snapshot,
    };
    use crate::store::key_value::DiskKeyValue;
    use crate::types::Decree;

    #[test]
    fn a_node_that_leaves_its_journal_has_lost_its_disk_when_it_returns() {
        let (folder, configuration) = (tempfile::tempdir().unwrap(), configuration());
        let (node, options) = (NodeId(0), NodeOptions::default());
        let leave = || leave_journal(folder.path(), &configuration, node, &options).unwrap();
        assert_eq!(leave(), None);
        create_journal(folder.path(), &configuration, node, &options, true).unwrap();
        assert_eq!(leave(), Some(false), "it has never run");
        assert_eq!(leave(), Some(true));
        let opened = Durable::open(folder.path(), &configuration, node, &options).unwrap();
        let reading = ReadContext::new(&configuration, Pool::default());
        let records: Result<Vec<_>, _> = opened.journal.records(reading).collect();
        assert_eq!(records.unwrap().last(), Some(&Record::WentBack));
    }

    #[test]
    fn a_state_machine_that_cannot_read_a_snapshot_leaves_it_and_its_own_state() {
        let configuration = configuration();
        let (snapshots, state) = with_a_snapshot(&configuration);
        let (names, mut manager) = (
            snapshots.list().unwrap(),
            manager(&snapshots, &configuration),
        );
        let mut wrong = Executor::new(&configuration, crate::execution::null::Null);
        let before = wrong.state_digest();
        let error = install_newest(&mut wrong, &mut manager, &*snapshots).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("4.chunks: this snapshot is intact"),
            "{error}"
        );
        assert_eq!(
            (snapshots.list().unwrap(), wrong.state_digest()),
            (names, before)
        );
        let mut right = Executor::new(&configuration, crate::store::key_value::KeyValue::new());
        install_newest(&mut right, &mut manager, &*snapshots).unwrap();
        assert_eq!(right.state_digest(), state);
    }

    #[test]
    fn a_snapshot_survives_if_the_state_cannot_be_written() {
        let configuration = configuration();
        let (snapshots, state) = with_a_snapshot(&configuration);
        let mut manager = manager(&snapshots, &configuration);
        let handle = DiskFaultHandle::new();
        let folder = FaultyFolder::new(MemoryFolder::new(), handle.scratch());
        let executor = || {
            let machine = DiskKeyValue::create(&*folder, 0).expect("there is room");
            Executor::new(&configuration, machine)
        };
        let mut first = executor();
        handle.set(DiskFaults {
            full: true,
            ..DiskFaults::default()
        });
        let Err(NodeError::State(trouble)) = install_newest(&mut first, &mut manager, &*snapshots)
        else {
            panic!("there is no room any more");
        };
        assert_eq!(trouble.kind, TroubleKind::Full);
        drop(first);
        handle.set(DiskFaults::default());
        let mut second = executor();
        let base = install_newest(&mut second, &mut manager, &*snapshots);
        let base = base.expect("there is room again");
        assert_eq!(base.map(|base| base.decree), Some(Decree(4)));
        assert_eq!(second.state_digest(), state);
    }
}
