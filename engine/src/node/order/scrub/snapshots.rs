//! The scrub of the snapshots. The certificate proves the manifest, and the manifest each chunk.

use std::io;
use std::path::Path;

use super::pace::Pace;
use crate::configuration::Configuration;
use crate::disk::aside::{is_rot, naming};
use crate::disk::file_system::Source;
use crate::disk::folder::DiskFolder;
use crate::execution::snapshot::certificate_file::certified;
use crate::execution::snapshot::folder_store::{FileKind, FolderStore};
use crate::execution::snapshot::{Manifest, chunk_bytes};
use crate::node::order::upkeep::Upkeep;
use crate::order::fetcher::{Bounds, Fetcher};
use crate::order::messages::{PIECE_BYTES_MAX, Topic};
use crate::order::snapshot_pieces::SnapshotFile;
use crate::types::Decree;

/// A manifest is never longer than the largest possible body.
const MANIFEST_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    /// Rewrites a corrupt piece from the page cache if that is intact, or else from another
    /// learner.
    InPlace,
    /// A corrupt piece is an error.
    Never,
}

struct SnapshotScrub<'a, 'b> {
    folder: &'a Path,
    epoch: &'a Configuration,
    store: &'a FolderStore,
    decree: Decree,
    repair: Repair,
    pace: &'a mut Pace<'b>,
}

/// Scrubs the snapshots of the present epoch.
pub(super) async fn run(upkeep: &Upkeep) {
    let mut pace = Pace::new(upkeep, "snapshots");
    loop {
        let mut has_failed = false;
        if let Some(files) = upkeep.order.files()
            && let Err(error) = check(
                &files.snapshots,
                &files.configuration,
                Repair::InPlace,
                &mut pace,
            )
            .await
        {
            has_failed = true;
            if !is_rot(&error) && !upkeep.order.health.has_damage_in(&files.snapshots) {
                pace.on_unchecked(&files.snapshots, &error);
            }
        }
        pace.rest(|| has_failed).await;
    }
}

/// Fails if a snapshot in this directory stays corrupt or unchecked.
pub(super) async fn check(
    folder: &Path,
    epoch: &Configuration,
    repair: Repair,
    pace: &mut Pace<'_>,
) -> io::Result<()> {
    let files = match repair {
        Repair::InPlace => DiskFolder::open(folder),
        Repair::Never => DiskFolder::open_to_read(folder),
    };
    let store = &FolderStore::new(files.map_err(naming(folder))?, 0);
    let mut outcome = Ok(());
    for decree in store.sealed()?.into_iter().rev() {
        let mut scrub = SnapshotScrub {
            folder,
            epoch,
            store,
            decree,
            repair,
            pace,
        };
        let checked = scrub.check().await;
        // A newer snapshot may have replaced this one.
        if checked.is_err() && store.sealed()?.contains(&decree) {
            outcome = checked;
        }
    }
    outcome
}

impl SnapshotScrub<'_, '_> {
    async fn check(&mut self) -> io::Result<()> {
        let epoch = self.epoch;
        let decree = self.decree;
        let scope = &epoch.scope();
        let chunk_bytes = chunk_bytes(epoch.limits());
        let root_in = |bytes: &[u8]| {
            Some(
                certified(epoch, bytes)
                    .filter(|it| it.decree == decree)?
                    .root,
            )
        };
        let root = self
            .read_verified(FileKind::Certificate, 0, PIECE_BYTES_MAX, root_in)
            .await?;
        let parse = |bytes: &[u8]| Manifest::parse(scope, root, bytes);
        let manifest = self
            .read_verified(FileKind::Manifest, 0, MANIFEST_BYTES_MAX, parse)
            .await?;
        for place in 0..manifest.len() {
            let proves = |chunk: &[u8]| manifest.proves(scope, place, chunk).then_some(());
            self.read_verified(FileKind::Chunks, place * chunk_bytes, chunk_bytes, proves)
                .await?;
        }
        for kind in [FileKind::Certificate, FileKind::Manifest, FileKind::Chunks] {
            let path = self.folder.join(kind.name(decree));
            self.pace
                .upkeep
                .order
                .health
                .on_repaired(&path, "it is intact again");
        }
        Ok(())
    }

    /// Reads a piece of a file and returns the result of `check`. Repairs the piece if `check`
    /// fails.
    async fn read_verified<T>(
        &mut self,
        kind: FileKind,
        offset: usize,
        bytes_max: usize,
        check: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<T> {
        let upkeep = self.pace.upkeep;
        let decree = self.decree;
        let range = (offset as u64, bytes_max);
        let store = self.store;
        let read = |source| store.read_piece(source, decree, kind, offset as u64, bytes_max);
        let own = match read(Source::Device) {
            Err(error) if is_rot(&error) => Vec::new(),
            own => own?,
        };
        self.pace.on_read(own.len()).await;
        if let Some(intact) = check(&own) {
            return Ok(intact);
        }
        let is_sealed = || match self.store.sealed()?.contains(&decree) {
            true => io::Result::Ok(()),
            false => Err(io::ErrorKind::NotFound.into()),
        };
        is_sealed()?;
        let health = &upkeep.order.health;
        let path = self.folder.join(kind.name(decree));
        let what = format!("the piece at byte {offset} has the wrong digest");
        if self.repair == Repair::Never {
            return Err(naming(&path)(io::Error::other(what)));
        }
        health.on_damage(&path, what);
        let with_bytes = |bytes: Vec<u8>| Some((check(&bytes)?, bytes));
        if let Some((intact, bytes)) = read(Source::Cache).ok().and_then(with_bytes) {
            store.mend(decree, kind, range, &bytes)?;
            health.on_repaired(&path, "the node has written it again");
            return Ok(intact);
        }
        let topic = match kind {
            FileKind::Certificate => Topic::Snapshot,
            FileKind::Manifest => Topic::Manifest,
            FileKind::Part | FileKind::Chunks => Topic::Chunks,
        };
        let place = offset / bytes_max;
        let file = SnapshotFile {
            topic,
            decree: decree.0,
            piece_bytes: bytes_max,
            pieces: place + 1,
            check: |_, bytes: &[u8]| with_bytes(bytes.to_vec()),
        };
        let nodes = upkeep.peer_holdings().iter().map(|it| it.0).collect();
        let fetcher = &mut Fetcher::new(place as u64, 0, Bounds::NODE);
        let (intact, bytes) = file.fetch(fetcher, &mut &*upkeep, nodes).await?.remove(0);
        is_sealed()?;
        self.store.mend(decree, kind, range, &bytes)?;
        health.on_repaired(
            &path,
            "the node has written the intact piece of another learner",
        );
        Ok(intact)
    }
}
