//! The folder with faults.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::handle::{DiskFaultHandle, DiskFaults};
use crate::disk::folder::{File, Folder};
use crate::disk::lock;

/// Unsynced writes in their order: offset and bytes.
type Unsynced = Arc<Mutex<Vec<(u64, Vec<u8>)>>>;

#[derive(Debug)]
enum NameChange {
    Rename(String, String),
    Remove(String),
}

/// A folder with faults around another one.
#[derive(Debug)]
pub struct FaultyFolder {
    below: Arc<dyn Folder>,
    handle: DiskFaultHandle,
    names: Mutex<Names>,
}

/// The unsynced changes, which the folder below does not know.
#[derive(Debug, Default)]
struct Names {
    changes: VecDeque<NameChange>,
    /// The writes to every open file, by its current name. All handles of a file share them.
    unsynced: BTreeMap<String, Unsynced>,
}

impl FaultyFolder {
    pub fn new(below: Arc<dyn Folder>, handle: DiskFaultHandle) -> Arc<FaultyFolder> {
        Arc::new(FaultyFolder {
            below,
            handle,
            names: Mutex::default(),
        })
    }

    fn file(&self, below: Box<dyn File>, unsynced: Unsynced) -> Box<dyn File> {
        let handle = self.handle.clone();
        Box::new(FaultyFile {
            below,
            handle,
            unsynced,
        })
    }
}

impl Names {
    /// The name of the file in the folder below; none if the file does not exist.
    fn below(&self, name: &str) -> Option<String> {
        let mut name = name;
        for change in self.changes.iter().rev() {
            match change {
                NameChange::Rename(from, to) if to == name => name = from,
                NameChange::Rename(from, _) if from == name => return None,
                NameChange::Remove(removed) if removed == name => return None,
                NameChange::Rename(..) | NameChange::Remove(_) => {}
            }
        }
        Some(name.to_owned())
    }

    fn apply(&mut self, below: &dyn Folder) -> io::Result<()> {
        while let Some(change) = self.changes.pop_front() {
            match change {
                NameChange::Rename(from, to) => below.rename(&from, &to)?,
                NameChange::Remove(name) => below.remove(&name)?,
            }
        }
        Ok(())
    }

    /// Whether an unsynced change concerns the name.
    fn concerns(&self, name: &str) -> bool {
        self.changes.iter().any(|change| match change {
            NameChange::Rename(from, to) => from == name || to == name,
            NameChange::Remove(removed) => removed == name,
        })
    }
}

impl Folder for FaultyFolder {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.handle.refuse_writes()?;
        let mut names = lock(&self.names);
        if names.concerns(name) {
            // The name is reused, so the changes become durable now. They may at any time.
            names.apply(&*self.below)?;
        }
        let below = self.below.create(name)?;
        let unsynced = Unsynced::default();
        names.unsynced.insert(name.to_owned(), unsynced.clone());
        Ok(self.file(below, unsynced))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let mut names = lock(&self.names);
        let below = names.below(name).ok_or(io::ErrorKind::NotFound)?;
        let below = self.below.open(&below)?;
        let unsynced = names.unsynced.entry(name.to_owned()).or_default().clone();
        Ok(self.file(below, unsynced))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let faults = self.handle.refuse_writes()?;
        let mut names = lock(&self.names);
        if names.below(from).is_none() {
            return Err(io::ErrorKind::NotFound.into());
        }
        let change = NameChange::Rename(from.to_owned(), to.to_owned());
        names.changes.push_back(change);
        if let Some(unsynced) = names.unsynced.remove(from) {
            names.unsynced.insert(to.to_owned(), unsynced);
        }
        if faults.lose_unsynced {
            return Ok(());
        }
        names.apply(&*self.below)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        // Files can be removed from a full disk.
        if self.handle.faults().read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        let mut names = lock(&self.names);
        let below = names.below(name).ok_or(io::ErrorKind::NotFound)?;
        // This fails if the file does not exist.
        self.below.open(&below)?;
        names.changes.push_back(NameChange::Remove(name.to_owned()));
        names.unsynced.remove(name);
        if self.handle.faults().lose_unsynced {
            return Ok(());
        }
        names.apply(&*self.below)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut list = self.below.list()?;
        for change in &lock(&self.names).changes {
            let (gone, new) = match change {
                NameChange::Rename(from, to) => (from, Some(to)),
                NameChange::Remove(name) => (name, None),
            };
            list.retain(|name| name != gone && Some(name) != new);
            list.extend(new.cloned());
        }
        list.sort_unstable();
        Ok(list)
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.delay();
        let faults = self.handle.faults();
        if faults.failing_syncs {
            return Err(io::Error::other("this sync fails on purpose"));
        }
        if faults.ignored_syncs {
            return Ok(());
        }
        lock(&self.names).apply(&*self.below)?;
        self.below.sync()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        if self.handle.faults().full {
            return Ok(0);
        }
        self.below.free_bytes()
    }

    fn path(&self) -> &Path {
        self.below.path()
    }
}

