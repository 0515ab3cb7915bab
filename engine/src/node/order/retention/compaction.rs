//! Frees the space in parts that no kept decree needs.
//!
//! | unused | why | what the node does |
//! |---|---|---|
//! | the end of a segment | an epoch or a run ended early | truncates the file, once the journal has dropped it |
//! | most of the first part | admins shortened the retention, or appends have paused | copies the rest into a new part |
//!
//! All learners do this at about the same time, so no step may leave a decree without a durable
//! file.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::limits::PartLimits;
use crate::disk::file_system::{self, Access};
use crate::execution::notes::Note;
use crate::node::order::part::{Part, Place, bodies_path, stored_bytes};
use crate::node::order::shelf_reader::ShelfReader;
use crate::node::order::upkeep::Upkeep;
use crate::node::setup::epochs::epoch_folder;

/// The most parts whose notes one turn reads.
const READ_MAX: usize = 8;
/// Freeing fewer bytes is not worth a write.
const UNUSED_BYTES_MIN: u64 = 16 << 10;
/// A first part with this many unused bytes for each used one is cheap to copy.
const UNUSED_FACTOR: u64 = 16;

#[derive(Default)]
pub(super) struct Compaction {
    /// The parts whose unused tail was already checked or removed.
    trimmed: BTreeSet<u64>,
    /// The floor at which the first part needs no copy.
    settled_floor: u64,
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
            && copy_rest(upkeep, first, file_bytes, limits).is_ok()
        {
            self.settled_floor = floor;
        }
    }
}

/// The length of a part's bodies file. None while the journal shares that file.
fn own_bytes(upkeep: &Upkeep, first: u64) -> Option<u64> {
    let about = file_system::metadata(&bodies_path(&upkeep.shelf.folder, first)).ok()?;
    (about.links == 1).then_some(about.bytes)
}

fn trim(upkeep: &Upkeep, first: u64, file_bytes: u64) -> io::Result<()> {
    let folder = &upkeep.shelf.folder;
    let is_worthwhile = |used: u64| file_bytes > used + UNUSED_BYTES_MIN.max(used / 16);
    let known = upkeep.shelf.lock().parts().get(&first).copied().flatten();
    if !is_worthwhile(known.unwrap_or(0)) {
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
    if let Some(used) = used.filter(|used| is_complete && is_worthwhile(*used)) {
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

/// Copies the decrees from the floor on into a new part. Retention then deletes the old part.
fn copy_rest(upkeep: &Upkeep, first: u64, file_bytes: u64, limits: PartLimits) -> io::Result<()> {
    let shelf = &upkeep.shelf;
    let part = Part::open(&shelf.folder, first)?;
    let contents = shelf.lock();
    let held = Vec::from_iter(contents.gaps().gaps(&contents.extent(first)));
    drop(contents);
    let [rest] = &held[..] else { return Ok(()) };
    let stored = rest.clone().map_while(|decree| part.decree(decree));
    let used: u64 = stored.map(|one| stored_bytes(one.note, one.length)).sum();
    let unused_max = (2 * limits.bytes).min(UNUSED_FACTOR * used);
    if file_bytes <= used + unused_max.max(UNUSED_BYTES_MIN) {
        return Ok(());
    }
    // The copy frees space in the end, but it must leave most of a nearly full disk to the journal.
    if upkeep.order.health.figures().free_bytes < 4 * used {
        return Err(io::ErrorKind::StorageFull.into());
    }
    let copy = ShelfReader::new(Arc::clone(shelf)).copy(rest.clone(), shelf, u64::MAX)?;
    if copy.decrees == *rest {
        shelf.take(copy)?;
    }
    Ok(())
}
