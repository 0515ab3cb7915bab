//! Scrubs the journal. A running node has all its promises in memory, so it need not restore
//! corrupt records. It makes them obsolete, and the next start skips them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::pace::Pace;
use crate::disk::aside::is_rot;
use crate::disk::file_system::metadata;
use crate::disk::folder::{DiskFolder, Folder};
use crate::journal::checking::{SegmentCheck, is_manifest_sound, restore_header};
use crate::journal::format::Owner;
use crate::journal::segment::{MANIFEST, UsedSegment, file_name};
use crate::node::order::part::bodies_path;
use crate::node::order::shared::{EpochFiles, SegmentId};
use crate::node::order::upkeep::Upkeep;

const POLL_EVERY: Duration = Duration::from_millis(250);

/// Scrubs the journal of the present epoch.
pub(super) async fn run(upkeep: &Upkeep) {
    let mut pace = Pace::new(upkeep, "journal");
    let mut scrub = JournalScrub::default();
    let rechecks = &upkeep.order.health.journal_rechecks;
    loop {
        if let Some(files) = upkeep.order.files() {
            let before = rechecks.load(Ordering::Relaxed);
            scrub.check(&files, &mut pace).await;
            rechecks.fetch_sub(before, Ordering::Relaxed);
        }
        pace.rest(|| rechecks.load(Ordering::Relaxed) > 0).await;
    }
}

#[derive(Default)]
struct JournalScrub {
    /// The corrupt segments that startup no longer needs.
    obsolete: BTreeSet<SegmentId>,
}

impl JournalScrub {
    async fn check(&mut self, files: &EpochFiles, pace: &mut Pace<'_>) {
        let folder = match DiskFolder::open(&files.journal) {
            Ok(folder) => folder,
            Err(error) => return pace.on_unchecked(&files.journal, &error),
        };
        let upkeep = pace.upkeep;
        let (segments, durable) = files.index.segments();
        let health = &upkeep.order.health;
        let epoch = files.configuration.epoch();
        let owner = Owner {
            cluster: files.configuration.cluster(),
            epoch,
            node: upkeep.order.me,
        };
        let oldest = segments.first().map_or(0, |oldest| oldest.number);
        let id_of = |number| SegmentId {
            epoch: epoch.0,
            number,
        };
        self.obsolete.retain(|one| *one >= id_of(oldest));
        if let Some(active) = segments.last()
            && !is_manifest_sound(&*folder, owner)
            && is_kept(upkeep, files, active.number)
        {
            let path = files.journal.join(file_name(MANIFEST));
            health.on_damage(&path, "it does not match its checks");
            let is_damaged = &files.index.is_manifest_damaged;
            is_damaged.store(true, Ordering::Release);
            // The writer replaces the file when it begins a segment.
            let newest = || Some(files.index.segments().0.last()?.number);
            while is_damaged.load(Ordering::Acquire)
                && let Some(active) = newest().filter(|it| is_kept(upkeep, files, *it))
            {
                begin_segment(upkeep, files, active).await;
            }
            health.on_repaired(&path, "the node has written it again");
        }
        let ends = segments
            .iter()
            .skip(1)
            .map(|next| next.base)
            .chain([durable]);
        for (segment, last) in segments.iter().zip(ends) {
            let path = files.journal.join(file_name(segment.number));
            let is_needed = || is_kept(upkeep, files, segment.number);
            let repair_header = || {
                let is_repaired =
                    restore_header(&*folder, owner, segment, is_needed).unwrap_or(false);
                if is_repaired {
                    health.on_damage(&path, "its header does not match its check");
                    health.on_repaired(&path, "the node has written its header again");
                }
                is_repaired
            };
            if self.obsolete.contains(&id_of(segment.number)) {
                // A start still reads the header.
                repair_header();
                continue;
            }
            let mut checked = read(&folder, segment, last, pace).await;
            if checked.is_err() && repair_header() {
                checked = read(&folder, segment, last, pace).await;
            }
            if let Some(error) = checked
                .as_ref()
                .err()
                .filter(|it| !is_rot(it) && is_needed())
            {
                pace.on_unchecked(&path, error);
            }
            if let Some(error) = checked.err().filter(|it| is_rot(it) && is_needed()) {
                if error.kind() == std::io::ErrorKind::NotFound {
                    // Create an empty file. Startup treats that as corruption, but a missing file
                    // as an old copy of the journal.
                    let _ = folder
                        .create(&file_name(segment.number))
                        .and_then(|_| folder.sync());
                }
                health.on_damage(&path, error);
                suspect_linked_part(upkeep, &path);
                make_obsolete(upkeep, files, segment.number).await;
                health.on_repaired(&path, "no start needs its damaged records any more");
                self.obsolete.insert(id_of(segment.number));
            }
        }
    }
}

async fn read(
    folder: &Arc<dyn Folder>,
    segment: &UsedSegment,
    last: u64,
    pace: &mut Pace<'_>,
) -> std::io::Result<()> {
    let mut check = SegmentCheck::open(&**folder, segment, last)?;
    while let Some(bytes) = check.step()? {
        pace.on_read(bytes).await;
    }
    Ok(())
}

/// Marks the part that hard-links this corrupt segment for an immediate check. The regular pass
/// over the order may take days.
fn suspect_linked_part(upkeep: &Upkeep, segment: &Path) {
    let Some(segment) = metadata(segment).ok().filter(|it| it.links > 1) else {
        return;
    };
    let shelf = &upkeep.shelf;
    let is_same = |first: &u64| {
        metadata(&bodies_path(&shelf.folder, *first)).is_ok_and(|it| it.inode == segment.inode)
    };
    let newest_first = Vec::from_iter(shelf.lock().parts().keys().rev().copied());
    if let Some(first) = newest_first.into_iter().find(is_same) {
        shelf.lock().suspect(first);
        upkeep.order.peers.wake_upkeep();
    }
}

/// Whether a start would still read this segment.
fn is_kept(upkeep: &Upkeep, files: &EpochFiles, number: u64) -> bool {
    upkeep.order.configuration().epoch() == files.configuration.epoch()
        && files
            .index
            .segments()
            .0
            .iter()
            .any(|one| one.number == number)
}

/// Waits until the journal begins a new segment, which repeats all promises except the votes.
async fn begin_segment(upkeep: &Upkeep, files: &EpochFiles, after: u64) {
    let is_active = || {
        files
            .index
            .segments()
            .0
            .last()
            .is_some_and(|it| it.number == after)
    };
    while is_active() && is_kept(upkeep, files, after) {
        files.index.ask_for_segment(after);
        upkeep
            .order
            .is_segment_requested
            .store(true, Ordering::Release);
        upkeep.order.peers.wake_loop();
        upkeep.sleep(POLL_EVERY).await;
    }
}

async fn make_obsolete(upkeep: &Upkeep, files: &EpochFiles, number: u64) {
    begin_segment(upkeep, files, number).await;
    // No vote is more than a window above the newest certified checkpoint.
    let low = || upkeep.order.low.load(Ordering::Relaxed);
    let needed = low() + files.configuration.limits().window;
    upkeep.needs_noop_fill.store(true, Ordering::Relaxed);
    while low() < needed && is_kept(upkeep, files, number) {
        upkeep.sleep(POLL_EVERY).await;
    }
    upkeep.needs_noop_fill.store(false, Ordering::Relaxed);
    // Give the certificate time to reach the disk.
    upkeep.sleep(POLL_EVERY).await;
}
