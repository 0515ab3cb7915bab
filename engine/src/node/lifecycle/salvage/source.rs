//! One backup as the source of a restore. It may lack a snapshot, and it may be damaged.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rangemap::RangeSet;
use twostep_protocol::certificates::prove_birth;

use super::credentials::Credentials;
use super::tail::Tail;
use crate::configuration::{Configuration, Origin};
use crate::discovery::pages::decode_birth;
use crate::disk::file_system;
use crate::execution::snapshot::SealedSnapshot;
use crate::message::{Birth, Snapshot};
use crate::node::lifecycle::backup::{
    BACKUP_FOLDER, BackupError, TAIL_FILE, open_snapshot, prove_births, unreadable,
};
use crate::node::lifecycle::durable::SNAPSHOTS_FOLDER;
use crate::node::lifecycle::first_state;
use crate::node::order::ORDER_FOLDER;
use crate::node::order::backed_up::{self, BackedUpOrder, Reading};
use crate::node::order::salvaged::StoredOrder;
use crate::node::setup::backup_manifest::{Checksums, Manifest};
use crate::node::setup::backup_progress::Progress;
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile};
use crate::node::setup::epochs::Epochs;
use crate::node::setup::file::FileError;
use crate::node::setup::machine_record::{MACHINE_FILE, MachineRecord};
use crate::types::{Decree, Digest};

pub struct Source {
    pub folder: PathBuf,
    /// What is missing or corrupt. All other fields describe what is intact.
    pub faults: Vec<BackupError>,
    pub has_manifest: bool,
    pub snapshot: Option<Snapshot>,
    pub state_bytes: u64,
    /// None if it has no order, or one that does not verify.
    pub order: Option<BackedUpOrder>,
    /// Whether it was written with an order.
    pub(super) had_order: bool,
    /// The intact decrees of that order.
    pub(super) held: RangeSet<u64>,
    /// All epochs that its node knew, and how they ended.
    pub(super) clusters: Vec<ClusterFile>,
    pub(super) births: Vec<Birth>,
    pub(super) snapshot_epoch: usize,
    pub(super) record: Option<MachineRecord>,
    pub(super) has_lost_record: bool,
    pub(super) tail: Tail,
    pub(super) credentials: Credentials,
}

impl Source {
    /// Reads all of a backup, but the order only once.
    ///
    /// # Errors
    /// If nothing of it can be used, because its cluster file or a birth is unreadable.
    pub fn check(folder: &Path, progress: &Progress) -> Result<Source, BackupError> {
        Source::check_after(folder, None, progress)
    }

    /// The same without the parts of the order that it shares with a `previous` backup.
    ///
    /// # Errors
    /// The same.
    pub fn check_after(
        folder: &Path,
        previous: Option<&Path>,
        progress: &Progress,
    ) -> Result<Source, BackupError> {
        let mut source = Source::open(folder)?;
        let order = folder.join(ORDER_FOLDER);
        let mut reading = Reading {
            progress: progress.clone(),
            ..Reading::default()
        };
        if let Some(previous) = previous {
            reading.skip_shared(&order, &previous.join(ORDER_FOLDER));
        }
        let opening = std::mem::take(&mut source.faults);
        let manifest = source.check_manifest();
        let listed_faults = source.faults.len();
        source.faults.extend(opening);
        source.check_order(&mut reading);
        if let Some(manifest) = manifest {
            let is_checked = |path: &Path| path.starts_with(&order) && !reading.skips_file(path);
            let faults = manifest.faults_among(folder, is_checked, &reading.checksums);
            // These name the cause of the later ones.
            let place = listed_faults..listed_faults;
            source.faults.splice(place, faults.map(Into::into));
        }
        if source.snapshot.is_some() {
            let mut sealed = source.sealed()?;
            sealed.on_progress(progress.of_state());
            match sealed.verify() {
                Ok(bytes) => source.state_bytes = bytes,
                Err(error) => {
                    source.snapshot = None;
                    source.add_fault(SNAPSHOTS_FOLDER, error);
                }
            }
        }
        Ok(source)
    }

