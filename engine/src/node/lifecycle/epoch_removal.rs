//! Removes the files of old epochs while the node runs.
//!
//! They may go once a later snapshot is known to be sound, and that check reads the whole state. So a
//! thread does it, and the loop goes on. If the node is killed first, its next start removes them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::{fs, io};

use tracing::warn;

use super::durable::{self, JOURNAL_FOLDER, SNAPSHOTS_FOLDER};
use crate::configuration::Configuration;
use crate::disk::gradual_removal::remove_now;

/// The thread gives way to the node's loops.
const NICENESS: i32 = 10;

/// The removals that were begun. They run one after the other, and a drop waits for the last one.
#[derive(Debug, Default)]
pub(crate) struct EpochRemoval {
    thread: Option<JoinHandle<()>>,
    /// Set when the node ends. Until then, the files shrink slowly.
    hurries: Arc<AtomicBool>,
}

impl EpochRemoval {
    /// Removes the journals and snapshots in `older`, if the folder of the `ended` epoch has a snapshot.
    pub fn begin(&mut self, older: Vec<PathBuf>, ended: PathBuf, of: Arc<Configuration>) {
        let (before, hurries) = (self.thread.take(), Arc::clone(&self.hurries));
        let remove = move || {
            // If a thread panicked, the panic was logged.
            let _ = before.map(JoinHandle::join);
            let _ = rustix::process::nice(NICENESS);
            if !older.iter().any(|old| old.join(JOURNAL_FOLDER).exists()) {
                return;
            }
            match durable::has_snapshot(&ended, &of) {
                Ok(true) => remove_files(older, || hurries.load(Ordering::Relaxed)),
                Ok(false) => {}
                Err(error) => warn!("the files of older epochs stay: {error}"),
            }
        };
        match thread::Builder::new()
            .name("removal".to_owned())
            .spawn(remove)
        {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => warn!("the files of older epochs stay: cannot start a thread: {error}"),
        }
    }
}

impl Drop for EpochRemoval {
    fn drop(&mut self) {
        self.hurries.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Removes the journals and snapshots in these folders of epochs.
pub(crate) fn remove_epochs(folders: Vec<PathBuf>) {
    remove_files(folders, || true);
}

fn remove_files(folders: Vec<PathBuf>, hurries: impl Fn() -> bool) {
    for old in folders {
        // The journal goes last: a later removal looks for it.
        for folder in [SNAPSHOTS_FOLDER, JOURNAL_FOLDER].map(|part| old.join(part)) {
            for file in fs::read_dir(&folder).into_iter().flatten().flatten() {
                // What stays is removed with its folder, or named in the warning.
                let _ = remove_now(&file.path(), &hurries);
            }
            if let Err(error) = fs::remove_dir_all(&folder)
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!("{}: cannot remove it: {error}", folder.display());
            }
        }
    }
}
