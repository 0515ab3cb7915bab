//! A store whose disk fails reads recovers as its error says.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::checked_file::SUMS_FILE;
use super::tests::kept;
use super::{DATABASE_FILE, DiskKeyValue};
use crate::disk::folder::{File, Folder};
use crate::disk::memory::MemoryFolder;
use crate::execution::state_machine::{StateMachine, TroubleKind};
use crate::store::key_value::KeyValue;

/// Fails the reads of some bytes of the file with this name. A file that it creates is sound.
#[derive(Debug)]
struct Bad<T> {
    below: T,
    name: &'static str,
    bytes: Range<u64>,
}

impl Folder for Bad<Arc<dyn Folder>> {
    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.below.create(name)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let below = self.below.open(name)?;
        if name != self.name {
            return Ok(below);
        }
        Ok(Box::new(Bad {
            below,
            name: self.name,
            bytes: self.bytes.clone(),
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.below.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.below.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.below.list()
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.below.free_bytes()
    }

    fn path(&self) -> &Path {
        self.below.path()
    }
}

impl File for Bad<Box<dyn File>> {
    fn size(&self) -> io::Result<u64> {
        self.below.size()
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.below.preallocate(bytes)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if offset < self.bytes.end && self.bytes.start < offset + bytes.len() as u64 {
            return Err(rustix::io::Errno::IO.into());
        }
        self.below.read_at(bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.below.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.below.sync()
    }

    fn drop_cache(&self) {}
}

fn kept_with_bad(name: &'static str, bytes: Range<u64>) -> Arc<dyn Folder> {
    let below: Arc<dyn Folder> = MemoryFolder::new();
    drop(kept(&below));
    Arc::new(Bad { below, name, bytes })
}

#[test]
fn unreadable_pages_end_at_most_one_start() {
    let cases = [
        (DATABASE_FILE, 200_000..400_000),
        (DATABASE_FILE, 40_960..u64::MAX),
        (SUMS_FILE, 0..512),
    ];
    for (name, bytes) in cases {
        let folder = kept_with_bad(name, bytes);
        let mut store = DiskKeyValue::open(&folder, 0).unwrap();
        store.digest();
        if let Some(trouble) = store.trouble() {
            assert_eq!(trouble.kind, TroubleKind::Damaged);
            drop(store);
            store = DiskKeyValue::open(&folder, 0).unwrap();
        }
        assert_eq!(store.digest(), KeyValue::new().digest(), "{name}");
        folder.open("key-value.redb.damaged").unwrap();
    }
}

#[test]
fn a_file_that_is_unreadable_as_a_whole_stays_until_the_operator_moves_it() {
    for name in [DATABASE_FILE, SUMS_FILE] {
        let folder = kept_with_bad(name, 0..u64::MAX);
        let said = DiskKeyValue::open(&folder, 0).err().unwrap().to_string();
        assert!(
            said.contains("move key-value.redb and key-value.sums away"),
            "{said}"
        );
        folder.remove(DATABASE_FILE).unwrap();
        folder.remove(SUMS_FILE).unwrap();
        assert_eq!(DiskKeyValue::open(&folder, 0).unwrap().trouble(), None);
    }
}
