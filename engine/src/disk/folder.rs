//! The file system as the journal and the snapshot store use it.
//!
//! | call | durable when it returns |
//! |---|---|
//! | [`File::write_at`], [`File::write_uncached`] | nothing |
//! | [`File::sync`] | every byte written to the file before |
//! | a write to [`File::durable_handle`] | its bytes |
//! | [`File::preallocate`] | the length, and the space for it |
//! | [`Folder::create`], [`Folder::rename`], [`Folder::remove`] | nothing |
//! | [`Folder::sync`] | the names of the folder |
//!
//! A power cut may keep or lose unsynced changes in any order.
//!
//! *Cost.* Overwriting bytes and syncing them is one write to the disk. The first write to a place
//! costs two, because the file's metadata must become durable, too.

use std::fmt::Debug;
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, RwLock, RwLockWriteGuard};

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate, fstatvfs};
use rustix::io::Errno;

use super::file_system::{self, Access};
use super::gradual_removal::remove_later;
use super::uncached::{PAGE_BYTES, UncachedWriter, aligned};

/// Zeros are written in pieces of this size. Other files wait for the sync of one piece at most.
const ZEROED_BYTES: usize = 1 << 20;

/// A flat folder of files. Any thread may use its handles.
pub trait Folder: Debug + Send + Sync {
    /// Creates an empty file. Fails with [`io::ErrorKind::AlreadyExists`] if the name is taken.
    fn create(&self, name: &str) -> io::Result<Box<dyn File>>;
    fn open(&self, name: &str) -> io::Result<Box<dyn File>>;
    /// Renames a file, and replaces the one that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// The names of all files, ascending.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Makes the names durable. After an error, nobody knows which names are.
    fn sync(&self) -> io::Result<()>;
    /// The free space of the disk.
    fn free_bytes(&self) -> io::Result<u64>;
    /// The path of the folder, for messages.
    fn path(&self) -> &Path;

