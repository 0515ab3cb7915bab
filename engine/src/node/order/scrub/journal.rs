//! The scrub of the journal. A running node has all its promises in memory, so it need not restore the
//! damaged records. It makes them obsolete, and the next start passes over them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Pace;
use crate::disk::aside::is_rot;
use crate::disk::file_system::metadata;
use crate::disk::folder::{DiskFolder, Folder};
use crate::journal::checking::{SegmentCheck, is_manifest_sound, mend_header};
use crate::journal::format::Owner;
use crate::journal::segment::{MANIFEST, UsedSegment, file_name};
use crate::node::order::part::bodies_path;
use crate::node::order::shared::EpochFiles;
use crate::node::order::upkeep::Upkeep;

const LOOK_EVERY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct JournalScrub {
    /// The epochs and numbers of damaged segments that no start needs any more.
    obsolete: BTreeSet<(u32, u64)>,
}

impl JournalScrub {
    pub async fn check(&mut self, files: &EpochFiles, pace: &mut Pace<'_>) {
        let Ok(folder) = DiskFolder::open(&files.journal) else {
            return;
        };
        let (upkeep, (segments, durable)) = (pace.upkeep, files.index.segments());
        let (health, epoch) = (&upkeep.order.health, files.configuration.epoch());
        let owner = Owner {
            cluster: files.configuration.cluster(),
            epoch,
            node: upkeep.order.me,
        };
        let oldest = segments.first().map_or(0, |oldest| oldest.number);
        self.obsolete.retain(|one| *one >= (epoch.0, oldest));
        if let Some(active) = segments.last()
            && !is_manifest_sound(&*folder, owner)
        {
            // Each new segment writes one of its two entries.
            let path = files.journal.join(file_name(MANIFEST));
            health.on_damage(&path, "an entry does not match its check");
            begin_segment(upkeep, files, active.number).await;
            health.on_mended(&path, "the node has written it again");
        }
        let ends = segments
            .iter()
            .skip(1)
            .map(|next| next.base)
            .chain([durable]);
        for (segment, last) in segments.iter().zip(ends) {
            if self.obsolete.contains(&(epoch.0, segment.number)) {
                continue;
            }
            let checked = read(&folder, owner, (segment, last), pace).await;
            if let Some(error) = checked
                .err()
                .filter(|it| is_rot(it) && is_kept(upkeep, files, segment.number))
            {
                let path = files.journal.join(file_name(segment.number));
                if error.kind() == std::io::ErrorKind::NotFound {
                    // A start takes a missing file for an old copy, and an empty one for damage.
                    let _ = folder
                        .create(&file_name(segment.number))
                        .and_then(|_| folder.sync());
                }
                health.on_damage(&path, error);
                suspect_second_name(upkeep, &path);
                make_obsolete(upkeep, files, segment.number).await;
                health.on_mended(&path, "no start needs its damaged records any more");
                self.obsolete.insert((epoch.0, segment.number));
            }
        }
    }
}

async fn read(
    folder: &Arc<dyn Folder>,
    owner: Owner,
    (segment, last): (&UsedSegment, u64),
    pace: &mut Pace<'_>,
) -> std::io::Result<()> {
    mend_header(&**folder, owner, segment.number);
    let mut check = SegmentCheck::open(&**folder, segment, last)?;
    while let Some(bytes) = check.step()? {
        pace.on_read(bytes).await;
    }
    Ok(())
}

/// A part of the order may have its bodies in this segment, and a pass over the order may take days.
fn suspect_second_name(upkeep: &Upkeep, segment: &Path) {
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

/// Waits until a later segment repeats all promises besides the votes.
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
            .is_segment_wanted
            .store(true, Ordering::Release);
        upkeep.order.peers.wake_loop();
        upkeep.sleep(LOOK_EVERY).await;
    }
}

async fn make_obsolete(upkeep: &Upkeep, files: &EpochFiles, number: u64) {
    begin_segment(upkeep, files, number).await;
    // No vote is more than a window above the newest certified checkpoint.
    let low = || upkeep.order.low.load(Ordering::Relaxed);
    let needed = low() + files.configuration.limits().window;
    upkeep.wants_window.store(true, Ordering::Relaxed);
    while low() < needed && is_kept(upkeep, files, number) {
        upkeep.sleep(LOOK_EVERY).await;
    }
    upkeep.wants_window.store(false, Ordering::Relaxed);
    // The certificate is on its way to the disk.
    upkeep.sleep(LOOK_EVERY).await;
}
