//! A backup: the newest certified snapshot of a node and the order up to it, with everything that proves
//! them, and no keys.
//!
//! ```text
//! backup/   cluster.toml   manifest   state-machine.toml   epoch-1/birth …   snapshots/   order/   tail
//! ```
//!
//! The id of the cluster proves the file, the file proves the births, the last birth proves the
//! certificate, and the certificate proves each byte of the state and of the order. In mode crash nobody signs, so
//! these checks find damage, but no forgery.
//!
//! A new cluster can begin with the state of a backup. Its file names the snapshot, and its id
//! covers that name. So no node can begin with another state. From protocol version 3 on it continues the
//! order, too.
//!
//! `twostep backup` adds the `tail`: the decrees and votes after the snapshot. [`Backup`] copies that
//! file, but only `twostep restore` and `twostep cluster new` use it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;
use twostep_protocol::__private::{Ancestry, Rule};
use twostep_protocol::certificates::prove_birth;

use super::durable::SNAPSHOTS_FOLDER;
use crate::configuration::{Configuration, Origin};
use crate::disk::file_system;
use crate::disk::folder::DiskFolder;
use crate::execution::kind::MachineKind;
use crate::execution::snapshot::SealedSnapshot;
use crate::message::{Birth, Snapshot};
use crate::node::order::ORDER_FOLDER;
use crate::node::order::backed_up::{self, BackedUpOrder, Reading};
use crate::node::order::backup_copy;
use crate::node::setup::backup_manifest::{Checksums, Manifest, copy_if_present};
use crate::node::setup::backup_progress::Progress;
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile};
use crate::node::setup::config::NodeConfig;
use crate::node::setup::epochs::Epochs;
use crate::node::setup::file::FileError;
use crate::node::setup::folder::{FolderError, cannot};
use crate::node::setup::format::newer_version;
use crate::node::setup::machine_record::{self, MachineRecord};
use crate::types::Decree;

