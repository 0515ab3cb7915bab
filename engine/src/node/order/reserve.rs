//! Manages the file `reserve` in a node's directory. Shortening the retention needs some space,
//! even on a full disk. The file keeps the node and other programs from using that space. Only its
//! allocated blocks count: some file systems, such as ZFS, allocate none for zeros.

use std::io;
use std::path::Path;

use tracing::info;
use twostep_protocol::__private::Space;

use crate::disk::file_system::{self, Access};
use crate::disk::folder::{DiskFolder, File};
use crate::journal::writer::RESERVED_SEGMENTS;
use crate::platform;

const RESERVE_FILE: &str = "reserve";
/// Extra space for notes, small files and the file system's metadata.
const SLACK_BYTES: u64 = 1 << 20;
/// The space that the node may need during startup.
const START_BYTES: u64 = 256 << 10;
/// One turn writes at most this much into the reserve.
const WRITTEN_BYTES_MAX: u64 = 4 << 20;

/// The sizes that determine the reserve.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    /// The shortest segment of the journal, and the present one.
    pub segment_bytes_min: u64,
    pub segment_bytes: u64,
    pub snapshot_bytes: u64,
}

impl Needs {
    /// With less free space, the journal is about to count as full.
    fn free_bytes(&self) -> u64 {
        (1 + RESERVED_SEGMENTS) * self.segment_bytes_min + self.snapshot_bytes + SLACK_BYTES
    }

    /// Lets the journal begin three more segments, and the node write two snapshots.
    fn reserve_bytes_min(&self) -> u64 {
        (3 + RESERVED_SEGMENTS) * self.segment_bytes_min + 2 * self.snapshot_bytes
    }

    /// If another program fills the disk, the journal still fills its two open segments. The order
    /// may have to copy these.
    fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes_min() + 2 * self.segment_bytes.saturating_sub(self.segment_bytes_min)
    }

    /// The available bytes at which space counts as ample. Leaving a shortage takes a little more,
    /// so that the level does not flap.
    pub fn ample_bytes(&self, present: Space) -> u64 {
        let margin = if present == Space::Ample {
            0
        } else {
            SLACK_BYTES
        };
        self.reserve_bytes_min() + self.free_bytes() + margin
    }

    /// `available_bytes` is the free space plus the reserve.
    pub fn level(&self, available_bytes: u64, before: Space) -> Space {
        if available_bytes + self.segment_bytes_min < self.reserve_bytes_min() {
            Space::Exhausted
        } else if available_bytes < self.ample_bytes(before) {
            Space::Short
        } else {
            Space::Ample
        }
    }

    /// The target length of a reserve that is not in use. Prefers the present `held_bytes`, because
    /// each change syncs the file system.
    pub fn length(&self, held_bytes: u64, available_bytes: u64) -> u64 {
        let least = self.reserve_bytes_min();
        if available_bytes < least + self.segment_bytes_min {
            return held_bytes;
        }
        let most = available_bytes.saturating_sub(self.free_bytes()).max(least);
        let wanted = self.reserve_bytes().min(most);
        let is_near = held_bytes.abs_diff(wanted) < SLACK_BYTES.max(wanted / 16);
        if is_near && held_bytes <= most {
            held_bytes
        } else {
            wanted
        }
    }
}

/// The length of the reserve, and how much of that is allocated.
fn measure(node: &Path) -> (u64, u64) {
    let file = file_system::metadata(&node.join(RESERVE_FILE));
    file.map_or((0, 0), |it| (it.bytes, it.bytes.min(it.allocated_bytes)))
}

pub(super) fn held_bytes(node: &Path) -> u64 {
    measure(node).1
}

#[derive(Default)]
pub(super) struct Reserve {
    /// Whether the file system has left zeros unallocated, so that the file needs random bytes.
    needs_content: bool,
}

impl Reserve {
    /// With `needs_content`, growing may take several calls.
    pub fn resize(&mut self, node: &Path, bytes: u64) -> io::Result<()> {
        let file = file_system::open(&node.join(RESERVE_FILE), Access::WriteOrCreate)?;
        let (mut length, held) = measure(node);
        if held + SLACK_BYTES < length && !std::mem::replace(&mut self.needs_content, true) {
            info!(
                "this file system allocates no space for zeros, so the reserve gets random bytes"
            );
            length = held;
            file.set_len(length)?;
        }
        if bytes < length || bytes == 0 {
            // Some file systems reuse the blocks only after a sync.
            return file.set_len(bytes).and_then(|()| file.sync());
        }
        let grown = if self.needs_content {
            append_random(&*file, length, WRITTEN_BYTES_MAX.min(bytes - length))
        } else {
            file.preallocate(bytes)
        };
        grown.or_else(|error| file.set_len(length).and(Err(error)))
    }
}

fn append_random(file: &dyn File, length: u64, bytes: u64) -> io::Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    let mut content = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
    platform::fill_random(&mut content).map_err(|why| io::Error::other(why.to_string()))?;
    file.write_at(&content, length)?;
    file.sync()?;
    file.drop_cache();
    Ok(())
}

/// Releases a little of the reserve, so that the node can start on a full disk.
pub(crate) fn spare_for_start(node: &Path) {
    let held = held_bytes(node);
    let free = || DiskFolder::open_to_read(node)?.free_bytes();
    if held > 0 && free().is_ok_and(|free| free < START_BYTES / 2) {
        // If this fails, startup reports the write that lacks space.
        let _ = Reserve::default().resize(node, held.saturating_sub(START_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const NEEDS: Needs = Needs {
        segment_bytes_min: 3 * MIB,
        segment_bytes: 64 * MIB,
        snapshot_bytes: MIB,
    };

    #[test]
    fn the_reserve_never_fills_a_disk_that_counts_as_ample() {
        let mut held = 0;
        for available in (0..400).chain((0..400).rev()).map(|it| it * MIB) {
            held = NEEDS.length(held.min(available), available);
            assert!(held <= available);
            if NEEDS.level(available, Space::Ample) == Space::Ample {
                assert!(
                    available - held >= 9 * MIB && held >= 15 * MIB,
                    "{held} of {available}"
                );
            }
        }
    }

    #[test]
    fn a_shortage_ends_later_than_it_begins() {
        let levels = |before| [13, 14, 27, 28, 29].map(|it| NEEDS.level(it * MIB, before) as u8);
        assert_eq!(levels(Space::Ample), [2, 1, 1, 0, 0]);
        assert_eq!(levels(Space::Short), [2, 1, 1, 1, 0]);
    }
}
