//! The snapshot manager: reads images, keeps certified snapshots, serves and receives chunks.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::time::Duration;

use tracing::{info, warn};
use twostep_crypto::Scope;
use twostep_net::pool::Body;
use twostep_protocol::__private::OpeningSnapshots;
use twostep_protocol::certificates::CertificateVerifier;
use twostep_protocol::snapshot::certification;

use super::certificate_file::encode;
use super::image::Image;
use super::manifest::{self, CheckedChunks, Manifest};
use super::progress::SnapshotProgress;
use super::receiving::Receiving;
use super::store::Store;
use super::{apart_max, chunk_bytes, chunks_max};
use crate::configuration::Configuration;
use crate::disk::aside::is_damage;
use crate::execution::state_machine::ChunkSource;
use crate::machine::{SnapshotOutcome, SnapshotTask};
use crate::message::wire::Bounds;
use crate::message::{SignedSnapshot, SnapshotCertificate};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, NodeId};

mod installing;
mod loading;

/// The most certificates that wait for an image of this node.
const AWAITED_MAX: usize = 2;

/// The snapshots of one learner. See the [module](super).
#[derive(Debug)]
pub struct SnapshotManager {
    scope: Scope,
    verifier: CertificateVerifier<SignedSnapshot>,
    is_signed: bool,
    bounds: Bounds,
    chunk_bytes: usize,
    chunks_max: usize,
    /// The most snapshots without a certificate. The slowest of f+1 learners completes a
    /// certificate, and learners that make progress are at most W apart.
    uncertified_max: usize,
    opening: OpeningSnapshots,
    store: Box<dyn Store>,
    imaging: Option<Imaging>,
    /// The images that open the epoch, that of the oldest awaited certificate, and the newest one. Ascending by decree.
    waiting: VecDeque<Image>,
    /// Ascending by decree.
    kept: Vec<KeptSnapshot>,
    /// The oldest and the newest certificate whose image may still be read. A learner that lags reaches
    /// only the oldest one.
    awaited: VecDeque<SnapshotCertificate>,
    receiving: Option<Receiving>,
    /// Whether that transfer is one of an earlier run, for which the replica has not asked again.
    is_left_over: bool,
    /// How many snapshots the manager has passed to the executor.
    installations: u64,
    /// The decree of the last one.
    installed: Decree,
    outcomes: VecDeque<SnapshotManagerOutcome>,
    /// Why the store has something that is not damaged, and yet of no use to this node.
    unreadable: Option<io::Error>,
    /// As in [`SnapshotProgress`].
    attempted: Decree,
    failed: Option<Decree>,
    chunks: u64,
}

/// The result of a task or of work.
pub enum SnapshotManagerOutcome {
    /// News for the replica.
    Report(SnapshotOutcome),
    /// The executor must install this snapshot. Its chunks are checked while they are read.
    Install(Box<SnapshotCertificate>, Box<dyn ChunkSource + Send>),
}

/// An image that is being read.
#[derive(Debug)]
struct Imaging {
    image: Image,
    manifest: Manifest,
    /// The bytes that were ordered between the image and its last chunk.
    ordered_before: u64,
}

/// A complete snapshot in the store.
#[derive(Debug)]
struct KeptSnapshot {
    decree: Decree,
    root: Digest,
    manifest: Manifest,
    certificate: Option<SnapshotCertificate>,
}

impl SnapshotManager {
    /// Starts with the sound snapshots that the store holds from an earlier run.
    pub fn new(configuration: &Configuration, store: Box<dyn Store>) -> SnapshotManager {
        let limits = configuration.limits();
        let mut manager = SnapshotManager {
            scope: configuration.scope(),
            verifier: certification::verifier(configuration),
            is_signed: configuration.model() != FaultModel::Crash,
            bounds: Bounds::of(configuration),
            chunk_bytes: chunk_bytes(limits),
            chunks_max: chunks_max(limits),
            uncertified_max: apart_max(limits),
            opening: OpeningSnapshots::of(configuration),
            store,
            imaging: None,
            waiting: VecDeque::new(),
            kept: Vec::new(),
            awaited: VecDeque::new(),
            receiving: None,
            is_left_over: true,
            installations: 0,
            installed: Decree::NONE,
            outcomes: VecDeque::new(),
            unreadable: None,
            attempted: Decree::NONE,
            failed: None,
            chunks: 0,
        };
        manager.unreadable = manager.load_all().err();
        manager
    }

