//! How sound the files of a node are. Its status has these figures among the counters.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};

use tracing::{info, warn};

use super::shared::KeptOrder;
use crate::disk::lock;
use crate::node::observe::storage::StorageStatus;

#[derive(Default)]
pub(super) struct Health {
    figures: Mutex<StorageStatus>,
    damaged: Mutex<BTreeSet<PathBuf>>,
}

impl Health {
    /// Those that the jobs of the upkeep count.
    pub fn figures(&self) -> MutexGuard<'_, StorageStatus> {
        lock(&self.figures)
    }

    pub fn on_damage(&self, path: &Path, what: impl Display) {
        if lock(&self.damaged).insert(path.to_owned()) {
            self.figures().damage_found += 1;
            warn!("{}: damaged: {what}; the node repairs that", path.display());
        }
    }

    /// The damage of this file matters no more.
    pub fn on_mended(&self, path: &Path, how: &str) {
        if lock(&self.damaged).remove(path) {
            info!("{}: {how}", path.display());
        }
    }

    pub fn retain_damaged(&self, still_matters: impl Fn(&Path) -> bool) {
        lock(&self.damaged).retain(|path| still_matters(path));
    }
}

impl KeptOrder {
    /// None without a disk.
    pub fn storage(&self) -> Option<StorageStatus> {
        let gaps = self.holdings().gaps;
        let count = |ranges: &mut dyn Iterator<Item = &std::ops::Range<u64>>| -> u64 {
            ranges.map(|range| range.end - range.start).sum()
        };
        let contents = self.shelf.as_ref()?.lock();
        let (lost, is_inherited) = (count(&mut contents.lost.iter()), contents.is_inherited);
        drop(contents);
        let now = self.configuration();
        let heard = now.learners().minus(self.unheard());
        // During an upgrade, no repair can end before the other learners have been upgraded, too.
        let may_repair =
            heard == now.learners() || heard.len() > now.quorums().reply && !is_inherited;
        let repairs = may_repair && now.learners().contains(self.me);
        let damaged_files = lock(&self.health.damaged).len() as u64;
        Some(StorageStatus {
            lacking: count(&mut gaps.iter()).saturating_sub(lost) * u64::from(repairs),
            lost,
            damaged_files,
            is_unsaved: self.is_failing.load(Ordering::Acquire),
            ..*self.health.figures()
        })
    }
}
