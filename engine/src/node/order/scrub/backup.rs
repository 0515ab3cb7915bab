//! Scrubs the backup from which the cluster was restored. Startup needs that backup whenever the
//! node has no intact snapshot. No peer serves it, so the operator must replace a corrupt copy.

use std::io;
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use super::pace::Pace;
use super::snapshots::{self, Repair};
use crate::disk::aside::naming;
use crate::disk::file_system::{self, Access};
use crate::node::order::shelf::ORDER_FOLDER;
use crate::node::order::upkeep::Upkeep;
use crate::node::setup::backup_manifest::Manifest;
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile};
use crate::node::setup::epochs::{BIRTH_FILE, Epochs};
use crate::node::setup::machine_record::{BACKUP_FOLDER, MACHINE_FILE, MachineRecord};
use crate::node::setup::migrated_file::{MIGRATED_FILE, migrated_hasher};
use crate::types::Digest;

const ADVICE: &str = "replace this directory with a copy from another node";

pub(super) async fn run(upkeep: &Upkeep) {
    let Some(root) = upkeep.scrub.first_epoch.backup else {
        return;
    };
    let health = &upkeep.order.health;
    let mut pace = Pace::new(upkeep, "backup");
    let folder = upkeep.scrub.folder.join(BACKUP_FOLDER);
    let mut has_failed = false;
    loop {
        let failure = check(&folder, root, &mut pace).await.err();
        let failure = failure.filter(|_| file_system::exists(&folder));
        match &failure {
            None => health.on_repaired(&folder, "it is intact again"),
            // Report only a second failure, because an operator may have been copying the files.
            Some(error) if has_failed => health.advise(&folder, error, ADVICE),
            Some(_) => {}
        }
        has_failed = failure.is_some();
        pace.rest(|| has_failed).await;
    }
}

async fn check(folder: &Path, root: Digest, pace: &mut Pace<'_>) -> io::Result<()> {
    let migrated = folder.join(MIGRATED_FILE);
    if file_system::exists(&migrated) {
        let mut hasher = migrated_hasher();
        let hash = |bytes: &[u8]| {
            hasher.update(bytes);
        };
        pace.read(&migrated, hash)
            .await
            .map_err(naming(&migrated))?;
        let wrong = || naming(&migrated)(io::Error::other("it has the wrong digest"));
        return (hasher.finish() == root).then_some(()).ok_or_else(wrong);
    }
    // The loaders of the small files read through the page cache, so evict these files first.
    for name in file_system::list(folder)? {
        let paths = [folder.join(&name), folder.join(&name).join(BIRTH_FILE)];
        for path in paths
            .iter()
            .filter(|it| file_system::metadata(it).is_ok_and(|it| it.is_file))
        {
            file_system::open(path, Access::Read)?.drop_cache();
        }
    }
    if let Some(manifest) = Manifest::load(folder).map_err(io::Error::other)? {
        return check_listed(folder, &manifest, pace).await;
    }
    MachineRecord::load(folder).map_err(io::Error::other)?;
    let first = ClusterFile::load(&folder.join(CLUSTER_FILE)).map_err(io::Error::other)?;
    let (epochs, clusters) = Epochs::load(folder, first).map_err(io::Error::other)?;
    epochs.verify(&clusters).map_err(io::Error::other)?;
    let epoch = &clusters[clusters.len() - 1].configuration;
    snapshots::check(&folder.join("snapshots"), epoch, Repair::Never, pace).await
}

async fn check_listed(folder: &Path, manifest: &Manifest, pace: &mut Pace<'_>) -> io::Result<()> {
    for (name, expected) in manifest.checksums() {
        let path = folder.join(name);
        // The node has adopted the backup's order, and the operator may delete a wrong machine
        // record.
        let is_removed = name == MACHINE_FILE && !file_system::exists(&path);
        if is_removed || Path::new(name).starts_with(ORDER_FOLDER) {
            continue;
        }
        let mut hasher = Xxh3::new();
        pace.read(&path, |bytes| hasher.update(bytes))
            .await
            .map_err(naming(&path))?;
        if hasher.digest128() != *expected {
            return Err(naming(&path)(io::Error::other("it has the wrong checksum")));
        }
    }
    Ok(())
}