    /// Fails if the store has a snapshot that cannot be read, or is not of this cluster. A node must
    /// not start then.
    pub(crate) fn checked(mut self) -> io::Result<SnapshotManager> {
        self.unreadable.take().map_or(Ok(self), Err)
    }

    /// Takes an image to be read. It replaces one that waits, unless that opens the epoch or has the oldest
    /// awaited certificate: snapshots are due too often for the state.
    /// All learners keep the newest one, so they agree on it when the order pauses.
    pub fn image(&mut self, image: Image) {
        let decree = image.decree();
        if self.find(decree).is_some_and(KeptSnapshot::is_certified) {
            // The node executes this decree again after a restart.
            return;
        }
        if !self.is_left_over && self.receiving.as_ref().map(Receiving::decree) == Some(decree) {
            // The image would overwrite the pieces that this node has received.
            return;
        }
        let opening = self.opening;
        // A learner that lags and skips images would never read one whose certificate it has.
        let awaited = self.awaited.front().map(|it| it.snapshot.decree);
        let stays = |old: Decree| opening.contains(old) || awaited == Some(old);
        let is_replaced = |old: &mut Image| old.decree() >= decree || !stays(old.decree());
        while let Some(old) = self.waiting.pop_back_if(is_replaced) {
            let decree = old.decree();
            self.report(SnapshotOutcome::Failed { decree });
        }
        self.waiting.push_back(image);
    }

    pub fn has_work(&self) -> bool {
        self.imaging.is_some() || !self.waiting.is_empty()
    }

    pub(crate) fn progress(&self) -> SnapshotProgress {
        let uncertified = self.kept.last().filter(|kept| !kept.is_certified());
        SnapshotProgress {
            held: self.newest_decree().unwrap_or_default(),
            attempted: self.attempted,
            failed: self.failed,
            is_writing: self.has_work(),
            chunks: self.chunks,
            uncertified_bytes: uncertified
                .map(|kept| (kept.manifest.len() * self.chunk_bytes) as u64),
        }
    }

    /// The decree of the image that [`work`](Self::work) reads. No later one replaces it from now on.
    pub(crate) fn begin_image(&mut self) -> Option<Decree> {
        if self.imaging.is_none()
            && let Some(image) = self.waiting.pop_front()
        {
            self.remove(image.decree());
            self.awaited
                .retain(|awaited| awaited.snapshot.decree >= image.decree());
            self.imaging = Some(Imaging {
                image,
                manifest: Manifest::default(),
                ordered_before: 0,
            });
        }
        Some(self.imaging.as_ref()?.image.decree())
    }

    /// Reads, hashes and stores one chunk of an image.
    pub fn work(&mut self) {
        self.begin_image();
        let Some(mut imaging) = self.imaging.take() else {
            return;
        };
        let decree = imaging.image.decree();
        if let Some(ordered) = &imaging.image.ordered_since {
            imaging.ordered_before = ordered.get();
        }
        self.chunks += u64::from(self.failed.is_none());
        match self.read_chunk(&mut imaging) {
            Ok(true) => self.imaging = Some(imaging),
            Ok(false) => self.finish_image(decree, imaging.manifest),
            Err(error) => {
                self.on_unwritten(decree, &error);
                self.report(SnapshotOutcome::Failed { decree });
            }
        }
    }

    fn on_unwritten(&mut self, decree: Decree, error: &io::Error) {
        warn!("no snapshot after decree {decree}, so the journal stays: {error}");
        self.attempted = self.attempted.max(decree);
        self.failed = Some(decree);
        self.store.remove(decree);
    }

    /// The time from the last chunk of an image to its next one.
    pub(crate) fn rest(&self) -> Duration {
        let rest = self.imaging.as_ref().and_then(|imaging| {
            let written = (imaging.manifest.len() * self.chunk_bytes) as u64;
            let ordered = imaging.image.ordered_since.as_ref()?;
            Some(ordered.rest(written, self.chunk_bytes, imaging.ordered_before))
        });
        rest.unwrap_or_default()
    }

    pub fn perform(&mut self, task: SnapshotTask) {
        match task {
            SnapshotTask::Certified(certificate) => self.on_certified(*certificate),
            SnapshotTask::Serve {
                asker,
                decree,
                place,
            } => self.serve(asker, decree, place),
            SnapshotTask::Receive(certificate) => self.receive(*certificate),
            SnapshotTask::Keep {
                from,
                decree,
                place,
                bytes,
            } => self.on_piece(from, decree, place, &bytes),
            SnapshotTask::Install { decree } => self.install(decree),
            SnapshotTask::Discard { decree } => self.discard(decree),
        }
    }

