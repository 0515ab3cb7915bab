//! Tracks the corrupt files of a node, for the log and the status counters.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use tracing::{info, warn};

use super::space_signals::SpaceSignals;
use crate::disk::lock;
use crate::node::observe::storage::StorageStatus;

#[derive(Default)]
pub(super) struct Health {
    pub space: SpaceSignals,
    figures: Mutex<StorageStatus>,
    damaged: Mutex<BTreeSet<PathBuf>>,
    /// Counts corruption found in files that the order may share with the journal. The status
    /// reports damage until the scrub has read the whole journal again.
    pub journal_rechecks: AtomicU64,
}

impl Health {
    /// The counters that the upkeep jobs maintain.
    pub fn figures(&self) -> MutexGuard<'_, StorageStatus> {
        lock(&self.figures)
    }

    pub fn on_damage(&self, path: &Path, what: impl Display) {
        self.advise(path, what, "the node repairs that");
    }

    /// Records a corrupt file, and logs it once with the `step` that repairs it.
    pub fn advise(&self, path: &Path, what: impl Display, step: &str) {
        if lock(&self.damaged).insert(path.to_owned()) {
            self.figures().damage_found += 1;
            warn!("{}: damaged: {what}; {step}", path.display());
        }
    }

    /// Records that a corrupt file was repaired, or is no longer needed.
    pub fn on_repaired(&self, path: &Path, how: &str) {
        if lock(&self.damaged).remove(path) {
            info!("{}: {how}", path.display());
        }
    }

    /// Whether this file, or any file in this directory, awaits repair.
    pub fn has_damage_in(&self, path: &Path) -> bool {
        lock(&self.damaged).iter().any(|it| it.starts_with(path))
    }

    pub fn retain_damaged(&self, still_matters: impl Fn(&Path) -> bool) {
        lock(&self.damaged).retain(|path| still_matters(path));
    }

    pub fn damaged_files(&self) -> u64 {
        let doubts = self.journal_rechecks.load(Ordering::Relaxed);
        (lock(&self.damaged).len() as u64).max(doubts.min(1))
    }
}