    /// Reads neither the state nor the order.
    pub(super) fn open(folder: &Path) -> Result<Source, BackupError> {
        let (epochs, clusters) =
            Epochs::load(folder, ClusterFile::load(&folder.join(CLUSTER_FILE))?)?;
        prove_births(&epochs, &clusters)?;
        let mut source = Source {
            folder: folder.to_owned(),
            faults: Vec::new(),
            has_manifest: false,
            snapshot: None,
            state_bytes: 0,
            order: None,
            had_order: file_system::exists(&folder.join(ORDER_FOLDER)),
            held: RangeSet::new(),
            births: epochs.since(0).to_vec(),
            snapshot_epoch: clusters.len() - 1,
            clusters,
            record: None,
            has_lost_record: false,
            tail: Tail::default(),
            credentials: Credentials::default(),
        };
        match source.sealed() {
            Ok(sealed) => source.snapshot = Some(sealed.snapshot),
            Err(BackupError::NoSnapshot(_)) if file_system::exists(&folder.join(TAIL_FILE)) => {}
            Err(error) => source.faults.push(error),
        }
        match MachineRecord::load(folder) {
            Ok(record) => source.record = record,
            Err(error) => {
                source.has_lost_record = true;
                source.faults.push(error.into());
            }
        }
        if let Err(error) = source.tail.read(folder) {
            source.add_fault(TAIL_FILE, error);
        }
        source.follow_births()?;
        source.credentials = Credentials::of(&source.tail, &source.epochs());
        Ok(source)
    }

    fn follow_births(&mut self) -> Result<(), FileError> {
        let wrong = |what: String| FileError::whole(&self.folder.join(TAIL_FILE), what);
        for bytes in &self.tail.births {
            let present = &self.clusters[self.births.len()];
            let birth = decode_birth(bytes, &present.configuration)
                .filter(|birth| prove_birth(&present.configuration, birth).is_some())
                .ok_or_else(|| wrong("the birth of an epoch does not verify".to_owned()))?;
            let next = present.succeed(&birth, Arc::clone(present.configuration.clients()));
            self.clusters.push(next.map_err(wrong)?);
            self.births.push(birth);
        }
        Ok(())
    }

    /// Checks the listed files, except those of the order.
    fn check_manifest(&mut self) -> Option<Manifest> {
        let manifest = Manifest::load(&self.folder).unwrap_or_else(|error| {
            self.faults.push(error.into());
            None
        })?;
        self.has_manifest = true;
        if !manifest.lists(TAIL_FILE) && file_system::exists(&self.folder.join(TAIL_FILE)) {
            self.drop_tail();
            self.add_fault(
                TAIL_FILE,
                io::Error::other("the manifest does not list this file"),
            );
        }
        self.had_order |= manifest.lists(ORDER_FOLDER);
        let order = self.folder.join(ORDER_FOLDER);
        let is_checked = |path: &Path| !path.starts_with(&order);
        for fault in manifest.faults_among(&self.folder, is_checked, &Checksums::new()) {
            if fault.path == self.folder.join(MACHINE_FILE) {
                (self.record, self.has_lost_record) = (None, true);
            }
            self.faults.push(fault.into());
        }
        Some(manifest)
    }

    fn check_order(&mut self, reading: &mut Reading) {
        let folder = self.folder.join(ORDER_FOLDER);
        if !file_system::exists(&folder) {
            return;
        }
        // Without its snapshot, nobody knows where the order of a damaged backup should end.
        if self.snapshot.is_some() || self.faults.is_empty() {
            let results = self.snapshot.map(|snapshot| snapshot.results);
            match backed_up::verify(&folder, &self.epochs(), self.start(), results, reading) {
                Ok(order) => {
                    let gaps = RangeSet::from_iter(order.gaps.iter().cloned());
                    self.held = gaps.gaps(&order.decrees).collect();
                    self.order = Some(order);
                    return;
                }
                Err(error) => self.add_fault(ORDER_FOLDER, error),
            }
        }
        let limits = self.newest().configuration.limits();
        match StoredOrder::open(&folder).and_then(|mut order| order.intact(limits)) {
            Ok(held) => self.held = held,
            Err(error) => self.add_fault(ORDER_FOLDER, error),
        }
    }