    /// The next outcome, oldest first.
    pub fn outcome(&mut self) -> Option<SnapshotManagerOutcome> {
        self.outcomes.pop_front()
    }

    /// The decree of the newest certified snapshot. Its chunks may be damaged.
    pub(crate) fn newest_decree(&self) -> Option<Decree> {
        let certified = self.kept.iter().rfind(|kept| kept.is_certified());
        certified.map(|kept| kept.decree)
    }

    /// Stores the next chunk of an image; false at the end.
    fn read_chunk(&mut self, imaging: &mut Imaging) -> io::Result<bool> {
        let mut chunk = Vec::with_capacity(self.chunk_bytes);
        if !imaging.image.next(&mut chunk)? {
            return Ok(false);
        }
        if imaging.manifest.len() == self.chunks_max {
            let what =
                "the state is too large: a manifest of body_bytes_max does not hold its chunks";
            return Err(io::Error::other(what));
        }
        imaging.manifest.push(&self.scope, &chunk);
        let place = place(imaging.manifest.len());
        chunk.shrink_to_fit();
        self.put(imaging.image.decree(), place, &Body::from_vec(chunk))?;
        Ok(true)
    }

    fn finish_image(&mut self, decree: Decree, manifest: Manifest) {
        let bytes = manifest.to_bytes();
        let root = manifest::root(&self.scope, &bytes);
        if let Err(error) = self.put(decree, 0, &Body::from_vec(bytes)) {
            self.on_unwritten(decree, &error);
            return self.report(SnapshotOutcome::Failed { decree });
        }
        self.insert(KeptSnapshot {
            decree,
            root,
            manifest,
            certificate: None,
        });
        self.attempted = self.attempted.max(decree);
        self.report(SnapshotOutcome::Imaged { decree, root });
        let mut awaited = self.awaited.iter();
        let awaited = awaited.find(|certificate| certificate.snapshot.decree == decree);
        if let Some(certificate) = awaited.cloned() {
            self.on_certified(certificate);
        }
        let uncertified = self.kept.iter().filter(|kept| !kept.is_certified());
        let mut old: Vec<Decree> = uncertified.map(|kept| kept.decree).collect();
        old.retain(|decree| !self.opening.contains(*decree));
        old.truncate(old.len().saturating_sub(self.uncertified_max));
        old.into_iter().for_each(|decree| self.remove(decree));
    }

    /// Stores a piece. If the store is full, removes older certified snapshots.
    fn put(&mut self, decree: Decree, place: u32, piece: &Body) -> io::Result<()> {
        while let Err(failed) = self.store.put(decree, place, piece.clone()) {
            use io::ErrorKind::{QuotaExceeded, StorageFull};
            let is_full = matches!(failed.kind(), StorageFull | QuotaExceeded);
            let mut certified = self
                .kept
                .iter()
                .filter(|kept| is_full && kept.is_certified());
            let (Some(older), Some(_)) = (certified.next(), certified.next()) else {
                return Err(failed);
            };
            let older = older.decree;
            self.remove(older);
        }
        Ok(())
    }

    fn on_certified(&mut self, certificate: SnapshotCertificate) {
        let snapshot = certificate.snapshot;
        let decree = snapshot.decree;
        let Some(at) = self.kept.iter().position(|kept| kept.decree == decree) else {
            // That of a skipped image would take the place of the one that this node needs.
            let reading = self.imaging.as_ref().map(|it| it.image.decree());
            if Some(decree) < reading {
                return;
            }
            if self.awaited.len() == AWAITED_MAX {
                self.awaited.pop_back();
            }
            return self.awaited.push_back(certificate);
        };
        self.awaited
            .retain(|awaited| awaited.snapshot.decree > decree);
        if self.kept[at].is_certified() {
            return;
        }
        // Another root means that the state of this node has diverged.
        if self.kept[at].root != snapshot.root {
            return self.remove(decree);
        }
        if let Err(error) = self
            .store
            .seal(decree, &encode(&certificate, self.is_signed))
        {
            self.forget(decree);
            self.on_unwritten(decree, &error);
            // The host may make this image again.
            self.awaited.push_front(certificate);
            self.awaited.truncate(AWAITED_MAX);
            return self.report(SnapshotOutcome::Failed { decree });
        }
        self.kept[at].certificate = Some(certificate.clone());
        self.report(SnapshotOutcome::Held(Box::new(certificate)));
        self.forget_uncertified();
    }

