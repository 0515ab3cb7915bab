//! Reads all of a node's files from the device once per period, and repairs corrupt ones.
//!
//! | corrupt | what the node does |
//! |---|---|
//! | the order | copies the intact decrees out of the part, and leaves the others to the repair |
//! | the links of a node that had diverged | the same, once f+1 learners contradict them |
//! | a snapshot | writes the piece in place, from the page cache or from another learner |
//! | the journal | begins another segment, and lets the cluster order until the old votes are obsolete |
//! | a birth, the keys, a `.toml` file | writes it again from its memory |
//! | the backup that the cluster began with, the blocks of ABCI | tells the operator |
//!
//! A repair writes only verified bytes. Each store has its own job, so a waiting job delays no
//! other. The scrub of the database is in `store/key_value/disk/`.

mod backup;
mod births;
mod blocks;
mod journal;
mod links;
mod order;
mod pace;
mod settings;
mod snapshots;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join4};
use tracing::warn;

pub(super) use self::order::{order, survey, suspects};
use super::shared::EpochFiles;
use super::upkeep::Upkeep;
use crate::disk::file_system;
use crate::node::observe::watchdog::Work;
use crate::node::setup::epochs::BIRTH_FILE;
use crate::platform;

const COUNT_EVERY: Duration = Duration::from_secs(1);

/// Runs all scrub jobs except the passes over the order.
pub(super) async fn state(upkeep: &Upkeep) {
    let of_epochs = join4(
        journal::run(upkeep),
        snapshots::run(upkeep),
        births::run(upkeep),
        links::run(upkeep),
    );
    let of_folder = join4(
        settings::run(upkeep),
        backup::run(upkeep),
        blocks::run(upkeep),
        count(upkeep),
    );
    join(of_epochs, of_folder).await;
}

/// Keeps the figures of the status current between two passes.
async fn count(upkeep: &Upkeep) {
    let health = &upkeep.order.health;
    let budget = &upkeep.scrub.budget;
    loop {
        if let Some(files) = upkeep.order.files() {
            health.retain_damaged(|path| still_matters(path, &files));
        }
        health.figures().scrubbed_bytes = budget.read_bytes.load(Ordering::Relaxed);
        health.figures().damage_found += budget.uncounted_repairs.swap(0, Ordering::Relaxed);
        let late = budget.lateness().map(|time| time.as_secs());
        let before = std::mem::replace(&mut health.figures().scrub_late_seconds, late);
        if let (None, Some(seconds)) = (before, late) {
            warn!(
                "the scrub is late: a pass takes {seconds} s longer than its period; raise scrub_bytes_per_s or scrub_period_s"
            );
        }
        if upkeep.scrub.failing_jobs.load(Ordering::Relaxed) == 0 {
            upkeep.order.watchdog.feed(Work::Scrub, platform::now());
        }
        upkeep.sleep(COUNT_EVERY).await;
    }
}

/// Whether the node still needs this corrupt or missing file. The files of an ended epoch are
/// deleted after the next epoch's first snapshot.
fn still_matters(path: &Path, present: &EpochFiles) -> bool {
    let folder = file_system::parent_of(path);
    if folder.file_name() == present.journal.file_name() {
        folder == present.journal
    } else if folder.file_name() == present.snapshots.file_name() {
        folder == present.snapshots && file_system::exists(&path.with_extension("chunks"))
    } else {
        path.ends_with(BIRTH_FILE) || file_system::exists(path)
    }
}
