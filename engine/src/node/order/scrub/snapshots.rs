//! The scrub of the snapshots. The certificate proves the manifest, and the manifest each chunk.

use std::io;

use super::Pace;
use crate::disk::aside::is_rot;
use crate::disk::folder::DiskFolder;
use crate::execution::snapshot::certificate_file::certified;
use crate::execution::snapshot::folder_store::{FileKind, FolderStore};
use crate::execution::snapshot::{Manifest, chunk_bytes};
use crate::node::order::shared::EpochFiles;
use crate::order::messages::{PIECE_BYTES_MAX, Topic};
use crate::order::snapshot_pieces::SnapshotFetch;
use crate::types::Decree;

/// No manifest is longer than a body may be. Bytes.
const MANIFEST_BYTES_MAX: usize = 64 << 20;

struct SnapshotScrub<'a, 'b> {
    files: &'a EpochFiles,
    store: &'a FolderStore,
    decree: Decree,
    pace: &'a mut Pace<'b>,
}

pub(super) async fn check(files: &EpochFiles, pace: &mut Pace<'_>) {
    let Ok(folder) = DiskFolder::open(&files.snapshots) else {
        return;
    };
    let store = &FolderStore::new(folder, 0);
    for decree in store.sealed().unwrap_or_default().into_iter().rev() {
        let mut scrub = SnapshotScrub {
            files,
            store,
            decree,
            pace,
        };
        // The next pass tries again, unless a newer snapshot has replaced this one.
        let _ = scrub.check().await;
    }
}

impl SnapshotScrub<'_, '_> {
    async fn check(&mut self) -> io::Result<()> {
        let (epoch, decree) = (&*self.files.configuration, self.decree);
        let (scope, chunk_bytes) = (&epoch.scope(), chunk_bytes(epoch.limits()));
        let root_in = |bytes: &[u8]| {
            Some(
                certified(epoch, bytes)
                    .filter(|it| it.decree == decree)?
                    .root,
            )
        };
        let whole = (0, PIECE_BYTES_MAX);
        let root = self.sound(FileKind::Certificate, whole, root_in).await?;
        let parse = |bytes: &[u8]| Manifest::parse(scope, root, bytes);
        let manifest = self
            .sound(FileKind::Manifest, (0, MANIFEST_BYTES_MAX), parse)
            .await?;
        for place in 0..manifest.len() {
            let proves = |chunk: &[u8]| manifest.proves(scope, place, chunk).then_some(());
            let range = (place * chunk_bytes, chunk_bytes);
            self.sound(FileKind::Chunks, range, proves).await?;
        }
        Ok(())
    }

    /// What `check` makes of a piece of a file: as it is, or after other learners have sent it.
    async fn sound<T>(
        &mut self,
        kind: FileKind,
        (offset, bytes_max): (usize, usize),
        check: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<T> {
        let (upkeep, decree, range) = (self.pace.upkeep, self.decree, (offset as u64, bytes_max));
        let own = match self.store.read_sealed(decree, kind, range) {
            Err(error) if is_rot(&error) => Vec::new(),
            own => own?,
        };
        self.pace.on_read(own.len()).await;
        if let Some(sound) = check(&own) {
            return Ok(sound);
        }
        let is_sealed = || match self.store.sealed()?.contains(&decree) {
            true => io::Result::Ok(()),
            false => Err(io::ErrorKind::NotFound.into()),
        };
        is_sealed()?;
        let (health, path) = (
            &upkeep.order.health,
            self.files.snapshots.join(kind.name(decree)),
        );
        health.on_damage(
            &path,
            format_args!("the piece at byte {offset} has the wrong digest"),
        );
        let mut fetch = SnapshotFetch {
            learners: upkeep,
            decree: decree.0,
            nodes: upkeep.peer_holdings().iter().map(|it| it.0).collect(),
        };
        let topic = match kind {
            FileKind::Certificate => Topic::Snapshot,
            FileKind::Manifest => Topic::Manifest,
            FileKind::Part | FileKind::Chunks => Topic::Chunks,
        };
        let with_bytes = |bytes: Vec<u8>| Some((check(&bytes)?, bytes));
        let (sound, bytes) = fetch
            .checked(topic, (offset, bytes_max), with_bytes)
            .await?;
        is_sealed()?;
        self.store.mend(decree, kind, range, &bytes)?;
        health.on_mended(
            &path,
            "the node has written the sound piece of another learner",
        );
        Ok(sound)
    }
}