#[derive(Debug)]
struct FaultyFile {
    below: Box<dyn File>,
    handle: DiskFaultHandle,
    unsynced: Unsynced,
}

impl FaultyFile {
    fn write(
        &self,
        bytes: &[u8],
        offset: u64,
        pass_on: impl Fn(&(dyn File + 'static), &[u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let faults = self.handle.refuse_writes()?;
        let mut unsynced = lock(&self.unsynced);
        // Writes must not overtake earlier ones.
        if faults.lose_unsynced || faults.failing_syncs || !unsynced.is_empty() {
            unsynced.push((offset, bytes.to_owned()));
            return Ok(());
        }
        pass_on(&*self.below, bytes, offset)
    }
}

impl File for FaultyFile {
    fn size(&self) -> io::Result<u64> {
        let unsynced = lock(&self.unsynced);
        let ends = unsynced
            .iter()
            .map(|(offset, bytes)| offset + bytes.len() as u64);
        Ok(self.below.size()?.max(ends.max().unwrap_or(0)))
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.handle.refuse_writes()?;
        self.below.preallocate(bytes)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let unsynced = lock(&self.unsynced);
        if unsynced.is_empty() {
            return self.below.read_at(bytes, offset);
        }
        let end = offset + bytes.len() as u64;
        // The folder below holds the beginning. Unsynced writes must cover the rest.
        let there = self.below.size()?.saturating_sub(offset).min(end - offset);
        let there = usize::try_from(there).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        self.below.read_at(&mut bytes[..there], offset)?;
        let mut known = offset + there as u64;
        for (at, written) in unsynced.iter() {
            let (from, to) = ((*at).max(offset), (at + written.len() as u64).min(end));
            if from < to {
                let place = |position: u64, base: u64| {
                    usize::try_from(position - base).map_err(|_| io::ErrorKind::UnexpectedEof)
                };
                let found = &written[place(from, *at)?..place(to, *at)?];
                bytes[place(from, offset)?..place(to, offset)?].copy_from_slice(found);
                if from <= known {
                    known = known.max(to);
                }
            }
        }
        if known < end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn read_uncached(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if lock(&self.unsynced).is_empty() {
            return self.below.read_uncached(bytes, offset);
        }
        self.read_at(bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write(bytes, offset, File::write_at)
    }

    fn write_uncached(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write(bytes, offset, File::write_uncached)
    }

    fn durable_handle(&self) -> Option<Arc<std::fs::File>> {
        // Such a write leaves nothing unsynced that could be lost.
        let others = DiskFaults {
            lose_unsynced: false,
            ..self.handle.faults()
        };
        let is_plain = others == DiskFaults::default() && lock(&self.unsynced).is_empty();
        self.below.durable_handle().filter(|_| is_plain)
    }

    fn drop_cache(&self) {
        self.below.drop_cache();
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.delay();
        let mut unsynced = lock(&self.unsynced);
        let faults = self.handle.faults();
        if faults.ignored_syncs {
            return Ok(());
        }
        if faults.failing_syncs {
            unsynced.clear();
            return Err(io::Error::other("this sync fails on purpose"));
        }
        for (offset, bytes) in unsynced.drain(..) {
            self.below.write_at(&bytes, offset)?;
        }
        self.below.sync()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::disk::faults::DiskFaults;
    use crate::disk::memory::MemoryFolder;

    fn none() -> DiskFaults {
        DiskFaults::default()
    }

    /// These faults and no others.
    fn only(set: impl FnOnce(&mut DiskFaults)) -> DiskFaults {
        let mut faults = none();
        set(&mut faults);
        faults
    }

    fn faulty(faults: DiskFaults) -> (Arc<MemoryFolder>, Arc<FaultyFolder>, DiskFaultHandle) {
        let (below, handle) = (MemoryFolder::new(), DiskFaultHandle::new());
        handle.set(faults);
        let folder = FaultyFolder::new(Arc::<MemoryFolder>::clone(&below), handle.clone());
        (below, folder, handle)
    }

    fn content(folder: &dyn Folder, name: &str) -> Vec<u8> {
        let file = folder.open(name).unwrap();
        let mut bytes = vec![0; usize::try_from(file.size().unwrap()).unwrap()];
        file.read_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[test]
    fn the_process_sees_unsynced_bytes_and_a_power_cut_loses_them() {
        let (below, folder, _) = faulty(only(|faults| faults.lose_unsynced = true));
        let file = folder.create("f").unwrap();
        file.preallocate(8).unwrap();
        file.write_at(b"abcd", 0).unwrap();
        file.sync().unwrap();
        file.write_at(b"xyz", 2).unwrap();
        file.write_at(b"tail", 8).unwrap();
        assert_eq!(content(&*folder, "f"), b"abxyz\0\0\0tail");
        assert_eq!(content(&*below, "f"), b"abcd\0\0\0\0");
        drop(file);
        assert_eq!(content(&*folder, "f"), b"abxyz\0\0\0tail");
        folder.open("f").unwrap().sync().unwrap();
        assert_eq!(content(&*below, "f"), b"abxyz\0\0\0tail");
    }

    #[test]
    fn a_power_cut_loses_unsynced_names() {
        let (below, folder, _) = faulty(only(|faults| faults.lose_unsynced = true));
        folder.create("new.tmp").unwrap();
        folder.create("old").unwrap();
        folder.rename("new.tmp", "new").unwrap();
        folder.remove("old").unwrap();
        assert_eq!(folder.list().unwrap(), ["new"]);
        folder.open("new").unwrap();
        for gone in ["new.tmp", "old"] {
            let error = folder.open(gone).expect_err("gone");
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
            folder.remove(gone).expect_err("gone");
        }
        folder.remove("none").expect_err("there was none");
        assert_eq!(below.list().unwrap(), ["new.tmp", "old"]);
        folder.create("new.tmp").unwrap();
        assert_eq!(folder.list().unwrap(), ["new", "new.tmp"]);
        folder.remove("new.tmp").unwrap();
        folder.sync().unwrap();
        assert_eq!(below.list().unwrap(), ["new"]);
    }

    #[test]
    fn full_and_read_only_disks_refuse_writes_until_the_fault_ends() {
        let (_, folder, handle) = faulty(none());
        let file = folder.create("f").unwrap();
        handle.set(only(|faults| faults.full = true));
        let kind = |result: io::Result<()>| result.expect_err("refused").kind();
        assert_eq!(kind(file.write_at(b"a", 0)), io::ErrorKind::StorageFull);
        assert_eq!(kind(file.preallocate(1)), io::ErrorKind::StorageFull);
        assert_eq!(folder.free_bytes().unwrap(), 0);
        handle.set(only(|faults| faults.read_only = true));
        let read_only = io::ErrorKind::ReadOnlyFilesystem;
        assert_eq!(kind(file.write_at(b"a", 0)), read_only);
        assert_eq!(kind(folder.remove("f")), read_only);
        assert_eq!(kind(folder.rename("f", "g")), read_only);
        handle.set(none());
        file.write_at(b"a", 0).unwrap();
        file.sync().unwrap();
        assert_eq!(content(&*folder, "f"), b"a");
    }

    #[test]
    fn a_failed_sync_loses_its_bytes() {
        let (below, folder, handle) = faulty(only(|faults| faults.failing_syncs = true));
        let file = folder.create("f").unwrap();
        file.write_at(b"lost", 0).unwrap();
        file.sync().expect_err("the fault");
        handle.set(none());
        file.sync().unwrap();
        assert_eq!(content(&*below, "f"), b"", "a second sync does not help");
        file.write_at(b"kept", 0).unwrap();
        file.sync().unwrap();
        assert_eq!(content(&*below, "f"), b"kept");
    }

    #[test]
    fn a_hung_sync_returns_when_the_fault_ends() {
        let (below, folder, handle) = faulty(only(|faults| {
            (faults.hung, faults.lose_unsynced) = (true, true);
        }));
        let file = folder.create("f").unwrap();
        file.write_at(b"late", 0).unwrap();
        let syncing = std::thread::spawn(move || file.sync());
        std::thread::sleep(Duration::from_millis(50));
        assert!(!syncing.is_finished());
        assert_eq!(content(&*below, "f"), b"");
        handle.set(none());
        syncing.join().unwrap().unwrap();
        assert_eq!(content(&*below, "f"), b"late");
    }
}
