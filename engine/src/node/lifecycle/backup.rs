//! A backup: the newest certified snapshot of a node and the order up to it, with everything that proves
//! them, and no keys.
//!
//! ```text
//! backup/   cluster.toml   state-machine.toml   epoch-1/birth …   snapshots/   order/
//! ```
//!
//! The id of the cluster proves the file, the file proves the births, the last birth proves the
//! certificate, and the certificate proves each byte of the state and of the order. In mode crash nobody signs, so
//! these checks find damage, but no forgery.
//!
//! A new cluster can begin with the state of a backup. Its file names the snapshot, and its id
//! covers that name. So no node can begin with another state. From protocol version 3 on it continues the
//! order, too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;
use twostep_protocol::__private::{Ancestry, Rule};
use twostep_protocol::certificates::prove_birth;

use super::durable::SNAPSHOTS_FOLDER;
use super::first_state;
use crate::configuration::{Configuration, Origin};
use crate::disk::file_system;
use crate::disk::folder::DiskFolder;
use crate::execution::executor::Executor;
use crate::execution::kind::MachineKind;
use crate::execution::null::Null;
use crate::execution::snapshot::SealedSnapshot;
use crate::execution::state_machine::StateMachine;
use crate::message::Snapshot;
use crate::node::order::ORDER_FOLDER;
use crate::node::order::backed_up::{self, BackedUpOrder};
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile};
use crate::node::setup::config::NodeConfig;
use crate::node::setup::epochs::Epochs;
use crate::node::setup::file::FileError;
use crate::node::setup::folder::{FolderError, cannot, write_atomically};
use crate::node::setup::format::newer_version;
use crate::node::setup::machine_record::MachineRecord;
use crate::node::setup::tunables::NodeOptions;

/// Where a node keeps the backup that its cluster began with, in its folder.
pub const BACKUP_FOLDER: &str = "backup";

/// An open snapshot whose births and certificate verify.
pub struct Backup {
    path: PathBuf,
    clusters: Vec<ClusterFile>,
    epochs: Epochs,
    sealed: SealedSnapshot,
    /// None if a release before 0.3.0 made it. Nothing proves it.
    record: Option<MachineRecord>,
    is_node: bool,
    /// None if it has no order.
    order: Option<PathBuf>,
    /// The order of an earlier backup, whose files a copy may share.
    previous: Option<PathBuf>,
}

/// Why a backup cannot be made or used.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum BackupError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(
        "{0}: no certified snapshot; expected a backup, or the folder of a learner that has a journal and has made a snapshot"
    )]
    NoSnapshot(PathBuf),
    #[error("{0}: {1}; use another backup, or the folder of another node")]
    Unreadable(PathBuf, io::Error),
    #[error(
        "{0}: expected the backup that this cluster began with; copy it here, for example from another node"
    )]
    Missing(PathBuf),
    #[error(
        "a backup cannot restore the state of an application in another process; use that application's own export and a new genesis"
    )]
    External,
    #[error(transparent)]
    Outdated(#[from] crate::configuration::Outdated),
}

impl Backup {
    /// The newest snapshot of a node, which may be running.
    pub fn of_node(config: NodeConfig) -> Result<Backup, BackupError> {
        let NodeConfig {
            mut epochs,
            mut clusters,
            ..
        } = config;
        let record = MachineRecord::load(&epochs.folder_of(0))?;
        if record.is_some_and(|record| record.state_machine == MachineKind::Abci) {
            return Err(BackupError::External);
        }
        loop {
            match Backup::prove(&epochs.newest(), epochs.clone(), clusters.clone()) {
                // A new epoch has none yet.
                Err(BackupError::NoSnapshot(_)) if !epochs.is_first() => {
                    epochs.forget_newest();
                    clusters.pop();
                }
                found => {
                    // A new learner may lack the folder. Then the backup says which decrees it lacks.
                    let version = clusters[clusters.len() - 1].configuration.version();
                    let order = Rule::OrderOnDisk
                        .holds_in(version)
                        .then(|| epochs.folder_of(0).join(ORDER_FOLDER));
                    return found.map(|backup| Backup {
                        is_node: true,
                        order: order.or(backup.order),
                        ..backup
                    });
                }
            }
        }
    }

