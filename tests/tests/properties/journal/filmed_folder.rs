//! A folder in memory that keeps a copy of itself after each change, as a power cut would leave it.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use twostep_engine::disk::folder::{File, Folder};
use twostep_engine::disk::memory::MemoryFolder;

#[derive(Clone, Debug, Default)]
pub struct FilmedFolder {
    disk: Arc<MemoryFolder>,
    film: Arc<Mutex<Film>>,
    created: Arc<AtomicUsize>,
}

/// One lock holds both, so a test learns nothing new while a copy is made.
#[derive(Debug, Default)]
struct Film {
    known: u64,
    /// What a test knew at each time, and the folder.
    copies: Vec<(u64, Arc<MemoryFolder>)>,
}

impl FilmedFolder {
    /// Notes what all later copies must hold.
    pub fn know(&self, number: u64) {
        self.locked().known = number;
    }

    /// How many files were created.
    pub fn created(&self) -> usize {
        self.created.load(Ordering::SeqCst)
    }

    pub fn copies(&self) -> Vec<(u64, Arc<MemoryFolder>)> {
        self.locked().copies.clone()
    }

    fn locked(&self) -> MutexGuard<'_, Film> {
        self.film.lock().unwrap()
    }

    fn film<T>(&self, changed: io::Result<T>) -> io::Result<T> {
        let mut film = self.locked();
        let copy = (film.known, self.disk.copy());
        film.copies.push(copy);
        changed
    }
}

impl Folder for FilmedFolder {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.created.fetch_add(1, Ordering::SeqCst);
        let file = self.film(self.disk.create(name))?;
        Ok(Box::new(FilmedFile(file, self.clone())))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(FilmedFile(self.disk.open(name)?, self.clone())))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.film(self.disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.film(self.disk.remove(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }

    fn path(&self) -> &Path {
        self.disk.path()
    }
}

#[derive(Debug)]
struct FilmedFile(Box<dyn File>, FilmedFolder);

impl File for FilmedFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.1.film(self.0.preallocate(bytes))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(bytes, offset)
    }

    /// Power cuts also hit the middle of a write.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (first, second) = bytes.split_at(bytes.len() / 2);
        self.1.film(self.0.write_at(first, offset))?;
        let rest = offset + first.len() as u64;
        self.1.film(self.0.write_at(second, rest))
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }

    fn drop_cache(&self) {
        self.0.drop_cache();
    }
}
