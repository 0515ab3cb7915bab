//! Frees the space in parts that no kept decree needs.
//!
//! | unused | why | what the node does |
//! |---|---|---|
//! | the end of a segment | an epoch or a run ended early | truncates the file, once the journal has dropped it |
//! | most of the first part | admins shortened the retention, or appends have paused | copies the rest into a new part |
//! | any expired bytes | their [erasure](crate::node::order::erasure) is due | copies the parts that may hold some |
//!
//! All learners do this at about the same time, so no step may leave a decree without a durable
//! file.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::limits::PartLimits;
use super::segment_copy::keep_only_bodies;
use crate::disk::file_system::{self, Access};
use crate::execution::notes::Note;
use crate::node::order::part::{Part, Place, bodies_path, is_segment, stored_bytes};
use crate::node::order::shelf_reader::ShelfReader;
use crate::node::order::upkeep::Upkeep;
use crate::node::setup::epochs::epoch_folder;
use crate::platform;

/// The most parts whose notes one turn reads.
const READ_MAX: usize = 8;
/// Freeing fewer bytes is not worth a write.
const UNUSED_BYTES_MIN: u64 = 16 << 10;
/// A first part with this many unused bytes for each used one is cheap to copy.
const UNUSED_FACTOR: u64 = 16;
/// A linked segment has at most an eighth of its length before its part's first body. Earlier decrees
/// of this size surely lie in other segments.
const PREFIX_BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Compaction {
    /// The parts whose unused tail was already checked or removed.
    trimmed: BTreeSet<u64>,
    /// The floor at which the first part needs no copy.
    settled_floor: u64,
    /// No part has bytes of a decree below this one.
    erased_floor: u64,
    erased_at: Option<Instant>,
    /// The floor at the start of the present erasure. Under load, the newest one never rests.
    erasing: Option<u64>,
}

impl Compaction {
    /// After an error, a later turn tries again. The scrub reports corrupt files.
    pub fn turn(&mut self, upkeep: &Upkeep, limits: PartLimits) {
        let contents = upkeep.shelf.lock();
        let floor = contents.floor();
        self.trimmed
            .retain(|first| contents.parts().contains_key(first));
        let is_due = |first: &u64| !contents.is_open(*first) && !self.trimmed.contains(first);
        let due = Vec::from_iter(contents.parts().keys().rev().copied().filter(is_due));
        let cut = contents
            .part_of(floor)
            .filter(|first| *first < floor && !contents.is_open(*first));
        drop(contents);
        let unshared = due
            .into_iter()
            .filter_map(|first| Some((first, own_bytes(upkeep, first)?)));
        for (first, file_bytes) in unshared.take(READ_MAX) {
            if trim(upkeep, first, file_bytes).is_ok() {
                self.trimmed.insert(first);
            }
        }
        if let Some(first) = cut.filter(|_| floor != self.settled_floor)
            && let Some(file_bytes) = own_bytes(upkeep, first)
            && copy_if_cheap(upkeep, first, file_bytes, limits).is_ok()
        {
            self.settled_floor = floor;
        }
        if floor > self.erased_floor.max(1)
            && upkeep.erasable() > 0
            && upkeep.erasure.is_due(self.erased_at)
        {
            self.erasing.get_or_insert(floor);
        }
        self.erasing = self.erasing.min(Some(floor));
        if let Some(floor) = self.erasing.take_if(|floor| erase_below(upkeep, *floor)) {
            self.erased_floor = floor;
            self.erased_at = Some(platform::now());
        }
    }
}

/// Rewrites one part that may hold bytes of decrees below the floor. Returns true if none is left.
fn erase_below(upkeep: &Upkeep, floor: u64) -> bool {
    let shelf = &upkeep.shelf;
    // Votes for a decree can follow those for a window of later ones.
    let votes_end = floor + upkeep.order.configuration().limits().window;
    let mut passed_bytes = 0;
    let mut next = 0;
    loop {
        let first = shelf.lock().parts().range(next..).next().map(|it| *it.0);
        let is_near = |first: &u64| *first < votes_end || passed_bytes <= PREFIX_BYTES_MAX;
        let Some(first) = first.filter(is_near) else {
            return true;
        };
        next = first + 1;
        if first >= floor && !is_segment(&bodies_path(&shelf.folder, first)) {
            passed_bytes += own_bytes(upkeep, first).unwrap_or(0);
            continue;
        }
        shelf.lock().request_close(first);
        if !shelf.lock().is_open(first) && own_bytes(upkeep, first).is_some() {
            // After an error, a later turn tries again.
            let _ = match first < floor {
                true => copy_kept(upkeep, first),
                false => check_room(upkeep, first).and_then(|()| keep_only_bodies(shelf, first)),
            };
        }
        return false;
    }
}

