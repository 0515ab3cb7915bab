//! The one watch over the disk. Journals, ended epochs, snapshots, order and database share it.
//!
//! Space is low once less is free than they need next: [`FREE_SEGMENTS_MIN`] segments, and one more
//! snapshot. Then the alert fires, and the repair waits. Nothing is removed early.

use std::path::Path;
use std::time::Duration;

use tracing::{info, warn};

use super::upkeep::Upkeep;
use crate::disk::file_system;
use crate::disk::folder::DiskFolder;
use crate::execution::snapshot::folder_store::{FileKind, FolderStore};
use crate::journal::retired::FREE_SEGMENTS_MIN;
use crate::node::setup::journal_room;
use crate::node::setup::tunables::NodeOptions;

const EVERY: Duration = Duration::from_secs(1);

/// The length to which the segments of the journal grow.
pub(super) fn segment_bytes(options: &NodeOptions) -> u64 {
    journal_room::segment_bytes(options.journal_segment_bytes, options.journal_quota_bytes)
}

pub(super) async fn watch(upkeep: &Upkeep, segment_bytes_max: u64) {
    let mut was_low = false;
    loop {
        if let Some(files) = upkeep.order.files() {
            let active = files.index.segments().0.last().map_or(0, |it| it.length);
            let segment = (2 * active).min(segment_bytes_max).max(active);
            let reserve =
                FREE_SEGMENTS_MIN * segment + snapshot_bytes(&files.snapshots).unwrap_or(0);
            // Operators may have moved a folder to another disk.
            let folders = [&files.journal, &files.snapshots, &upkeep.shelf.folder];
            let free = |path: &Path| DiskFolder::open_to_read(path).ok()?.free_bytes().ok();
            let free = folders.into_iter().filter_map(|path| free(path)).min();
            let mut figures = upkeep.order.health.figures();
            (figures.free_bytes, figures.reserve_bytes) = free.map_or((0, 0), |it| (it, reserve));
            match (
                std::mem::replace(&mut was_low, figures.is_low_on_space()),
                was_low,
            ) {
                (false, true) => warn!(
                    "little room is left on the disk: {} bytes are free, and the journal and the next snapshot need {reserve}",
                    figures.free_bytes
                ),
                (true, false) => info!("the disk has room again"),
                _ => {}
            }
        }
        upkeep.sleep(EVERY).await;
    }
}

fn snapshot_bytes(folder: &Path) -> Option<u64> {
    let store = FolderStore::new(DiskFolder::open_to_read(folder).ok()?, 0);
    let chunks = folder.join(FileKind::Chunks.name(store.sealed().ok()?.pop()?));
    Some(file_system::metadata(&chunks).ok()?.bytes)
}
