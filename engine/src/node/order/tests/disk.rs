//! The real file system, which also tells whether a power cut could undo a removal.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
use crate::disk::file_system::{self, parent_of};
use crate::disk::folder::{File, Folder, RealDisk};
use crate::disk::lock;
use crate::disk::memory::MemoryFolder;
use crate::disk::mounted::{Access, FileSystem, Metadata};

#[derive(Default)]
pub(super) struct Disk {
    removal: Mutex<Option<Removal>>,
    /// The files that were opened for writing while the removal was not durable.
    pub changed_too_early: Mutex<Vec<PathBuf>>,
}

struct Removal {
    parent: PathBuf,
    /// Stands in for the parent directory. Its sync removes the name from `durable`.
    cached: Arc<dyn Folder>,
    durable: Arc<dyn Folder>,
}

impl Disk {
    /// Removes a file or a directory. That is durable once its parent directory is synced.
    pub fn remove_without_sync(&self, path: &Path) {
        if file_system::is_folder(path) {
            file_system::remove_folder_all(path).unwrap();
        } else {
            file_system::remove_file(path).unwrap();
        }
        let faults = DiskFaultHandle::new();
        faults.set(DiskFaults {
            lose_unsynced: true,
            ..DiskFaults::default()
        });
        let durable = MemoryFolder::new();
        durable.create("removed").unwrap();
        let cached = FaultyFolder::new(durable.clone(), faults);
        cached.remove("removed").unwrap();
        *lock(&self.removal) = Some(Removal {
            parent: parent_of(path).to_owned(),
            cached,
            durable,
        });
    }
}

impl FileSystem for Disk {
    fn open_folder(&self, path: &Path, is_writable: bool) -> io::Result<Arc<dyn Folder>> {
        match &*lock(&self.removal) {
            Some(removal) if removal.parent == path => Ok(Arc::clone(&removal.cached)),
            _ => RealDisk.open_folder(path, is_writable),
        }
    }

    fn open_file(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        if let Some(removal) = &*lock(&self.removal)
            && access == Access::Write
            && !removal.durable.list()?.is_empty()
        {
            lock(&self.changed_too_early).push(path.to_owned());
        }
        RealDisk.open_file(path, access)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        RealDisk.metadata(path)
    }

    fn create_folder(&self, path: &Path, is_private: bool) -> io::Result<()> {
        RealDisk.create_folder(path, is_private)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn remove_folder_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_folder_all(path)
    }
}

/// Inverts the byte at this percentage of the file's length.
pub(super) fn damage(path: &Path, percent: u64) {
    let length = file_system::metadata(path).unwrap().bytes;
    damage_at(path, length * percent / 100);
}

pub(super) fn damage_at(path: &Path, offset: u64) {
    let file = file_system::open(path, Access::Write).unwrap();
    let mut byte = [0];
    file.read_at(&mut byte, offset).unwrap();
    file.write_at(&[!byte[0]], offset).unwrap();
}