    /// Removes uncertified snapshots that are older than a certified one: nobody will certify them.
    /// The replica decides when certified ones go.
    fn forget_uncertified(&mut self) {
        self.failed = self
            .failed
            .filter(|failed| Some(*failed) > self.newest_decree());
        let newest = self.newest_decree().filter(|_| self.is_left_over);
        if let Some(old) = self.receiving.take_if(|it| Some(it.decree()) < newest) {
            self.store.remove(old.decree());
        }
        let newest = self.kept.iter().rposition(KeptSnapshot::is_certified);
        let old = self.kept[..newest.unwrap_or(0)].iter();
        let old = old.filter(|kept| !kept.is_certified());
        let old: Vec<Decree> = old.map(|kept| kept.decree).collect();
        old.into_iter().for_each(|decree| self.remove(decree));
    }

    fn serve(&mut self, asker: NodeId, decree: Decree, place: u32) {
        let mut kept = self.kept.iter();
        let kept = kept.find(|kept| kept.decree == decree && kept.is_certified());
        let Some(kept) = kept.filter(|kept| place as usize <= kept.manifest.len()) else {
            return;
        };
        let good = |bytes: &Body| match (place as usize).checked_sub(1) {
            None => manifest::root(&self.scope, bytes) == kept.root,
            Some(chunk) => kept.manifest.proves(&self.scope, chunk, bytes),
        };
        let bytes = match self.store.get(decree, place) {
            Ok(bytes) if good(&bytes) => bytes,
            Err(error) if !is_damage(&error) => {
                // The asker turns to another learner. The next start reads the files again.
                warn!("{error}; this node no longer serves that snapshot");
                return self.forget(decree);
            }
            _ => return self.set_aside(decree),
        };
        self.report(SnapshotOutcome::Chunk {
            asker,
            decree,
            place,
            bytes,
        });
    }

    /// The chunks of a complete snapshot. Each is checked when it is read.
    fn source(
        &mut self,
        decree: Decree,
        doing: &'static str,
    ) -> io::Result<Box<dyn ChunkSource + Send>> {
        let kept = self.find(decree).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(CheckedChunks {
            scope: self.scope.clone(),
            manifest: kept.manifest.clone(),
            inner: self.store.source(decree)?,
            read: 0,
            on_progress: Box::new(move |read| {
                info!("{doing} the snapshot after decree {decree}: {read} %");
            }),
        }))
    }

    fn find(&self, decree: Decree) -> Option<&KeptSnapshot> {
        self.kept.iter().find(|kept| kept.decree == decree)
    }

    fn insert(&mut self, snapshot: KeptSnapshot) {
        let kept = &self.kept;
        let at = kept.partition_point(|other| other.decree < snapshot.decree);
        self.kept.insert(at, snapshot);
    }

    fn remove(&mut self, decree: Decree) {
        self.forget(decree);
        self.store.remove(decree);
    }

    /// The newest certified snapshot stays on the disk until a sound one replaces it.
    fn discard(&mut self, decree: Decree) {
        if self.newest_decree() == Some(decree) {
            self.set_aside(decree);
        } else {
            self.remove(decree);
        }
    }

    fn set_aside(&mut self, decree: Decree) {
        self.forget(decree);
        self.store.set_aside(decree);
    }

    /// The store keeps its files.
    fn forget(&mut self, decree: Decree) {
        if self.find(decree).is_some_and(KeptSnapshot::is_certified) {
            self.report(SnapshotOutcome::Dropped { decree });
        }
        self.kept.retain(|kept| kept.decree != decree);
        self.receiving
            .take_if(|receiving| receiving.decree() == decree);
    }

    fn report(&mut self, outcome: SnapshotOutcome) {
        let outcome = SnapshotManagerOutcome::Report(outcome);
        self.outcomes.push_back(outcome);
    }
}

impl KeptSnapshot {
    fn is_certified(&self) -> bool {
        self.certificate.is_some()
    }
}

impl fmt::Debug for SnapshotManagerOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotManagerOutcome::Report(outcome) => {
                f.debug_tuple("Report").field(outcome).finish()
            }
            SnapshotManagerOutcome::Install(certificate, _) => {
                f.debug_tuple("Install").field(certificate).finish()
            }
        }
    }
}

fn place(count: usize) -> u32 {
    u32::try_from(count).expect("limits bound the chunks")
}
