//! Files and folders by their paths: those of the machine, or simulated ones.
//!
//! The simulator [mounts](mount) its own file system before it calls a node. No other thread is
//! affected. A changed name is durable after [`sync_folder`], unless its function says otherwise.

#![expect(
    clippy::disallowed_types,
    reason = "a file has the time of its last write"
)]

use std::cell::RefCell;
use std::fmt::Debug;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use super::folder::{DiskFile, DiskFolder, File, Folder};

/// A tree of folders.
pub trait FileSystem: Send + Sync {
    fn open_folder(&self, path: &Path, is_writable: bool) -> io::Result<Arc<dyn Folder>>;
    fn open_file(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>>;
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// Fails with [`io::ErrorKind::AlreadyExists`] if the name is taken.
    fn create_folder(&self, path: &Path, is_private: bool) -> io::Result<()>;
    /// Renames a file or a folder.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    fn remove_folder_all(&self, path: &Path) -> io::Result<()>;
}

/// How a file is opened. Other users cannot read a new file, unless it is shared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// Creates the file if there is none.
    WriteOrCreate,
    /// Fails with [`io::ErrorKind::AlreadyExists`] if the name is taken.
    CreateNew,
    /// The same with the usual rights.
    CreateShared,
}

#[derive(Clone, Copy, Debug)]
pub struct Metadata {
    pub is_folder: bool,
    /// A device or a pipe is neither a file nor a folder.
    pub is_file: bool,
    pub bytes: u64,
    /// The same for all names of a file.
    pub inode: u64,
    /// How many names the file has.
    pub links: u64,
    pub modified: SystemTime,
}

thread_local! {
    static MOUNTED: RefCell<Option<Arc<dyn FileSystem>>> = const { RefCell::new(None) };
}

/// Restores the file system from before when it is dropped.
#[must_use]
pub struct Mounted(Option<Arc<dyn FileSystem>>);

/// Nodes find their paths in this file system while they run on the calling thread.
pub fn mount(file_system: Arc<dyn FileSystem>) -> Mounted {
    Mounted(MOUNTED.replace(Some(file_system)))
}

impl Drop for Mounted {
    fn drop(&mut self) {
        MOUNTED.set(self.0.take());
    }
}

fn mounted() -> Option<Arc<dyn FileSystem>> {
    let mounted = MOUNTED.try_with(|mounted| mounted.borrow().clone());
    mounted.ok().flatten()
}

/// A simulated file system has no locks, no rights and no other processes.
pub(crate) fn is_mounted() -> bool {
    mounted().is_some()
}

pub(super) fn with<T>(call: impl FnOnce(&dyn FileSystem) -> T) -> T {
    call(mounted().as_deref().unwrap_or(&RealDisk))
}

/// Opens a file.
pub fn open(path: &Path, access: Access) -> io::Result<Box<dyn File>> {
    with(|files| files.open_file(path, access))
}

/// Follows symbolic links.
pub fn metadata(path: &Path) -> io::Result<Metadata> {
    with(|files| files.metadata(path))
}

/// False also if that cannot be found out.
pub(crate) fn exists(path: &Path) -> bool {
    metadata(path).is_ok()
}

pub(crate) fn try_exists(path: &Path) -> io::Result<bool> {
    match metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

pub(crate) fn is_folder(path: &Path) -> bool {
    metadata(path).is_ok_and(|found| found.is_folder)
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_rest(&*open(path, Access::Read)?, &mut bytes).map(|()| bytes)
}

/// Appends the rest of a file to `bytes`, which holds its beginning. An error appends nothing.
pub(crate) fn read_rest(file: &dyn File, bytes: &mut Vec<u8>) -> io::Result<()> {
    let known = bytes.len();
    let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
    bytes.try_reserve(size.saturating_sub(known))?;
    bytes.resize(size.max(known), 0);
    let read = file.read_at(&mut bytes[known..], known as u64);
    read.inspect_err(|_| bytes.truncate(known))
}

/// Reads from the first byte to the last. Public types that hold one keep their marker traits.
pub(crate) trait Stream:
    io::Read + Debug + Send + Sync + UnwindSafe + RefUnwindSafe
{
}

impl Stream for io::BufReader<fs::File> {}
impl Stream for io::Cursor<Vec<u8>> {}

/// Opens a file or a pipe.
pub(crate) fn open_stream(path: &Path) -> io::Result<Box<dyn Stream>> {
    if is_mounted() {
        return Ok(Box::new(io::Cursor::new(read(path)?)));
    }
    Ok(Box::new(io::BufReader::new(fs::File::open(path)?)))
}

/// The names in a folder, ascending.
pub(crate) fn list(folder: &Path) -> io::Result<Vec<String>> {
    DiskFolder::open_to_read(folder)?.list()
}

/// Creates a folder that other users cannot read. Fails if the name is taken.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    with(|files| files.create_folder(path, true))
}

/// Creates a folder and its missing parents. The new names are durable when this returns.
pub(crate) fn create_folder_all(path: &Path) -> io::Result<()> {
    let parent = parent_of(path);
    if parent != path && !try_exists(parent)? {
        create_folder_all(parent)?;
    }
    match with(|files| files.create_folder(path, false)) {
        Err(_) if is_folder(path) => Ok(()),
        created => created.and_then(|()| sync_folder(parent)),
    }
}

pub(crate) fn sync_folder(path: &Path) -> io::Result<()> {
    DiskFolder::open(path)?.sync()
}

/// Renames a file or a folder.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    with(|files| files.rename(from, to))
}

/// The new name is durable when this returns.
pub(crate) fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    rename(from, to)?;
    sync_folder(parent_of(to))
}

pub(crate) fn link(from: &Path, to: &Path) -> io::Result<()> {
    with(|files| files.link(from, to))
}

/// Removes one name of a file.
pub fn remove_file(path: &Path) -> io::Result<()> {
    with(|files| files.remove_file(path))
}

pub(crate) fn remove_folder_all(path: &Path) -> io::Result<()> {
    with(|files| files.remove_folder_all(path))
}

/// After a power cut the file is the old one or the new one, in full. The new one is durable when
/// this returns.
pub(crate) fn replace(folder: &dyn Folder, name: &str, bytes: &[u8]) -> io::Result<()> {
    replace_with(folder, name, bytes, |unfinished| folder.create(unfinished))
}

/// The same for a file that holds nothing secret.
pub(crate) fn replace_shared(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let create = |unfinished: &str| open(&folder.join(unfinished), Access::CreateShared);
    replace_with(&*DiskFolder::open(folder)?, name, bytes, create)
}

fn replace_with(
    folder: &dyn Folder,
    name: &str,
    bytes: &[u8],
    create: impl FnOnce(&str) -> io::Result<Box<dyn File>>,
) -> io::Result<()> {
    let unfinished = format!("{name}.new");
    folder.remove_if_present(&unfinished)?;
    let file = create(&unfinished)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    folder.rename(&unfinished, name)?;
    folder.sync()
}

/// The folder that holds the name of `path`.
pub(crate) fn parent_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

struct RealDisk;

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
