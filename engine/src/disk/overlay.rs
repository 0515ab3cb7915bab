//! A view of a folder whose changes stay in memory. So code that repairs what it opens can read the
//! files of another process, or those on a failing disk.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::handles::{File, Folder};
use super::lock;

#[derive(Debug)]
pub(crate) struct Overlay {
    below: Arc<dyn Folder>,
    patches: Mutex<BTreeMap<String, Patches>>,
}

/// The writes to one file, the oldest first.
type Patches = Arc<Mutex<Vec<Patch>>>;

#[derive(Debug)]
struct Patch {
    offset: u64,
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct PatchedFile {
    below: Box<dyn File>,
    patches: Patches,
}

impl Overlay {
    /// Its files can be overwritten. Their names and lengths stay.
    pub fn over(below: Arc<dyn Folder>) -> Arc<dyn Folder> {
        let patches = Mutex::default();
        Arc::new(Overlay { below, patches })
    }
}

impl Folder for Overlay {
    fn create(&self, _: &str) -> io::Result<Box<dyn File>> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(PatchedFile {
            below: self.below.open(name)?,
            patches: Arc::clone(lock(&self.patches).entry(name.to_owned()).or_default()),
        }))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.below.list()
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn path(&self) -> &Path {
        self.below.path()
    }
}

impl File for PatchedFile {
    fn size(&self) -> io::Result<u64> {
        self.below.size()
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.below.read_at(bytes, offset)?;
        let ahead = |of: u64, at: u64| usize::try_from(at.saturating_sub(of)).unwrap_or(usize::MAX);
        for patch in lock(&self.patches).iter() {
            let from = patch.bytes.get(ahead(patch.offset, offset)..);
            if let Some((from, to)) = from.zip(bytes.get_mut(ahead(offset, patch.offset)..)) {
                let shared = from.len().min(to.len());
                to[..shared].copy_from_slice(&from[..shared]);
            }
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let bytes = bytes.to_vec();
        lock(&self.patches).push(Patch { offset, bytes });
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn drop_cache(&self) {}
}
