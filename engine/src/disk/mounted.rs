//! The file system that the simulator [mounts](mount) before it calls a node. No other thread is affected.

#![expect(
    clippy::disallowed_types,
    reason = "a file has the time of its last write"
)]

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use super::handles::{File, Folder};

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
    /// What it takes on the disk. A sparse or compressed file takes less than its length.
    pub allocated_bytes: u64,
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

pub(super) fn mounted() -> Option<Arc<dyn FileSystem>> {
    let mounted = MOUNTED.try_with(|mounted| mounted.borrow().clone());
    mounted.ok().flatten()
}

/// A simulated file system has no locks, no rights and no other processes.
pub(crate) fn is_mounted() -> bool {
    mounted().is_some()
}
