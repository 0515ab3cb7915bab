//! The first state of a learner whose cluster began with a backup.
//!
//! Only the node has the state machine, so it executes the tail itself. It does so as a learner of the
//! old cluster, with the old epochs, sessions and clients, and gets the same results and notes.

use std::path::Path;

use tracing::info;
use twostep_protocol::__private::Ancestry;

use super::merged::{OldClients, Salvage};
use super::settlement::{Choices, Evidence};
use super::source::Source;
use crate::disk::file_system;
use crate::execution::executor::Executor;
use crate::execution::null::Null;
use crate::execution::state_machine::StateMachine;
use crate::node::lifecycle::backup::{BACKUP_FOLDER, BackupError};
use crate::node::lifecycle::first_state;
use crate::node::order::ORDER_FOLDER;
use crate::node::order::salvaged::OrderExtension;
use crate::node::setup::backup_manifest::Manifest;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::file::FileError;
use crate::node::setup::folder::cannot;
use crate::node::setup::machine_record::MACHINE_FILE;
use crate::types::Decree;

type AnyExecutor = Executor<Box<dyn StateMachine>>;

const TELL_EVERY_DECREES: u64 = 10_000;

/// Whether the node has no order yet, and its backup has the one that the cluster continues.
pub(crate) fn has_order_to_adopt(folder: &Path, first: &ClusterFile) -> bool {
    Ancestry::of(&first.configuration).is_some()
        && !file_system::exists(&folder.join(ORDER_FOLDER))
        && file_system::exists(&folder.join(BACKUP_FOLDER).join(ORDER_FOLDER))
}

/// Makes that order the node's own. An `executor` gets the first state, and adds the tail to the order.
/// Without one, the node must repair those decrees.
pub(crate) fn adopt_order(
    folder: &Path,
    first: &ClusterFile,
    executor: Option<&mut AnyExecutor>,
) -> Result<(), BackupError> {
    let backup = folder.join(BACKUP_FOLDER);
    let (old, own) = (backup.join(ORDER_FOLDER), folder.join(ORDER_FOLDER));
    let replay = Replay::open(&backup, first)?;
    // A copy without its retention would make the node delete the order that it has just got.
    let is_unchecked = !file_system::exists(&folder.join(MACHINE_FILE));
    let manifest = Manifest::load(&backup)?.filter(|_| is_unchecked);
    if let Some(mut fault) = manifest.and_then(|it| it.faults(&backup).next()) {
        fault.what += "; copy the backup here again";
        return Err(fault.into());
    }
    if let Some(executor) = executor {
        replay.run(executor, Some(OrderExtension::of(&old)))?;
    }
    let moved =
        file_system::rename_durably(&old, &own).and_then(|()| file_system::sync_folder(&backup));
    Ok(moved.map_err(cannot(&old, "move it into the node's directory"))?)
}

/// Loads the state before the first decree, if the cluster began with a backup. `folder` is the node's.
pub(crate) fn load_first_state(
    folder: &Path,
    first: &ClusterFile,
    executor: &mut AnyExecutor,
) -> Result<(), BackupError> {
    let Some(root) = first.backup else {
        return Ok(());
    };
    if executor.machine().is_external() {
        return Err(BackupError::External);
    }
    let path = folder.join(BACKUP_FOLDER);
    let migrated = path.join(first_state::FILE);
    if file_system::exists(&migrated) {
        executor.discard_kept();
        let loaded = first_state::load(&migrated, root, executor.machine_mut());
        return loaded.map_err(|error| BackupError::Unreadable(migrated, error));
    }
    Replay::open(&path, first)?.run(executor, None)
}

/// The backup that a cluster file names.
struct Replay {
    salvage: Salvage,
    clients: OldClients,
}