    fn remove_if_present(&self, name: &str) -> io::Result<()> {
        match self.remove(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

pub trait File: Debug + Send + Sync {
    fn size(&self) -> io::Result<u64>;
    /// Makes the file `bytes` long, durably. It reads as zeros, and overwriting them needs no more space.
    /// After an error the file is useless.
    fn preallocate(&self, bytes: u64) -> io::Result<()>;
    /// Cuts the file, or extends it with zeros. The length is durable after [`File::sync`].
    fn set_len(&self, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Fills `bytes` from `offset` on. Fails with [`io::ErrorKind::UnexpectedEof`] at the end.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes `bytes` from `offset` on. After an error, any part of them may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// The same for bytes that are seldom read. It is cheaper if they end at a multiple of 4 KiB.
    fn write_uncached(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)
    }
    /// A handle for whole pages from aligned memory. Each write is durable when it completes. None
    /// if the file has no such handle at present.
    fn durable_handle(&self) -> Option<Arc<fs::File>> {
        None
    }
    /// Makes all written bytes and the length durable. After an error nobody knows which bytes are
    /// durable, and a second call may succeed without syncing them: write them again first.
    fn sync(&self) -> io::Result<()>;
    /// Tells the system that it may drop its cached pages of the file.
    fn drop_cache(&self);
}

#[derive(Debug)]
pub struct DiskFolder {
    path: PathBuf,
    handle: fs::File,
    writable: bool,
}

impl DiskFolder {
    pub fn open(path: &Path) -> io::Result<Arc<dyn Folder>> {
        file_system::with(|files| files.open_folder(path, true))
    }

    /// Opens files only to read them, so the folder may be on a read-only medium.
    pub fn open_to_read(path: &Path) -> io::Result<Arc<dyn Folder>> {
        file_system::with(|files| files.open_folder(path, false))
    }

    pub(super) fn open_as(path: &Path, writable: bool) -> io::Result<Arc<dyn Folder>> {
        let handle = fs::File::open(path)?;
        if !handle.metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        Ok(Arc::new(DiskFolder {
            path: path.to_owned(),
            handle,
            writable,
        }))
    }

    /// Creates the folder at `path` unless it exists, makes it durable in its parent, and opens it.
    /// Other users cannot read it: it holds what clients said.
    pub fn create(path: &Path) -> io::Result<Arc<dyn Folder>> {
        match file_system::create_folder(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => close_to_others(path)?,
            created => created?,
        }
        file_system::sync_folder(file_system::parent_of(path))?;
        DiskFolder::open(path)
    }
}

/// Takes all rights to a file or folder from other users, unless they have none.
pub fn close_to_others(path: &Path) -> io::Result<()> {
    if file_system::is_mounted() {
        return Ok(());
    }
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & 0o077 == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o700))
}

impl Folder for DiskFolder {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        DiskFile::open(&self.path.join(name), Access::CreateNew)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let access = if self.writable {
            Access::Write
        } else {
            Access::Read
        };
        DiskFile::open(&self.path.join(name), access)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        remove_later(&self.path.join(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            // Names that are not UTF-8 are not ours. A link or a folder in the place of a file is
            // listed, so that nobody takes that file for lost.
            names.extend(entry?.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let disk = fstatvfs(&self.handle)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[derive(Debug)]
pub(super) struct DiskFile {
    file: fs::File,
    /// Reads and writes hold this lock, because an uncached write changes the flags of the handle.
    uncached: RwLock<UncachedWriter>,
    durable: OnceLock<Option<Arc<fs::File>>>,
}

impl DiskFile {
    pub(super) fn open(path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let is_new = matches!(access, Access::CreateNew | Access::CreateShared);
        let file = fs::OpenOptions::new()
            .read(true)
            .write(access != Access::Read)
            .create(access == Access::WriteOrCreate)
            .create_new(is_new)
            .mode(if access == Access::CreateShared {
                0o666
            } else {
                0o600
            })
            .open(path)?;
        if !is_new {
            // It keeps its bytes if it is removed. A file system without locks never shrinks a file.
            let _ = file.try_lock_shared();
        }
        Ok(Box::new(DiskFile {
            file,
            uncached: RwLock::default(),
            durable: OnceLock::new(),
        }))
    }

    fn lock(&self) -> RwLockWriteGuard<'_, UncachedWriter> {
        self.uncached.write().expect("a write does not panic")
    }
}

impl File for DiskFile {
    fn size(&self) -> io::Result<u64> {
        let about = self.file.metadata()?;
        // A folder opens for reading, and must not pass for an empty file.
        if about.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        Ok(about.len())
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        match fallocate(&self.file, FallocateFlags::empty(), 0, bytes) {
            Ok(()) => return self.file.sync_all(),
            // On this file system only a write reserves space.
            Err(Errno::NOSYS | Errno::OPNOTSUPP | Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
        let mut zeros = vec![0; ZEROED_BYTES + PAGE_BYTES];
        let zeros = aligned(&mut zeros);
        let mut offset = 0;
        while offset < bytes {
            let left = usize::try_from(bytes - offset).unwrap_or(usize::MAX);
            let piece = &zeros[..left.min(ZEROED_BYTES)];
            self.write_uncached(piece, offset)?;
            self.file.sync_data()?;
            offset += piece.len() as u64;
        }
        self.file.sync_all()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut uncached = self.lock();
        uncached.forget();
        self.file.set_len(bytes)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let _shared = self.uncached.read();
        self.file.read_exact_at(bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut uncached = self.lock();
        uncached.forget();
        self.file.write_all_at(bytes, offset)
    }

    fn write_uncached(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.lock().write(&self.file, bytes, offset)
    }

    fn durable_handle(&self) -> Option<Arc<fs::File>> {
        let reopen = || super::direct::reopen(&self.file).map(Arc::new);
        self.durable.get_or_init(reopen).clone()
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn drop_cache(&self) {
        // A system that ignores the hint loses nothing.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryFolder;

    #[test]
    fn other_users_can_read_neither_folders_nor_files() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("journal");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        for _ in 0..2 {
            let folder = DiskFolder::create(&path).unwrap();
            folder.create("segment").unwrap();
            assert_eq!((mode(&path), mode(&path.join("segment"))), (0o700, 0o600));
            fs::remove_dir_all(&path).unwrap();
        }
    }

    #[test]
    fn a_file_that_is_read_or_has_another_name_keeps_its_bytes() {
        use super::super::gradual_removal::{STEP_BYTES, remove_now, unlink};
        let parent = tempfile::tempdir().unwrap();
        let path = |name| parent.path().join(name);
        for name in ["read", "linked", "alone"] {
            let file = fs::File::create(path(name)).unwrap();
            file.set_len(2 * STEP_BYTES).unwrap();
        }
        let reader = DiskFolder::open_to_read(parent.path()).unwrap();
        let reader = reader.open("read").unwrap();
        fs::hard_link(path("linked"), path("copy")).unwrap();
        for name in ["read", "linked"] {
            remove_now(&path(name), || false).unwrap();
        }
        assert_eq!(reader.size().unwrap(), 2 * STEP_BYTES);
        assert_eq!(fs::metadata(path("copy")).unwrap().len(), 2 * STEP_BYTES);
        assert!(unlink(&path("alone")).unwrap().is_some());
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }

    fn exercise(folder: &dyn Folder) {
        let file = folder.create("b").unwrap();
        let taken = folder.create("b").unwrap_err().kind();
        assert_eq!(taken, io::ErrorKind::AlreadyExists);
        file.preallocate(5_000).unwrap();
        file.write_at(b"word", 4_090).unwrap();
        file.sync().unwrap();
        let mut found = [1; 6];
        file.read_at(&mut found, 4_089).unwrap();
        assert_eq!(&found, b"\0word\0");
        assert_eq!(file.size().unwrap(), 5_000);
        let end = file.read_at(&mut found, 4_999).unwrap_err().kind();
        assert_eq!(end, io::ErrorKind::UnexpectedEof);
        file.write_at(b"more", 5_000).unwrap();
        assert_eq!(file.size().unwrap(), 5_004, "a file may grow");

        folder.create("c").unwrap();
        folder.rename("b", "a").unwrap();
        folder.sync().unwrap();
        assert_eq!(folder.list().unwrap(), ["a", "c"]);
        folder.remove("c").unwrap();
        assert_eq!(folder.list().unwrap(), ["a"]);
        let renamed = folder.open("b").unwrap_err().kind();
        assert_eq!(renamed, io::ErrorKind::NotFound);
        assert_eq!(folder.open("a").unwrap().size().unwrap(), 5_004);
        assert!(folder.free_bytes().unwrap() > 0);
    }

    #[test]
    fn a_folder_on_disk_and_one_in_memory_behave_alike() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("folder");
        DiskFolder::open(&path).expect_err("there is none yet");
        exercise(&*DiskFolder::create(&path).unwrap());
        assert_eq!(DiskFolder::create(&path).unwrap().list().unwrap(), ["a"]);
        exercise(&*MemoryFolder::new());
    }
}