/// The length of a part's bodies file. None while the journal shares that file.
fn own_bytes(upkeep: &Upkeep, first: u64) -> Option<u64> {
    let path = bodies_path(&upkeep.shelf.folder, first);
    let about = file_system::metadata(&path).ok()?;
    // Nodes that were restored on one machine share the other kind of file.
    (about.links == 1 || !is_segment(&path)).then_some(about.bytes)
}

fn trim(upkeep: &Upkeep, first: u64, file_bytes: u64) -> io::Result<()> {
    let folder = &upkeep.shelf.folder;
    // The end of a recycled segment has bytes of much older decrees, so any unused end goes.
    if !is_segment(&bodies_path(folder, first)) {
        return Ok(());
    }
    let part = Part::open(folder, first)?;
    let contents = upkeep.shelf.lock();
    let is_complete = contents.next_held(part.end()) >= contents.extent(first).end;
    drop(contents);
    let used =
        (first..part.end()).try_fold(0, |used: u64, decree| match part.decree(decree)?.body {
            Place::Entry { offset, bytes, .. } => Some(used.max(offset.checked_add(bytes)? as u64)),
            Place::Here(_) => Some(used),
        });
    if let Some(used) = used.filter(|used| is_complete && *used < file_bytes) {
        let note = part.decree(first).and_then(|one| Note::parse(one.note));
        sync_removal(upkeep, note.ok_or(io::ErrorKind::InvalidData)?.epoch)?;
        let bodies = file_system::open(&bodies_path(folder, first), Access::Write)?;
        bodies.set_len(used)?;
        bodies.sync()?;
    }
    Ok(())
}

/// Makes the journal's removal of a segment durable. Otherwise a power cut could put the truncated
/// file back into the journal. The epoch's whole journal may already be deleted.
fn sync_removal(upkeep: &Upkeep, epoch: u32) -> io::Result<()> {
    let present = upkeep.order.files().ok_or(io::ErrorKind::NotFound)?;
    let folder = epoch_folder(file_system::parent_of(&upkeep.shelf.folder), epoch as usize);
    let journal = folder.join(present.journal.file_name().unwrap_or_default());
    [journal, folder]
        .iter()
        .try_for_each(|path| match file_system::sync_folder(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced,
        })
}

/// Copies the part that the floor cuts, if most of it is unused.
fn copy_if_cheap(
    upkeep: &Upkeep,
    first: u64,
    file_bytes: u64,
    limits: PartLimits,
) -> io::Result<()> {
    let used = kept_bytes(upkeep, first)?;
    let unused_max = (2 * limits.bytes).min(UNUSED_FACTOR * used);
    if file_bytes <= used + unused_max.max(UNUSED_BYTES_MIN) {
        return Ok(());
    }
    copy_kept(upkeep, first)
}

fn kept_bytes(upkeep: &Upkeep, first: u64) -> io::Result<u64> {
    let part = Part::open(&upkeep.shelf.folder, first)?;
    let extent = upkeep.shelf.lock().extent(first);
    let stored = extent.map_while(|decree| part.decree(decree));
    Ok(stored.map(|one| stored_bytes(one.note, one.length)).sum())
}

/// A copy frees space in the end, but it must leave most of a nearly full disk to the journal.
fn check_room(upkeep: &Upkeep, first: u64) -> io::Result<()> {
    let needed = 4 * kept_bytes(upkeep, first)?;
    match upkeep.order.health.figures().free_bytes < needed {
        true => Err(io::ErrorKind::StorageFull.into()),
        false => Ok(()),
    }
}

/// Copies the decrees from the floor on into new parts, and removes the old one.
fn copy_kept(upkeep: &Upkeep, first: u64) -> io::Result<()> {
    let shelf = &upkeep.shelf;
    check_room(upkeep, first)?;
    loop {
        let contents = shelf.lock();
        // A new part hides the rest of the old one, so the last run comes first.
        let run = contents.gaps().gaps(&contents.extent(first)).last();
        let has_gap = !contents.extent(first).is_empty();
        drop(contents);
        let Some(run) = run else {
            // Otherwise the retention deletes it, and says so.
            if has_gap {
                shelf.remove(first);
            }
            return Ok(());
        };
        let copy = ShelfReader::new(Arc::clone(shelf)).copy(run.clone(), shelf, u64::MAX)?;
        if copy.decrees != run || run.start == first {
            return Err(io::ErrorKind::InvalidData.into());
        }
        shelf.take(copy)?;
    }
}
