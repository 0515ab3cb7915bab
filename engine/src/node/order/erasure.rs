//! Removes the bytes of expired decrees from the journal (`engine/docs/retention.md`, "Erasure").
//!
//! A journal deletes only whole segments, and recycles their files. So the node begins a segment in a new
//! file, and waits until two snapshots have made all older ones useless. On a quiet cluster, it asks for the
//! empty decrees that bring those snapshots. The [compaction](super::retention) erases in the order's
//! files, at the same pace.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::info;

use super::shared::EpochFiles;
use super::upkeep::Upkeep;
use crate::disk::folder::DiskFolder;
use crate::disk::lock;
use crate::journal::segment;
use crate::platform;

const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Upkeep {
    /// The last decree whose operations have expired under the cluster's retention, and which this node's
    /// options do not keep. 0 if there is none.
    pub fn erasable(&self) -> u64 {
        let is_agreed =
            self.order.recent.retention().setting().is_some() || self.expired_elsewhere() > 0;
        if is_agreed {
            self.shelf.expiry().expired
        } else {
            0
        }
    }
}

pub(super) async fn run(upkeep: &Upkeep) {
    // No file of the journal has bytes of a decree up to this one.
    let mut clean_up_to = 0;
    let mut erased_at = None;
    loop {
        upkeep.sleep(LOOK_EVERY).await;
        let Some(files) = upkeep.order.files() else {
            continue;
        };
        // Each epoch has its own journal, and the node removes that of an ended one.
        clean_up_to = clean_up_to.max(files.configuration.base().0);
        if upkeep.erasable() > clean_up_to && upkeep.erasure.is_due(erased_at) {
            let erased = replace_segments(upkeep, &files, clean_up_to).await;
            files.index.end_erasure();
            if let Some(decree) = erased {
                info!("the journal holds no more bytes of decrees up to {decree}");
                clean_up_to = decree;
                erased_at = Some(platform::now());
            }
        }
    }
}

/// Returns a decree up to which the remaining files have no record. None if the epoch or the retention
/// has changed meanwhile, so that the erasure must begin again.
async fn replace_segments(upkeep: &Upkeep, files: &EpochFiles, clean_up_to: u64) -> Option<u64> {
    let order = &upkeep.order;
    let pace = &upkeep.erasure;
    let changes = pace.changes();
    let mut decree = order.low.load(Ordering::Relaxed);
    if files.configuration.learners().contains(order.me) {
        decree = decree.min(order.saved().0);
    }
    let first_new = files.index.begin_erasure();
    let mut snapshot = 0;
    // The time of the last snapshot or wish. A busy cluster needs no empty decrees.
    let mut asked_at = platform::now();
    while has_segment_before(files, first_new) {
        if pace.changes() != changes || order.configuration().epoch() != files.configuration.epoch()
        {
            return None;
        }
        let certified = lock(&order.snapshots).certified;
        if std::mem::replace(&mut snapshot, certified) != certified {
            asked_at = platform::now();
        }
        let (segments, _) = files.index.segments();
        if let Some(active) = segments.last().filter(|it| it.number < first_new) {
            files.index.ask_for_segment(active.number);
        } else if pace.is_due(Some(asked_at)) {
            pace.ask_for_fill();
            asked_at = platform::now();
        }
        files.index.ask_for_purge();
        order.is_segment_requested.store(true, Ordering::Release);
        order.peers.wake_loop();
        pace.on_work(clean_up_to);
        upkeep.sleep(LOOK_EVERY).await;
    }
    Some(decree)
}

/// True also if that is unknown.
fn has_segment_before(files: &EpochFiles, number: u64) -> bool {
    let folder = DiskFolder::open_to_read(&files.journal).ok();
    let numbers = folder.and_then(|folder| segment::numbers(&*folder).ok());
    numbers.is_none_or(|numbers| numbers.first() < Some(&number))
}