impl Replay {
    fn open(path: &Path, first: &ClusterFile) -> Result<Replay, BackupError> {
        let missing = || BackupError::Missing(path.to_owned());
        if !file_system::exists(path) {
            return Err(missing());
        }
        let mut source = Source::open(path)?;
        if !source.faults.is_empty() {
            return Err(source.faults.remove(0));
        }
        // Earlier releases, and programs that use `Backup`, name only the snapshot.
        if source.snapshot.map(|snapshot| snapshot.root) == first.backup {
            source.drop_tail();
        }
        // The cluster file names the result, so the operator has checked it.
        let salvage = Salvage::believe(vec![source], &Choices::default())?;
        let mut both = [OldClients::Dropped, OldClients::Kept].into_iter();
        let clients = both.find(|clients| Some(salvage.root(*clients)) == first.backup);
        Ok(Replay {
            clients: clients.ok_or_else(missing)?,
            salvage,
        })
    }

    fn run(
        &self,
        executor: &mut AnyExecutor,
        order: Option<OrderExtension>,
    ) -> Result<(), BackupError> {
        if executor.machine().is_external() {
            return Err(BackupError::External);
        }
        let (base, newest) = (self.salvage.base(), &self.salvage.cluster().configuration);
        newest.check_spoken(executor.machine().release())?;
        if base.snapshot.map(|snapshot| snapshot.root) == Some(self.salvage.root(self.clients)) {
            return executor
                .begin_with(base.sealed()?)
                .map_err(|why| self.misfit(&why));
        }
        let machine = std::mem::replace(executor.machine_mut(), Box::new(Null));
        let mut old = Executor::new(&base.clusters[0].configuration, machine);
        old.key_limits = executor.key_limits;
        self.load_start(&mut old)?;
        self.execute_tail(&mut old, order)?;
        if self.clients == OldClients::Kept && !executor.inherit_clients(&old) {
            let what =
                "the old and the new clients together are too many; restore with --new-clients";
            return Err(FileError::whole(&base.folder, what).into());
        }
        executor.succeed(old);
        Ok(())
    }

    fn load_start(&self, old: &mut AnyExecutor) -> Result<(), BackupError> {
        let base = self.salvage.base();
        let Some(snapshot) = base.snapshot else {
            load_first_state(&base.folder, &base.clusters[0], old)?;
            old.discard_kept();
            return Ok(());
        };
        if base.snapshot_epoch > 0 {
            old.enter(&base.cluster().configuration, None);
        }
        let installed = old.install(&snapshot, base.sealed()?.chunks());
        installed.map_err(|why| self.misfit(&why))
    }

    fn execute_tail(
        &self,
        old: &mut AnyExecutor,
        mut order: Option<OrderExtension>,
    ) -> Result<(), BackupError> {
        let (folder, tail) = (&self.salvage.base().folder, &self.salvage.tail);
        let mut evidence = Evidence::of(&self.salvage.sources);
        let cannot_write = || cannot(folder, "add the tail to the order");
        old.stream().lock().begin_saving();
        for (decree, pick) in (tail.start.decree.0 + 1..).zip(&tail.picks) {
            let epoch = evidence.epoch(decree);
            if epoch.epoch().0 > 0 && epoch.base() == old.executed() {
                old.enter(epoch, None);
            }
            let batch = evidence.batch(decree, *pick);
            let batch = batch.map_err(|why| BackupError::Unreadable(folder.clone(), why))?;
            if let Err(trouble) = old.try_execute(Decree(decree), &batch) {
                let what = format!("cannot execute decree {decree} of the backup: {trouble}");
                return Err(FileError::whole(folder, what).into());
            }
            // An image would hold on to old pages of the state.
            drop(old.take_image());
            let noted = old.stream().lock().take_linked(|_| true);
            let (note, link) = noted.expect("each decree has a note");
            if let Some(order) = &mut order {
                order.add(&note, link, &batch).map_err(cannot_write())?;
            }
            if decree.is_multiple_of(TELL_EVERY_DECREES) {
                info!(
                    "executing the backup: at decree {decree} of {}",
                    tail.end.decree
                );
            }
        }
        assert_eq!(
            old.executed(),
            tail.end.decree,
            "the state is that of the last decree"
        );
        Ok(order
            .map_or(Ok(()), OrderExtension::finish)
            .map_err(cannot_write())?)
    }

    fn misfit(&self, why: &std::io::Error) -> BackupError {
        let what = format!(
            "this program cannot read the backup: {why}. Start the program, and the `state_machine`, that the old cluster ran"
        );
        FileError::whole(&self.salvage.base().folder, what).into()
    }
}
