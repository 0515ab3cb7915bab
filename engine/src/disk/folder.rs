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

#![expect(clippy::disallowed_methods, reason = "this is the real file system")]

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, RwLock, RwLockWriteGuard};

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate, fstatvfs};
use rustix::io::Errno;

use super::gradual_removal::remove_later;
pub use super::handles::{File, Folder};
use super::mounted::{Access, FileSystem, Metadata, is_mounted, mounted};
use super::uncached::{PAGE_BYTES, UncachedWriter, aligned, read_direct};

/// Zeros are written in pieces of this size. Other files wait for the sync of one piece at most.
const ZEROED_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub struct DiskFolder {
    path: PathBuf,
    handle: fs::File,
    writable: bool,
}

impl DiskFolder {
    pub fn open(path: &Path) -> io::Result<Arc<dyn Folder>> {
        with(|files| files.open_folder(path, true))
    }

    /// Opens files only to read them, so the folder may be on a read-only medium.
    pub fn open_to_read(path: &Path) -> io::Result<Arc<dyn Folder>> {
        with(|files| files.open_folder(path, false))
    }

    fn open_as(path: &Path, writable: bool) -> io::Result<Arc<dyn Folder>> {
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
        match with(|files| files.create_folder(path, true)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => close_to_others(path)?,
            created => created?,
        }
        DiskFolder::open(parent_of(path))?.sync()?;
        DiskFolder::open(path)
    }
}

/// Takes all rights to a file or folder from other users, unless they have none.
pub fn close_to_others(path: &Path) -> io::Result<()> {
    if is_mounted() {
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
struct DiskFile {
    file: fs::File,
    /// Reads and writes hold this lock, because an uncached write changes the flags of the handle.
    uncached: RwLock<UncachedWriter>,
    durable: OnceLock<Option<Arc<fs::File>>>,
}

impl DiskFile {
    fn open(path: &Path, access: Access) -> io::Result<Box<dyn File>> {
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

    fn read_uncached(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        // A handle of its own lets other threads use the cache meanwhile.
        let direct = super::direct::reopen_to_read(&self.file);
        match direct.map(|direct| read_direct(&direct, bytes, offset)) {
            Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {}
            Some(read) => return read,
            None => {}
        }
        self.drop_cache();
        self.read_at(bytes, offset)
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

/// Calls the mounted file system, or that of the machine.
pub(super) fn with<T>(call: impl FnOnce(&dyn FileSystem) -> T) -> T {
    call(mounted().as_deref().unwrap_or(&RealDisk))
}

/// The folder that holds the name of `path`.
pub(crate) fn parent_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

pub(crate) struct RealDisk;

impl FileSystem for RealDisk {
    fn open_folder(&self, path: &Path, is_writable: bool) -> io::Result<Arc<dyn Folder>> {
        DiskFolder::open_as(path, is_writable)
    }

    fn open_file(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        DiskFile::open(path, access)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let found = fs::metadata(path)?;
        Ok(Metadata {
            is_folder: found.is_dir(),
            is_file: found.is_file(),
            bytes: found.len(),
            allocated_bytes: found.blocks().saturating_mul(512),
            inode: found.ino(),
            links: found.nlink(),
            modified: found.modified()?,
        })
    }

    fn create_folder(&self, path: &Path, is_private: bool) -> io::Result<()> {
        let mode = if is_private { 0o700 } else { 0o777 };
        fs::DirBuilder::new().mode(mode).create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_folder_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryFolder;

    #[test]
    fn other_users_can_read_neither_directories_nor_files() {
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
        let mut on_device = [1; 911];
        file.read_uncached(&mut on_device, 4_089).unwrap();
        assert_eq!((&on_device[..6], on_device[910]), (&b"\0word\0"[..], 0));
        let end = file.read_uncached(&mut found, 4_999).unwrap_err().kind();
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
    fn a_directory_on_disk_and_one_in_memory_behave_alike() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("folder");
        DiskFolder::open(&path).expect_err("there is none yet");
        exercise(&*DiskFolder::create(&path).unwrap());
        assert_eq!(DiskFolder::create(&path).unwrap().list().unwrap(), ["a"]);
        exercise(&*MemoryFolder::new());
    }
}
