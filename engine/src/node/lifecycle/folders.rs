//! Names and opens the folders in a node's folder.

use std::path::Path;
use std::sync::Arc;

use crate::disk::faults::{DiskFaultHandle, FaultyFolder};
use crate::disk::folder::{DiskFolder, Folder};
use crate::journal::JournalError;

/// The folder of the snapshots in a node's folder.
pub const SNAPSHOTS_FOLDER: &str = "snapshots";
/// The folder of a state machine that keeps its state on disk, in a node's folder.
pub const STATE_FOLDER: &str = "state";

pub(super) fn open_folder(
    path: &Path,
    faults: Option<&DiskFaultHandle>,
) -> Result<Arc<dyn Folder>, JournalError> {
    let files = DiskFolder::create(path).map_err(|source| JournalError::Io {
        path: path.to_owned(),
        doing: "open",
        source,
    })?;
    Ok(match faults {
        Some(handle) => FaultyFolder::new(files, handle.clone()),
        None => files,
    })
}
