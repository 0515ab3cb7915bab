//! The disk of a simulated machine. It is in memory, and it loses what was not synced.
//!
//! | a crash with the fate | leaves of the unsynced writes, lengths and names |
//! |---|---|
//! | `Kept` | all, and they are still not durable |
//! | `TailLost` | none |
//! | `Torn` | some, in any order; a write may tear between its sectors |
//! | `SyncedLost` | none, and each file may lose its last synced writes |
//! | `AllLost` | an empty disk |

mod capacity;
mod content;
mod rot;
mod sector;
#[cfg(test)]
mod tests;
mod tree;

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use twostep_engine::__private::{Access, FileSystem, Metadata};
use twostep_engine::disk::folder::{File, Folder};

use self::capacity::Capacity;
use self::content::Content;
pub(crate) use self::rot::Bit;
pub(crate) use self::sector::Remains;
use self::tree::{Inode, Tree};
use crate::disk::DiskFate;
use crate::random::Random;

/// The free space of a disk that is neither limited nor full.
const FREE_BYTES: u64 = 1 << 40;
/// What Linux answers if a disk cannot read a sector.
const EIO: i32 = 5;

/// Clones share the disk.
#[derive(Clone)]
pub(crate) struct SimFileSystem {
    disk: Arc<Mutex<Disk>>,
    /// The life of the process that opened a handle. None outside of handles.
    life: Option<u64>,
}

struct Disk {
    tree: Tree,
    random: Random,
    /// Counts the crashes.
    life: u64,
    changes_left: Option<u32>,
    has_failed: bool,
    failing: Option<ErrorKind>,
    capacity: Option<Capacity>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Read,
    /// Renames or removes, which a full disk allows.
    Tidy,
    Write,
}

impl SimFileSystem {
    pub fn new(random: Random) -> SimFileSystem {
        let disk = Disk {
            tree: Tree::new(),
            random,
            life: 0,
            changes_left: None,
            has_failed: false,
            failing: None,
            capacity: None,
        };
        SimFileSystem {
            disk: Arc::new(Mutex::new(disk)),
            life: None,
        }
    }

    /// Ends the process: its handles fail from now on. It also ends [`Self::fail_after`].
    pub fn crash(&self, fate: DiskFate) {
        let disk = &mut *lock(&self.disk);
        (disk.life, disk.changes_left, disk.has_failed) = (disk.life + 1, None, false);
        match fate {
            DiskFate::Kept => {}
            DiskFate::AllLost => disk.tree = Tree::new(),
            _ => disk.tree.cut_power(fate, &mut disk.random),
        }
    }

    /// After this many more changes or syncs, all calls fail until the crash.
    pub fn fail_after(&self, changes: u32) {
        lock(&self.disk).changes_left = Some(changes);
    }

    /// Whether [`Self::fail_after`] has refused a call since the last crash.
    pub fn has_failed(&self) -> bool {
        lock(&self.disk).has_failed
    }

    /// Lets writes, syncs and new names fail with this error. A crash does not end that.
    pub fn set_failing(&self, kind: Option<ErrorKind>) {
        lock(&self.disk).failing = kind;
    }

    fn begin(&self, call: Call) -> io::Result<MutexGuard<'_, Disk>> {
        let mut disk = lock(&self.disk);
        if self.life.is_some_and(|life| life != disk.life) {
            return Err(io::Error::other("the process of this handle has ended"));
        }
        match &mut disk.changes_left {
            Some(0) => {
                disk.has_failed = true;
                return Err(io::Error::other("the machine has stopped"));
            }
            Some(left) if call != Call::Read => *left -= 1,
            _ => {}
        }
        match disk.failing {
            Some(kind) if call == Call::Write => Err(kind.into()),
            _ => Ok(disk),
        }
    }

    fn handle(&self, disk: &Disk, path: &Path, is_writable: bool) -> Handle {
        Handle {
            files: SimFileSystem {
                disk: Arc::clone(&self.disk),
                life: Some(disk.life),
            },
            path: path.to_owned(),
            is_writable,
        }
    }

    fn create(&self, path: &Path, make: fn(&mut Tree) -> Inode) -> io::Result<()> {
        // A name that is taken says so on a full disk, too.
        let place = self.begin(Call::Read)?.tree.free_place(path)?;
        let tree = &mut self.begin(Call::Write)?.tree;
        let inode = make(tree);
        tree.edit([(place, Some(inode))]);
        Ok(())
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let tree = &mut self.begin(Call::Tidy)?.tree;
        tree.edit([(tree.place(path)?, None)]);
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let tree = &self.begin(Call::Read)?.tree;
        Ok(tree.list(tree.folder(path)?))
    }
}

impl FileSystem for SimFileSystem {
    fn open_folder(&self, path: &Path, is_writable: bool) -> io::Result<Arc<dyn Folder>> {
        let disk = self.begin(Call::Read)?;
        disk.tree.folder(path)?;
        Ok(Arc::new(self.handle(&disk, path, is_writable)))
    }