    fn add_fault(&mut self, name: &str, error: io::Error) {
        let fault = unreadable(self.folder.join(name), &self.newest().configuration, error);
        self.faults.push(fault);
    }

    pub(super) fn sealed(&self) -> Result<SealedSnapshot, BackupError> {
        open_snapshot(&self.folder, &self.cluster().configuration)
    }

    /// The cluster in the epoch of the snapshot.
    pub fn cluster(&self) -> &ClusterFile {
        &self.clusters[self.snapshot_epoch]
    }

    pub(super) fn newest(&self) -> &ClusterFile {
        &self.clusters[self.births.len()]
    }

    pub(super) fn epochs(&self) -> Vec<Arc<Configuration>> {
        let clusters = self.clusters.iter();
        clusters.map(|it| Arc::clone(&it.configuration)).collect()
    }

    /// The decree of its snapshot, or else the one after which its cluster began.
    pub fn start(&self) -> Origin {
        let of_snapshot = self
            .snapshot
            .map(|Snapshot { decree, chain, .. }| Origin { decree, chain });
        let start = of_snapshot.or(self.clusters[0].configuration.origin());
        start.unwrap_or(Origin {
            decree: Decree::NONE,
            chain: Digest::ZERO,
        })
    }

    /// Whether it has the state at its [start](Self::start).
    pub(super) fn has_state(&self) -> bool {
        self.snapshot.is_some() || self.clusters[0].backup.is_none() || self.has_first_state()
    }

    /// Whether its copy of the backup with which its cluster began is intact.
    fn has_first_state(&self) -> bool {
        let folder = self.folder.join(BACKUP_FOLDER);
        let is_intact = |inner: Source| {
            inner.faults.is_empty()
                && inner
                    .sealed()
                    .map_or_else(|_| inner.has_state(), |it| it.verify().is_ok())
        };
        file_system::exists(&folder.join(first_state::FILE))
            || Source::open(&folder).is_ok_and(is_intact)
    }

    /// Whether its snapshot's certificate covers all that the files of its order have, with the notes.
    pub(super) fn has_proved_order(&self) -> bool {
        self.order.as_ref().is_some_and(|order| {
            let files = StoredOrder::open(&self.folder.join(ORDER_FOLDER));
            order.linked_from <= order.decrees.start
                && files.is_ok_and(|it| it.span().end <= order.decrees.end)
        })
    }

    /// The decrees of its order whose values that certificate covers.
    pub(super) fn proved_values(&self) -> Option<Range<u64>> {
        let order = self.order.as_ref()?;
        let is_whole = order.decrees.start == 1 && order.gaps.is_empty();
        let first = if is_whole { 1 } else { order.linked_from };
        Some(first..order.decrees.end).filter(|it| !it.is_empty())
    }

    /// The decided decrees that follow its start without a gap.
    pub fn decided(&self) -> Range<u64> {
        let first = self.start().decree.0 + 1;
        let count = (first..u64::MAX)
            .take_while(|it| self.tail.decided.contains_key(it))
            .count();
        first..first + count as u64
    }

    /// The decrees that it lacks below one that it has.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        let decided = RangeSet::from_iter(self.tail.decided.keys().map(|it| *it..it + 1));
        let span = self.start().decree.0 + 1..decided.last().map_or(0, |last| last.end);
        let mut gaps = self
            .order
            .as_ref()
            .map(|it| it.gaps.clone())
            .unwrap_or_default();
        if !span.is_empty() {
            gaps.extend(decided.gaps(&span));
        }
        gaps
    }

    /// For how many decrees it has only a vote.
    pub fn open_votes(&self) -> usize {
        let voted = self.tail.votes.keys();
        voted
            .filter(|it| !self.tail.decided.contains_key(it))
            .count()
    }

    /// Leaves only the snapshot, and the order up to it.
    pub fn drop_tail(&mut self) {
        self.tail = Tail::default();
        self.credentials = Credentials::default();
        self.clusters.truncate(self.snapshot_epoch + 1);
        self.births.truncate(self.snapshot_epoch);
    }
}