    /// Opens what [`write`](Self::write) wrote.
    pub fn open(folder: &Path) -> Result<Backup, BackupError> {
        let first = ClusterFile::load(&folder.join(CLUSTER_FILE))?;
        let (epochs, clusters) = Epochs::load(folder, first)?;
        Backup::prove(folder, epochs, clusters)
    }

    fn prove(
        folder: &Path,
        epochs: Epochs,
        clusters: Vec<ClusterFile>,
    ) -> Result<Backup, BackupError> {
        for (ended, birth) in epochs.since(0).iter().enumerate() {
            if prove_birth(&clusters[ended].configuration, birth).is_none() {
                let why = io::Error::other("the certificate of this birth does not verify");
                return Err(unreadable(
                    epochs.folder_of(ended + 1),
                    &clusters[ended].configuration,
                    why,
                ));
            }
        }
        let path = folder.join(SNAPSHOTS_FOLDER);
        let present = &clusters
            .last()
            .expect("there is the first epoch")
            .configuration;
        match DiskFolder::open_to_read(&path)
            .and_then(|files| SealedSnapshot::newest(files, present))
        {
            Ok(sealed) => Ok(Backup {
                record: MachineRecord::load(&epochs.folder_of(0))?,
                order: Some(epochs.folder_of(0).join(ORDER_FOLDER))
                    .filter(|it| file_system::exists(it)),
                previous: None,
                is_node: false,
                path,
                clusters,
                epochs,
                sealed,
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(BackupError::NoSnapshot(path))
            }
            Err(error) => Err(unreadable(path, present, error)),
        }
    }

    /// The cluster that made the snapshot, in that epoch.
    pub fn cluster(&self) -> &ClusterFile {
        self.clusters.last().expect("there is the first epoch")
    }

    /// Gives `options` the state machine and the retention of its cluster, except those in `chosen`.
    pub(crate) fn bequeath(self, options: &mut NodeOptions, chosen: &[&str]) -> Result<(), String> {
        let profile = match self.record {
            Some(record) => record.profile(),
            // Of an old backup it is only known that one without a state is of `null`.
            None if self.sealed.load_state(&mut Null).is_ok() => options.profile(MachineKind::Null),
            None => return Ok(()),
        };
        options.inherit(profile, chosen);
        let (ran, own) = (profile.state_machine, options.machine_kind());
        if ran != own && ran != MachineKind::Embedded {
            return Err(format!(
                "this is a backup of {ran}, not of {own}; leave `state_machine` out"
            ));
        }
        Ok(())
    }

    /// What its learners signed.
    pub fn snapshot(&self) -> Snapshot {
        self.sealed.snapshot
    }

    /// While a large state is read, `tell` gets each tenth, in per cent. By default it is logged.
    #[must_use]
    pub fn on_progress(mut self, tell: impl FnMut(usize) + Send + 'static) -> Backup {
        self.sealed.on_progress(Box::new(tell));
        self
    }

    /// Reads and checks the whole state and the order. Returns the length of the state in bytes.
    pub fn verify(self) -> Result<u64, BackupError> {
        self.verify_all().map(|(bytes, _)| bytes)
    }

    /// The same. It also returns what the backup has of the order.
    pub(crate) fn verify_all(self) -> Result<(u64, Option<BackedUpOrder>), BackupError> {
        let (snapshot, clusters) = (self.snapshot(), self.clusters.iter());
        let epochs = Vec::from_iter(clusters.map(|one| Arc::clone(&one.configuration)));
        let present = &epochs[epochs.len() - 1];
        let bytes = self.sealed.verify();
        let bytes = bytes.map_err(|error| unreadable(self.path, present, error))?;
        // The folder of a node has no end, and its scrub checks it.
        let order = self.order.filter(|_| !self.is_node).map(|folder| {
            let verified = backed_up::verify(&folder, &epochs, &snapshot);
            verified.map_err(|error| unreadable(folder, present, error))
        });
        Ok((bytes, order.transpose()?))
    }

    /// Lets a copy share the files of the order with an earlier backup of the same cluster.
    pub(crate) fn after(self, previous: &Path) -> Result<Backup, BackupError> {
        let earlier = Backup::open(previous)?;
        if earlier.clusters[0].configuration.cluster() != self.clusters[0].configuration.cluster() {
            let what = "this is a backup of another cluster; name an earlier one of this cluster";
            return Err(FileError::whole(previous, what).into());
        }
        let previous = earlier.order;
        Ok(Backup { previous, ..self })
    }

    /// That of a cluster that continues its order. None if it has none.
    pub(crate) fn ancestry(&self) -> Option<Ancestry> {
        let Snapshot { decree, chain, .. } = self.snapshot();
        let (cluster, origin) = (&self.cluster().configuration, Origin { decree, chain });
        self.order
            .as_ref()
            .map(|_| Ancestry::after(cluster, origin))
    }

    pub(crate) fn without_order(self) -> Backup {
        Backup {
            order: None,
            ..self
        }
    }

    /// Makes a checked and durable copy in a new folder. After an error there is no such folder.
    pub fn write(self, folder: &Path) -> Result<(), BackupError> {
        let made = file_system::create_folder(folder);
        made.map_err(cannot(folder, "make this new folder"))?;
        self.fill(folder)
            .inspect_err(|_| drop(file_system::remove_folder_all(folder)))
    }

    fn fill(self, folder: &Path) -> Result<(), BackupError> {
        let (mut epochs, _) = Epochs::load(folder, self.clusters[0].clone())?;
        for birth in self.epochs.since(0) {
            epochs.add(birth.clone())?;
        }
        let decree = self.snapshot().decree;
        DiskFolder::create(&folder.join(SNAPSHOTS_FOLDER))
            .and_then(|files| self.sealed.copy_to(files))
            .map_err(cannot(folder, "copy the snapshot"))?;
        if let Some(order) = &self.order {
            let (previous, copy) = (self.previous.as_deref(), folder.join(ORDER_FOLDER));
            backed_up::copy(order, previous, &copy, decree)
                .map_err(cannot(folder, "copy the order"))?;
        }
        if let Some(record) = self.record {
            MachineRecord::new(record.profile(), None).save(folder)?;
        }
        let parent = file_system::parent_of(folder);
        file_system::sync_folder(parent).map_err(cannot(parent, "sync"))?;
        // This comes last, so an interrupted copy is no backup.
        Ok(write_atomically(
            folder,
            CLUSTER_FILE,
            self.clusters[0].text().as_bytes(),
        )?)
    }
}

/// This program cannot judge the bytes of an epoch whose protocol version it does not speak.
fn unreadable(path: PathBuf, epoch: &Configuration, error: io::Error) -> BackupError {
    match newer_version(&path, epoch.version()) {
        Some(newer) if error.raw_os_error().is_none() => newer.into(),
        _ => BackupError::Unreadable(path, error),
    }
}

/// Makes the order of the backup that of the node, if the cluster continues it and the node has none yet.
pub(crate) fn adopt_order(folder: &Path, first: &ClusterFile) -> Result<(), BackupError> {
    let (backup, own) = (folder.join(BACKUP_FOLDER), folder.join(ORDER_FOLDER));
    let old = backup.join(ORDER_FOLDER);
    if Ancestry::of(&first.configuration).is_none()
        || file_system::exists(&own)
        || !file_system::exists(&old)
    {
        return Ok(());
    }
    if Some(Backup::open(&backup)?.snapshot().root) != first.backup {
        return Err(BackupError::Missing(backup));
    }
    let moved =
        file_system::rename_durably(&old, &own).and_then(|()| file_system::sync_folder(&backup));
    Ok(moved.map_err(cannot(&old, "move it into the node's folder"))?)
}

/// Loads the state before the first decree, if the cluster began with a backup. `folder` is the node's.
pub(crate) fn load_first_state<S: StateMachine>(
    folder: &Path,
    first: &ClusterFile,
    executor: &mut Executor<S>,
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
    let backup = file_system::exists(&path)
        .then(|| Backup::open(&path))
        .transpose()?;
    let Some(backup) = backup.filter(|backup| backup.snapshot().root == root) else {
        return Err(BackupError::Missing(path));
    };
    backup
        .cluster()
        .configuration
        .check_spoken(executor.machine().release())?;
    executor.begin_with(backup.sealed).map_err(|why| {
        let what = format!(
            "this program cannot read the backup: {why}. Start the program, and the `state_machine`, that the old cluster ran"
        );
        FileError::whole(&path, what).into()
    })
}