    fn open_file(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        if !matches!(access, Access::Read | Access::Write) {
            match self.create(path, Tree::new_file) {
                Err(error)
                    if error.kind() == ErrorKind::AlreadyExists
                        && access == Access::WriteOrCreate => {}
                created => created?,
            }
        }
        // The call that created the file may have been the last one that succeeds.
        let disk = match access {
            Access::Read | Access::Write => self.begin(Call::Read)?,
            _ => lock(&self.disk),
        };
        Ok(Box::new(SimFile {
            content: disk.tree.file(path)?,
            handle: self.handle(&disk, path, access != Access::Read),
        }))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let tree = &self.begin(Call::Read)?.tree;
        let found = tree.find(path)?;
        let content = match &found {
            Inode::File(content) => Some(lock(content)),
            Inode::Folder(_) => None,
        };
        let content = content.as_deref();
        Ok(Metadata {
            is_folder: content.is_none(),
            is_file: content.is_some(),
            bytes: content.map_or(0, |content| content.len as u64),
            allocated_bytes: content.map_or(0, |content| content.len as u64),
            inode: content.map_or(0, |content| content.inode),
            links: content.map_or(1, |_| tree.links(&found)),
            modified: content.map_or(SystemTime::UNIX_EPOCH, |content| content.modified),
        })
    }

    fn create_folder(&self, path: &Path, _: bool) -> io::Result<()> {
        self.create(path, Tree::new_folder)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let tree = &mut self.begin(Call::Tidy)?.tree;
        let (moved, from, to) = (tree.find(from)?, tree.place(from)?, tree.place(to)?);
        match (&moved, tree.get(to)) {
            (_, Some(replaced)) if *replaced == moved => return Ok(()),
            (Inode::File(_), Some(Inode::Folder(_))) => return Err(ErrorKind::IsADirectory.into()),
            (Inode::Folder(_), Some(Inode::File(_))) => return Err(ErrorKind::NotADirectory.into()),
            (_, Some(Inode::Folder(replaced))) if !tree.list(*replaced).is_empty() => {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            }
            _ => {}
        }
        tree.edit([(from, None), (to, Some(moved))]);
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let tree = &mut self.begin(Call::Write)?.tree;
        tree.edit([(tree.free_place(to)?, Some(Inode::File(tree.file(from)?)))]);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.begin(Call::Read)?.tree.file(path)?;
        self.unlink(path)
    }

    fn remove_folder_all(&self, path: &Path) -> io::Result<()> {
        for inner in self.list(path)?.iter().map(|name| path.join(name)) {
            match self.remove_file(&inner) {
                Err(error) if error.kind() == ErrorKind::IsADirectory => {
                    self.remove_folder_all(&inner)?;
                }
                removed => removed?,
            }
        }
        self.unlink(path)
    }
}

/// An open folder, or the name under which a file was opened.
struct Handle {
    files: SimFileSystem,
    path: PathBuf,
    is_writable: bool,
}

impl Folder for Handle {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.files
            .open_file(&self.path.join(name), Access::CreateNew)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let access = if self.is_writable {
            Access::Write
        } else {
            Access::Read
        };
        self.files.open_file(&self.path.join(name), access)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files
            .rename(&self.path.join(from), &self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files.remove_file(&self.path.join(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files.list(&self.path)
    }

    fn sync(&self) -> io::Result<()> {
        let tree = &mut self.files.begin(Call::Write)?.tree;
        tree.sync(tree.folder(&self.path)?);
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let disk = self.files.begin(Call::Read)?;
        let is_full = disk.failing == Some(ErrorKind::StorageFull);
        Ok(if is_full { 0 } else { disk.free_bytes() })
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

struct SimFile {
    handle: Handle,
    content: Arc<Mutex<Content>>,
}

impl SimFile {
    fn begin(&self, call: Call) -> io::Result<MutexGuard<'_, Content>> {
        drop(self.handle.files.begin(call)?);
        Ok(lock(&self.content))
    }

    fn begin_change(&self) -> io::Result<MutexGuard<'_, Content>> {
        if !self.handle.is_writable {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.begin(Call::Write)
    }
}

impl File for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.begin(Call::Read)?.len as u64)
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.set_len(bytes.max(self.size()?))?;
        self.sync()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.check_room(bytes)?;
        self.begin_change()?.set_len(position(bytes)?);
        Ok(())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let content = self.begin(Call::Read)?;
        if bytes.len() as u64 > (content.len as u64).saturating_sub(offset) {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let offset = position(offset)?;
        if content.unreadable.start < offset + bytes.len() && offset < content.unreadable.end {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        content.read(bytes, offset);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.check_room(offset.saturating_add(bytes.len() as u64))?;
        self.begin_change()?.write(bytes, position(offset)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.begin(Call::Write)?.sync();
        Ok(())
    }

    fn drop_cache(&self) {}
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}

fn position(offset: u64) -> io::Result<usize> {
    let fitting = usize::try_from(offset)
        .ok()
        .filter(|_| offset <= FREE_BYTES);
    fitting.ok_or(ErrorKind::FileTooLarge.into())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
