//! Reads all that a node keeps, slowly and again and again, and mends what is damaged.
//!
//! | damaged | what the node does |
//! |---|---|
//! | the order | copies the sound decrees out of the part, and leaves the others to the repair |
//! | a snapshot | fetches the piece from other learners, and writes it in place |
//! | the journal | begins another segment, and lets the cluster order until the old votes are obsolete |
//! | the birth of an epoch | writes it again from its memory |
//!
//! The database has a scrub of its own (`store/key_value/disk/`).

mod journal;
mod order;
mod snapshots;

use std::sync::atomic::Ordering;
use std::time::Duration;

pub(super) use self::order::{order, survey, suspects};
use super::upkeep::Upkeep;
use crate::disk::aside::is_rot;
use crate::disk::{file_system, lock};
use crate::node::setup::epochs::BIRTH_FILE;

/// For the order, and again for the journal and the snapshots together.
const BYTES_PER_SECOND: u64 = 2 << 20;
/// It reads this much at once. Bytes.
const STEP_BYTES: u64 = 256 << 10;
/// The pause between two passes.
const REST: Duration = Duration::from_secs(5);

struct Pace<'a> {
    upkeep: &'a Upkeep,
    /// What was read since the last pause. Bytes.
    read: u64,
    is_hurried: bool,
}

impl Pace<'_> {
    fn new(upkeep: &Upkeep, is_hurried: bool) -> Pace<'_> {
        Pace {
            upkeep,
            read: 0,
            is_hurried,
        }
    }

    async fn on_read(&mut self, bytes: usize) {
        self.read += bytes as u64;
        if self.read >= STEP_BYTES {
            self.pause(Duration::ZERO).await;
        }
    }

    async fn pause(&mut self, rest: Duration) {
        let bytes = std::mem::take(&mut self.read);
        self.upkeep.order.health.figures().scrubbed_bytes += bytes;
        let earned = Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND);
        let earned = if self.is_hurried {
            Duration::ZERO
        } else {
            earned
        };
        self.upkeep.sleep(earned + rest).await;
    }
}

/// Scrubs the journal and the snapshots of the present epoch.
pub(super) async fn state(upkeep: &Upkeep) {
    let (mut pace, mut journal) = (Pace::new(upkeep, false), journal::JournalScrub::default());
    loop {
        if let Some(files) = upkeep.order.files() {
            // The files of an ended epoch go with the first snapshot of the next one.
            let folders = [&files.journal, &files.snapshots, &upkeep.shelf.folder];
            upkeep.order.health.retain_damaged(|path| {
                let is_present = folders.iter().any(|it| path.parent() == Some(it));
                is_present && file_system::exists(path)
            });
            let doubts = &upkeep.order.health.journal_doubts;
            let before = doubts.load(Ordering::Relaxed);
            journal.check(&files, &mut pace).await;
            doubts.fetch_sub(before, Ordering::Relaxed);
            snapshots::check(&files, &mut pace).await;
        }
        check_births(&mut pace).await;
        pace.pause(REST).await;
    }
}

async fn check_births(pace: &mut Pace<'_>) {
    let order = &pace.upkeep.order;
    let births = lock(&order.births).clone();
    for (path, bytes) in births {
        pace.on_read(bytes.len()).await;
        if file_system::read(&path).map_or_else(|error| is_rot(&error), |found| found != bytes) {
            order
                .health
                .on_damage(&path, "it is not the birth that the node has read");
            let folder = path.parent().expect("it is in a folder");
            if file_system::replace_shared(folder, BIRTH_FILE, &bytes).is_ok() {
                order
                    .health
                    .on_mended(&path, "the node has written it again");
            }
        }
    }
}
