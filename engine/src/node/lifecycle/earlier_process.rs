//! Completes what an earlier process of this node left unfinished on the disk, before a start reads it.

use std::path::{Path, PathBuf};

use tracing::warn;

use super::durable::{JOURNAL_FOLDER, SNAPSHOTS_FOLDER, STATE_FOLDER};
use crate::disk::file_system;
use crate::disk::folder::DiskFolder;
use crate::node::order::ORDER_FOLDER;

/// Waits until no write of an earlier process to the journal of this epoch's folder is in flight.
pub(crate) fn await_writes(folder: &Path) {
    if let Ok(journal) = DiskFolder::open_to_read(&folder.join(JOURNAL_FOLDER)) {
        crate::journal::segment::await_earlier_writes(&*journal);
    }
}

/// An earlier process may have ended between a rename and the sync of its folder. This one relies on the new name, such as that of
/// a spare segment, so a later power cut must not take it away.
pub(crate) fn sync_names(node: &Path, epoch: &Path) {
    let of_epoch = [JOURNAL_FOLDER, SNAPSHOTS_FOLDER].map(|name| epoch.join(name));
    let of_node = [ORDER_FOLDER, STATE_FOLDER].map(|name| node.join(name));
    let folders = of_epoch.iter().chain(&of_node).map(PathBuf::as_path);
    for folder in folders.chain([epoch, node]) {
        if file_system::exists(folder)
            && let Err(error) = file_system::sync_folder(folder)
        {
            warn!("{}: cannot sync the directory: {error}", folder.display());
        }
    }
}
