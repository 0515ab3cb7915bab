//! Removes the files of old epochs while the node runs.
//!
//! They may go once a later snapshot is known to be sound, and that check reads the whole state. So a
//! thread does it, and the loop goes on. If the node is killed first, its next start removes them.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::{fs, io};

use tracing::warn;

use super::durable::{self, JOURNAL_FOLDER, SNAPSHOTS_FOLDER};
use crate::configuration::Configuration;

/// The removals that were begun. They run one after the other, and a drop waits for the last one.
#[derive(Debug, Default)]
pub(crate) struct EpochRemoval(Option<JoinHandle<()>>);

impl EpochRemoval {
    /// Removes the journals and snapshots in `older`, if the folder of the `ended` epoch has a snapshot.
    pub fn begin(&mut self, older: Vec<PathBuf>, ended: PathBuf, of: Arc<Configuration>) {
        let before = std::mem::take(self);
        let remove = move || {
            drop(before);
            if !older.iter().any(|old| old.join(JOURNAL_FOLDER).exists()) {
                return;
            }
            match durable::has_snapshot(&ended, &of) {
                Ok(true) => remove_epochs(older),
                Ok(false) => {}
                Err(error) => warn!("the files of older epochs stay: {error}"),
            }
        };
        match thread::Builder::new()
            .name("removal".to_owned())
            .spawn(remove)
        {
            Ok(thread) => self.0 = Some(thread),
            Err(error) => warn!("the files of older epochs stay: cannot start a thread: {error}"),
        }
    }
}

impl Drop for EpochRemoval {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // If the thread panicked, the panic was logged.
            let _ = thread.join();
        }
    }
}

/// Removes the journals and snapshots in these folders of epochs.
pub(super) fn remove_epochs(folders: Vec<PathBuf>) {
    for old in folders {
        for folder in [JOURNAL_FOLDER, SNAPSHOTS_FOLDER].map(|part| old.join(part)) {
            if let Err(error) = fs::remove_dir_all(&folder)
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!("{}: cannot remove it: {error}", folder.display());
            }
        }
    }
}
