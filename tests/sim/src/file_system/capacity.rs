//! Disks of a limited size. Files use it up, and so may another program.

use std::io::{self, ErrorKind};

use super::{Disk, FREE_BYTES, SimFile, SimFileSystem, lock};

/// Each file takes whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// The other program takes this part of the free space in one step.
const FILLING_STEPS: u64 = 16;

#[derive(Clone, Copy)]
pub(super) struct Capacity {
    bytes: u64,
    /// What another program uses.
    foreign_bytes: u64,
}

impl Disk {
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity.map_or(FREE_BYTES, |capacity| {
            let used = capacity.foreign_bytes + self.tree.allocated_bytes(BLOCK_BYTES);
            capacity.bytes.saturating_sub(used)
        })
    }
}

impl SimFileSystem {
    pub fn limit(&self, bytes: u64) {
        lock(&self.disk).capacity = Some(Capacity {
            bytes,
            foreign_bytes: 0,
        });
    }

    /// Another program takes some of the free space of a limited disk.
    pub fn fill_a_little(&self) {
        let disk = &mut *lock(&self.disk);
        let taken = disk.free_bytes() / FILLING_STEPS;
        disk.capacity.as_mut().expect("it is limited").foreign_bytes += taken;
    }

    pub fn remove_filling(&self) {
        let disk = &mut *lock(&self.disk);
        disk.capacity.as_mut().expect("it is limited").foreign_bytes = 0;
    }
}

impl SimFile {
    /// Fails if the disk has no room for the file at this length.
    pub(super) fn check_room(&self, len: u64) -> io::Result<()> {
        let disk = lock(&self.handle.files.disk);
        if disk.capacity.is_none() {
            return Ok(());
        }
        let allocated = (lock(&self.content).len as u64).next_multiple_of(BLOCK_BYTES);
        if len > allocated && len.next_multiple_of(BLOCK_BYTES) - allocated > disk.free_bytes() {
            return Err(ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use twostep_engine::__private::FileSystem;

    use super::*;
    use crate::random::Random;

    #[test]
    fn files_use_a_disk_up_and_free_it_again() {
        let disk = SimFileSystem::new(Random::new(1));
        disk.limit(4 * BLOCK_BYTES);
        let folder = disk.open_folder(Path::new("/"), true).unwrap();
        let (first, second) = (folder.create("a").unwrap(), folder.create("b").unwrap());
        first.preallocate(3 * BLOCK_BYTES).unwrap();
        disk.link(Path::new("/a"), Path::new("/c")).unwrap();
        second.write_at(b"x", 0).unwrap();
        assert_eq!(folder.free_bytes().unwrap(), 0);
        first.write_at(b"x", BLOCK_BYTES).unwrap();
        let refused = second.write_at(b"x", BLOCK_BYTES).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::StorageFull);
        for name in ["a", "c"] {
            folder.remove(name).unwrap();
        }
        second.write_at(b"x", BLOCK_BYTES).unwrap();
        assert_eq!(folder.free_bytes().unwrap(), 2 * BLOCK_BYTES);
    }
}