/// Where a node keeps the backup that its cluster began with, in its folder.
pub const BACKUP_FOLDER: &str = machine_record::BACKUP_FOLDER;
pub(super) const TAIL_FILE: &str = "tail";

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
    /// That of the order.
    progress: Progress,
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
        "{0}: no certified snapshot; expected a backup, or the directory of a learner that has a \
         journal and has made a snapshot"
    )]
    NoSnapshot(PathBuf),
    #[error("{0}: {1}; use another backup, or the directory of another node")]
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
        prove_births(&epochs, &clusters)?;
        let sealed = open_snapshot(folder, &clusters[clusters.len() - 1].configuration)?;
        Ok(Backup {
            record: MachineRecord::load(&epochs.folder_of(0))?,
            order: Some(epochs.folder_of(0).join(ORDER_FOLDER))
                .filter(|it| file_system::exists(it)),
            previous: None,
            progress: Progress::default(),
            is_node: false,
            path: folder.join(SNAPSHOTS_FOLDER),
            clusters,
            epochs,
            sealed,
        })
    }

    /// The cluster that made the snapshot, in that epoch.
    pub fn cluster(&self) -> &ClusterFile {
        self.clusters.last().expect("there is the first epoch")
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

    /// Tells the progress of both the state and the order.
    pub(crate) fn telling(mut self, progress: Progress) -> Backup {
        self.sealed.on_progress(progress.of_state());
        Backup { progress, ..self }
    }

    /// Reads and checks all files, the whole state and the order. Returns the length of the state in
    /// bytes. A gap in the order is an error, unless a release before 0.4.0 made the backup.
    pub fn verify(self) -> Result<u64, BackupError> {
        let folder = self.epochs.folder_of(0);
        let (bytes, order) = self.verify_all()?;
        if let Some(gap) = order.and_then(|order| order.gaps.into_iter().next())
            && Manifest::load(&folder)?.is_some()
        {
            let what = format!("the order lacks decrees {} to {}", gap.start, gap.end - 1);
            return Err(BackupError::Unreadable(folder, io::Error::other(what)));
        }
        Ok(bytes)
    }

    fn check_manifest(&self) -> Result<(), BackupError> {
        let folder = self.epochs.folder_of(0);
        let manifest = if self.is_node {
            Ok(None)
        } else {
            Manifest::load(&folder)
        };
        let fault = manifest.map_or_else(Some, |it| it?.faults(&folder).next());
        fault.map_or(Ok(()), |it| {
            Err(BackupError::Unreadable(it.path, io::Error::other(it.what)))
        })
    }

    /// As [`verify`](Self::verify), but it returns what the backup has of the order, with any gaps.
    pub(crate) fn verify_all(self) -> Result<(u64, Option<BackedUpOrder>), BackupError> {
        self.check_manifest()?;
        let (snapshot, clusters) = (self.snapshot(), self.clusters.iter());
        let epochs = Vec::from_iter(clusters.map(|one| Arc::clone(&one.configuration)));
        let present = &epochs[epochs.len() - 1];
        let bytes = self.sealed.verify();
        let bytes = bytes.map_err(|error| unreadable(self.path, present, error))?;
        // The folder of a node has no end, and its scrub checks it.
        let order = self.order.filter(|_| !self.is_node).map(|folder| {
            let Snapshot {
                decree,
                chain,
                results,
                ..
            } = snapshot;
            let end = Origin { decree, chain };
            let reading = &mut Reading::default();
            let verified = backed_up::verify(&folder, &epochs, end, Some(results), reading);
            verified.map_err(|error| unreadable(folder, present, error))
        });
        Ok((bytes, order.transpose()?))
    }

    /// Lets a copy share the files of the order with an earlier backup of the same cluster.
    pub(crate) fn after(self, previous: &Path) -> Result<Backup, BackupError> {
        let previous = order_to_share(previous, &self.clusters[0])?;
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

    /// Makes a checked and durable copy in a new folder. After an error there is no such folder.
    pub fn write(self, folder: &Path) -> Result<(), BackupError> {
        // The manifest of the copy would hide what the original has lost.
        self.check_manifest()?;
        let original = (!self.is_node).then(|| self.epochs.folder_of(0));
        self.into_draft().write(folder, || {
            original.map_or(Ok(()), |it| copy_if_present(&it, folder, TAIL_FILE))
        })
    }

    pub(super) fn into_draft(mut self) -> Draft {
        Draft {
            from: self.epochs.folder_of(0),
            first: self.clusters.swap_remove(0),
            births: self.epochs.since(0).to_vec(),
            sealed: Some(self.sealed),
            orders: Vec::from_iter(self.order),
            previous: self.previous,
            record: self.record,
            progress: self.progress,
        }
    }
}

/// What goes into a new backup.
pub(super) struct Draft {
    /// The folder of the node or backup with the state.
    pub from: PathBuf,
    pub first: ClusterFile,
    /// Up to the epoch of the snapshot.
    pub births: Vec<Birth>,
    /// Without one, the backup has the state with which its cluster began.
    pub sealed: Option<SealedSnapshot>,
    /// Each decree comes from the first of these folders that has it.
    pub orders: Vec<PathBuf>,
    /// The order of an earlier backup, whose files it may share.
    pub previous: Option<PathBuf>,
    pub record: Option<MachineRecord>,
    /// That of the order.
    pub progress: Progress,
}

impl Draft {
    /// The decree of its state.
    pub fn start(&self) -> Decree {
        let sealed = self.sealed.as_ref();
        sealed.map_or(self.first.configuration.base(), |it| it.snapshot.decree)
    }

    pub fn share_with(&mut self, previous: &Path) -> Result<(), BackupError> {
        self.previous = order_to_share(previous, &self.first)?;
        Ok(())
    }

    /// Makes the new `folder`, durably. After an error there is no such folder.
    pub fn write<T>(
        self,
        folder: &Path,
        write_tail: impl FnOnce() -> io::Result<T>,
    ) -> Result<T, BackupError> {
        let made = file_system::create_folder(folder);
        made.map_err(cannot(folder, "make this new directory"))?;
        let fill = || {
            // The tail comes first, because a running node drops its journal as it makes snapshots.
            let told = write_tail().map_err(cannot(folder, "copy the newest decrees"))?;
            self.fill(folder).map(|()| told)
        };
        fill().inspect_err(|_| drop(file_system::remove_folder_all(folder)))
    }

    fn fill(self, folder: &Path) -> Result<(), BackupError> {
        let (start, (mut epochs, _)) = (self.start(), Epochs::load(folder, self.first.clone())?);
        for birth in self.births {
            epochs.add(birth)?;
        }
        let copied = match self.sealed {
            Some(sealed) => DiskFolder::create(&folder.join(SNAPSHOTS_FOLDER))
                .and_then(|files| sealed.copy_to(files)),
            None if self.first.backup.is_some() => {
                copy_if_present(&self.from, folder, BACKUP_FOLDER)
            }
            None => Ok(()),
        };
        copied.map_err(cannot(folder, "copy the snapshot"))?;
        let mut checksums = Checksums::new();
        if !self.orders.is_empty() {
            let (previous, copy) = (self.previous.as_deref(), folder.join(ORDER_FOLDER));
            checksums = backup_copy::copy(&self.orders, previous, &copy, start, &self.progress)
                .map_err(cannot(folder, "copy the order"))?;
        }
        if let Some(record) = self.record {
            MachineRecord::new(record.profile(), None).save(folder)?;
        }
        let parent = file_system::parent_of(folder);
        file_system::sync_folder(parent).map_err(cannot(parent, "sync"))?;
        Ok(Manifest::seal(folder, &self.first.text(), &checksums)
            .map_err(cannot(folder, "write the manifest"))?)
    }
}

fn order_to_share(previous: &Path, first: &ClusterFile) -> Result<Option<PathBuf>, FileError> {
    let earlier = ClusterFile::load(&previous.join(CLUSTER_FILE))?;
    if earlier.configuration.cluster() != first.configuration.cluster() {
        let what = "this is a backup of another cluster; name an earlier one of this cluster";
        return Err(FileError::whole(previous, what));
    }
    Ok(Some(previous.join(ORDER_FOLDER)).filter(|it| file_system::exists(it)))
}

pub(super) fn prove_births(epochs: &Epochs, clusters: &[ClusterFile]) -> Result<(), BackupError> {
    for (ended, birth) in epochs.since(0).iter().enumerate() {
        let configuration = &clusters[ended].configuration;
        if prove_birth(configuration, birth).is_none() {
            let why = io::Error::other("the certificate of this birth does not verify");
            return Err(unreadable(epochs.folder_of(ended + 1), configuration, why));
        }
    }
    Ok(())
}

/// The newest snapshot in the folder of a backup, or in that of a node's epoch.
pub(super) fn open_snapshot(
    folder: &Path,
    epoch: &Configuration,
) -> Result<SealedSnapshot, BackupError> {
    let path = folder.join(SNAPSHOTS_FOLDER);
    let sealed =
        DiskFolder::open_to_read(&path).and_then(|files| SealedSnapshot::newest(files, epoch));
    sealed.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => BackupError::NoSnapshot(path),
        _ => unreadable(path, epoch, error),
    })
}

/// This program cannot judge the bytes of an epoch whose protocol version it does not speak.
pub(super) fn unreadable(path: PathBuf, epoch: &Configuration, error: io::Error) -> BackupError {
    match newer_version(&path, epoch.version()) {
        Some(newer) if error.raw_os_error().is_none() => newer.into(),
        _ => BackupError::Unreadable(path, error),
    }
}
