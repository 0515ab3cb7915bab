//! Removes the files of old epochs while the node runs.
//!
//! They go once a snapshot of the present epoch is known to be sound, and that check reads the whole state. So a
//! thread does it, and the loop goes on. If the node is killed first, its next start removes them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Instant;

use tracing::warn;

use super::durable::{JOURNAL_FOLDER, SNAPSHOTS_FOLDER};
use crate::configuration::Configuration;
use crate::disk::file_system;
use crate::disk::folder::DiskFolder;
use crate::disk::gradual_removal::remove_now;
use crate::execution::snapshot::SealedSnapshot;
use crate::platform::{Background, Next, Worker};

/// The thread gives way to the node's loops.
const NICENESS: i32 = 10;

/// The removals that were begun. They run one after the other, and a drop waits for the last one.
#[derive(Debug, Default)]
pub(crate) struct EpochRemoval {
    /// None before the first removal.
    queue: Option<(Sender<Removal>, Worker)>,
    /// Set when the node ends. Until then, the files shrink slowly.
    hurries: Arc<AtomicBool>,
}

struct Removal {
    older: Vec<PathBuf>,
    present: Option<(PathBuf, Arc<Configuration>)>,
}

impl EpochRemoval {
    /// Removes the journals and snapshots in `older`, if the folder of the `present` epoch has a sound snapshot.
    /// A node that is no learner needs none.
    pub fn begin(&mut self, older: Vec<PathBuf>, present: Option<(PathBuf, Arc<Configuration>)>) {
        if self.queue.is_none() {
            let started = self.start();
            self.queue = started
                .inspect_err(|error| {
                    warn!("the files of older epochs stay: cannot start a thread: {error}");
                })
                .ok();
        }
        if let Some((queue, worker)) = &self.queue {
            // If the thread panicked, the panic was logged.
            let _ = queue.send(Removal { older, present });
            worker.wake();
        }
    }

    fn start(&self) -> io::Result<(Sender<Removal>, Worker)> {
        let ((queue, waiting), hurries) = (channel::<Removal>(), Arc::clone(&self.hurries));
        let work = move |_: Instant, is_stopping: bool| match waiting.try_recv() {
            Ok(removal) => {
                removal.perform(|| hurries.load(Ordering::Relaxed));
                Next::Now
            }
            Err(_) if is_stopping => Next::Never,
            Err(_) => Next::WhenWoken,
        };
        Ok((
            queue,
            Background::new("removal").nice(NICENESS).start(work)?,
        ))
    }
}

impl Drop for EpochRemoval {
    fn drop(&mut self) {
        self.hurries.store(true, Ordering::Relaxed);
    }
}

impl Removal {
    fn perform(self, hurries: impl Fn() -> bool) {
        if !self
            .older
            .iter()
            .any(|old| file_system::exists(&old.join(JOURNAL_FOLDER)))
        {
            return;
        }
        let Some((present, of)) = self.present else {
            return remove_files(self.older, hurries);
        };
        let snapshots = DiskFolder::open_to_read(&present.join(SNAPSHOTS_FOLDER));
        match snapshots.and_then(|files| SealedSnapshot::newest(files, &of)?.verify()) {
            Ok(_) => remove_files(self.older, hurries),
            Err(error) => warn!("the files of older epochs stay: {error}"),
        }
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
            for name in file_system::list(&folder).into_iter().flatten() {
                // What stays is removed with its folder, or named in the warning.
                let _ = remove_now(&folder.join(name), &hurries);
            }
            if let Err(error) = file_system::remove_folder_all(&folder)
                && error.kind() != io::ErrorKind::NotFound
            {
                warn!("{}: cannot remove it: {error}", folder.display());
            }
        }
    }
}
