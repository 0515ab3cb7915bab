//! Files and folders by their paths: those of the machine, or [simulated ones](super::mounted).
//!
//! A changed name is durable after [`sync_folder`], unless its function says otherwise.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::aside::is_rot;
pub(crate) use super::folder::parent_of;
use super::folder::{DiskFolder, File, Folder, with};
pub(crate) use super::mounted::{Access, Metadata, is_mounted};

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

/// Where a symbolic link points, even if nothing is there. Simulated disks have no such links.
#[expect(clippy::disallowed_methods, reason = "no simulated disk is mounted")]
pub(crate) fn link_target(path: &Path) -> Option<PathBuf> {
    if is_mounted() {
        return None;
    }
    fs::read_link(path).ok()
}

/// The size of the file system with this path. Simulated disks tell none.
pub(crate) fn disk_bytes(path: &Path) -> Option<u64> {
    if is_mounted() {
        return None;
    }
    let disk = rustix::fs::statvfs(path).ok()?;
    // The blocks that only root may use count as neither used nor free, as in `df`.
    let blocks = disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail;
    Some(blocks.saturating_mul(disk.f_frsize))
}

pub(crate) fn is_folder(path: &Path) -> bool {
    metadata(path).is_ok_and(|found| found.is_folder)
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Source::Cache
        .read_rest(&*open(path, Access::Read)?, &mut bytes)
        .map(|()| bytes)
}

/// Where a read gets its bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Cache,
    Device,
}

impl Source {
    pub fn read_at(self, file: &dyn File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Source::Cache => file.read_at(bytes, offset),
            Source::Device => file.read_uncached(bytes, offset),
        }
    }

    /// Appends the rest of a file to `bytes`, which holds its beginning. An error appends nothing.
    pub fn read_rest(self, file: &dyn File, bytes: &mut Vec<u8>) -> io::Result<()> {
        let known = bytes.len();
        let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
        bytes.try_reserve(size.saturating_sub(known))?;
        bytes.resize(size.max(known), 0);
        let read = self.read_at(file, &mut bytes[known..], known as u64);
        read.inspect_err(|_| bytes.truncate(known))
    }
}

/// Whether a file is missing, unreadable, or has other bytes on the device. False if that is unknown.
pub(crate) fn differs_on_device(opened: io::Result<Box<dyn File>>, expected: &[u8]) -> bool {
    let compared = opened.and_then(|file| {
        let mut found = vec![0; expected.len()];
        file.read_uncached(&mut found, 0)?;
        Ok(found != expected || file.size()? != found.len() as u64)
    });
    compared.unwrap_or_else(|error| is_rot(&error))
}

/// Reads from the first byte to the last. Public types that hold one keep their marker traits.
pub(crate) trait Stream:
    io::Read + Debug + Send + Sync + UnwindSafe + RefUnwindSafe
{
}

impl Stream for io::BufReader<fs::File> {}
impl Stream for io::Cursor<Vec<u8>> {}

/// Opens a file or a pipe.
#[expect(clippy::disallowed_methods, reason = "no simulated disk is mounted")]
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

pub(crate) fn remove_if_present(path: &Path) -> io::Result<()> {
    match remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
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

/// The same where several processes may write at once. Each has an unfinished file of its own.
pub(crate) fn replace_concurrently(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut writer = [0; 8];
    crate::platform::fill_random(&mut writer).map_err(io::Error::other)?;
    let unfinished = format!("{name}.{}.new", hex::encode(writer));
    let file = open(&folder.join(&unfinished), Access::CreateShared)?;
    let folder = DiskFolder::open(folder)?;
    finish(&*folder, &*file, (&unfinished, name), bytes).inspect_err(|_| {
        let _ = folder.remove_if_present(&unfinished);
    })
}

fn replace_with(
    folder: &dyn Folder,
    name: &str,
    bytes: &[u8],
    create: impl FnOnce(&str) -> io::Result<Box<dyn File>>,
) -> io::Result<()> {
    let unfinished = format!("{name}.new");
    folder.remove_if_present(&unfinished)?;
    finish(folder, &*create(&unfinished)?, (&unfinished, name), bytes)
}

fn finish(
    folder: &dyn Folder,
    file: &dyn File,
    (unfinished, name): (&str, &str),
    bytes: &[u8],
) -> io::Result<()> {
    file.write_at(bytes, 0)?;
    file.sync()?;
    folder.rename(unfinished, name)?;
    folder.sync()
}
