//! Open folders and files. [`super::folder`] says what each call makes durable.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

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
    /// The same from the device, whatever the page cache holds.
    fn read_uncached(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.drop_cache();
        self.read_at(bytes, offset)
    }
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
