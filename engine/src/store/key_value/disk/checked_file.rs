//! The file under the database. It returns exactly what was written, or an error.
//!
//! The database trusts its pages, so a byte that the disk changed would become a wrong answer or a
//! panic. This file keeps a checksum of every block in memory and checks each block that it reads.
//!
//! A file that is *kept* outlives its process. Each sync replaces [`SUMS_FILE`] in one step:
//! `length u64 | first block | checksum u64 … | checksum of all that u64`. The first block, the header
//! of the database, is only there. The database overwrites no other block that its last synced header
//! refers to. So after a crash the two files are the database as of that sync.
//!
//! *Cost.* 4.25 MiB of memory for each GiB, and one fast hash (xxh3) of every block that is read or
//! written. The file does not shrink, but the database reuses its free space.

mod device;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};

use redb::{BackendError, StorageBackend};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::disk::aside::{aside_name, is_read_error, naming, set_aside};
use crate::disk::file_system::replace;
use crate::disk::folder::{File, Folder};
use crate::disk::lock;

pub const DATABASE_FILE: &str = "key-value.redb";
pub(super) const SUMS_FILE: &str = "key-value.sums";

/// The length of a block. Database pages are one or more whole blocks. Bytes.
const BLOCK_BYTES: usize = 4096;
/// What the scrub reads in one step. Bytes.
pub(super) const SCRUBBED_BYTES: usize = 256 << 10;
/// The checksum of a block that was never written. It reads as zeros.
const NEVER: u64 = 0;

/// After a read error, this many other blocks may show that the rest of the file is readable.
const PROBES: usize = 16;

/// A file that detects damage.
#[derive(Debug)]
pub(super) struct CheckedFile {
    file: Box<dyn File>,
    blocks: RwLock<Blocks>,
    first: Mutex<Box<[u8]>>,
    /// What [`SUMS_FILE`] should hold. Its writers hold this lock.
    synced_sums: Mutex<Vec<u8>>,
    /// Whether only the header has changed since the file was opened. The database syncs it before it
    /// reads anything, and a start that fails must change no file. So syncs wait for another write.
    is_as_opened: AtomicBool,
    /// The folder of a file that is kept.
    pub folder: Option<Arc<dyn Folder>>,
    /// Once this is set, nothing is written any more.
    pub closed: Arc<AtomicBool>,
    /// The first error of the disk. The database tells only one of its threads which it was.
    pub failure: Arc<OnceLock<io::Error>>,
}

#[derive(Debug, Default)]
struct Blocks {
    /// The length of the file for the database. Bytes.
    len: u64,
    /// The checksum of each block.
    sums: Vec<AtomicU64>,
    /// For each block of an earlier run: whether this run has neither written it nor found it sound.
    /// That run may have overwritten it after its last sync, if it was free.
    unconfirmed: Vec<AtomicBool>,
}

impl Blocks {
    /// None if the file does not have this block.
    fn written_sum(&self, number: usize) -> Option<u64> {
        Some(self.sums.get(number)?.load(Ordering::Acquire)).filter(|sum| *sum != NEVER)
    }

    fn is_unconfirmed(&self, number: usize) -> bool {
        (self.unconfirmed.get(number)).is_some_and(|it| it.load(Ordering::Acquire))
    }

    fn confirm(&self, number: usize) {
        if let Some(unconfirmed) = self.unconfirmed.get(number) {
            unconfirmed.store(false, Ordering::Release);
        }
    }
}

impl CheckedFile {
    pub(super) fn new(file: Box<dyn File>) -> CheckedFile {
        CheckedFile {
            file,
            blocks: RwLock::default(),
            first: Mutex::new(vec![0; BLOCK_BYTES].into()),
            synced_sums: Mutex::default(),
            is_as_opened: AtomicBool::new(false),
            folder: None,
            closed: Arc::default(),
            failure: Arc::default(),
        }
    }

    /// Keeps this file in `folder` from now on.
    pub(super) fn kept_in(self, folder: Option<&Arc<dyn Folder>>) -> CheckedFile {
        let folder = folder.cloned();
        CheckedFile { folder, ..self }
    }

    /// The file as of its last sync.
    pub(super) fn open(file: Box<dyn File>, folder: &Arc<dyn Folder>) -> io::Result<CheckedFile> {
        let path = folder.path().join(SUMS_FILE);
        let sums = folder.open(SUMS_FILE).map_err(naming(&path))?;
        let broken = || io::Error::new(io::ErrorKind::InvalidData, "its checksums are damaged");
        // The checksums are far shorter than their blocks. This bounds what a damaged size costs.
        let size = sums.size()?.min(file.size()? + (1 << 20));
        let mut whole = vec![0; usize::try_from(size).map_err(|_| broken())?];
        let ends = [0, size.saturating_sub(1)];
        read_or_probe(&*sums, &mut whole, 0, ends.into_iter()).map_err(naming(&path))?;
        let (bytes, check) = whole.split_last_chunk().ok_or_else(broken)?;
        let (len, rest) = bytes.split_first_chunk().ok_or_else(broken)?;
        let (first, sums) = rest.split_at_checked(BLOCK_BYTES).ok_or_else(broken)?;
        if checksum(0, bytes).to_le_bytes() != *check {
            return Err(broken());
        }
        let sums = sums.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        Ok(CheckedFile {
            blocks: RwLock::new(Blocks {
                len: u64::from_le_bytes(*len),
                unconfirmed: sums.clone().map(|_| AtomicBool::new(true)).collect(),
                sums: sums.map(AtomicU64::new).collect(),
            }),
            first: Mutex::new(first.into()),
            synced_sums: Mutex::new(whole),
            is_as_opened: AtomicBool::new(true),
            ..CheckedFile::new(file).kept_in(Some(folder))
        })
    }

    fn fail(&self, why: io::Error) -> io::Error {
        self.failure
            .get_or_init(|| io::Error::new(why.kind(), why.to_string()));
        why
    }

    fn check_open(&self) -> io::Result<()> {
        if self.closed.load(Ordering::Acquire) {
            return Err(io::Error::other("the file is closed"));
        }
        Ok(())
    }

    fn sync_blocks(&self, blocks: &Blocks) -> io::Result<()> {
        let Some(folder) = self.folder.as_deref() else {
            return Ok(());
        };
        let mut bytes = [&blocks.len.to_le_bytes()[..], &lock(&self.first)].concat();
        for sum in &blocks.sums {
            bytes.extend_from_slice(&sum.load(Ordering::Acquire).to_le_bytes());
        }
        bytes.extend(checksum(0, &bytes).to_le_bytes());
        self.file.sync().map_err(|why| self.fail(why))?;
        let mut synced = lock(&self.synced_sums);
        // New checksums would hide from the next start that another thread has given up.
        self.check_open()?;
        // After an error, nobody knows which checksums the file has.
        synced.clear();
        replace(folder, SUMS_FILE, &bytes).map_err(|why| self.fail(why))?;
        *synced = bytes;
        Ok(())
    }

    /// Locks the blocks, and checks that they hold `bytes` bytes from `offset` on.
    fn blocks_of(&self, offset: u64, bytes: usize) -> io::Result<RwLockReadGuard<'_, Blocks>> {
        // No holder of the lock leaves it inconsistent when it panics.
        let blocks = self.blocks.read().unwrap_or_else(PoisonError::into_inner);
        let end = offset.checked_add(bytes as u64);
        if end.is_none_or(|end| end > blocks.len) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(blocks)
    }

    fn read_block(&self, blocks: &Blocks, number: usize, block: &mut [u8]) -> io::Result<()> {
        if number == 0 {
            block.copy_from_slice(&lock(&self.first));
            return Ok(());
        }
        let sum = blocks.sums[number].load(Ordering::Acquire);
        if sum == NEVER {
            block.fill(0);
            return Ok(());
        }
        let offset = number as u64 * BLOCK_BYTES as u64;
        let written = (1..blocks.sums.len()).filter(|other| blocks.written_sum(*other).is_some());
        let probes = written
            .clone()
            .take(PROBES / 2)
            .chain(written.rev().take(PROBES / 2));
        let probes = probes.map(|other| (other * BLOCK_BYTES) as u64);
        match read_or_probe(&*self.file, block, offset, probes) {
            Ok(()) if checksum(number, block) == sum => {
                blocks.confirm(number);
                Ok(())
            }
            Err(why) if why.kind() == io::ErrorKind::InvalidData => Err(self.give_up(why)),
            Err(why) if why.kind() != io::ErrorKind::UnexpectedEof => Err(self.fail(why)),
            // A file that ends too early was damaged, too.
            _ => Err(self.give_up(changed(offset))),
        }
    }

    /// The next start must rebuild the database. If this fails, that start finds the damage again.
    fn give_up(&self, damage: io::Error) -> io::Error {
        let damage = self.fail(damage);
        if let Some(folder) = &self.folder {
            let _writing = lock(&self.synced_sums);
            self.closed.store(true, Ordering::Release);
            let _ = folder.remove_if_present(&aside_name(DATABASE_FILE));
            let _ = set_aside(&**folder, SUMS_FILE);
        }
        damage
    }

    fn write_block(&self, blocks: &Blocks, number: usize, block: &[u8]) -> io::Result<()> {
        self.check_open()?;
        if number == 0 {
            lock(&self.first).copy_from_slice(block);
            return Ok(());
        }
        if self.is_as_opened.swap(false, Ordering::AcqRel) {
            self.sync_blocks(blocks)?;
        }
        let offset = number as u64 * BLOCK_BYTES as u64;
        self.file
            .write_at(block, offset)
            .map_err(|why| self.fail(why))?;
        blocks.sums[number].store(checksum(number, block), Ordering::Release);
        blocks.confirm(number);
        Ok(())
    }
}

/// What the database does with its file.
impl CheckedFile {
    pub fn len(&self) -> io::Result<u64> {
        Ok(self.blocks_of(0, 0)?.len)
    }

    pub fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let blocks = self.blocks_of(offset, out.len())?;
        for (number, from, piece) in pieces(offset, out.len()) {
            let out = &mut out[piece];
            if out.len() == BLOCK_BYTES {
                self.read_block(&blocks, number, out)?;
            } else {
                let mut block = [0; BLOCK_BYTES];
                self.read_block(&blocks, number, &mut block)?;
                out.copy_from_slice(&block[from..][..out.len()]);
            }
        }
        Ok(())
    }

    pub fn set_len(&self, len: u64) -> io::Result<()> {
        let mut blocks = self.blocks.write().unwrap_or_else(PoisonError::into_inner);
        let count = usize::try_from(len.div_ceil(BLOCK_BYTES as u64));
        let count = count.map_err(|_| io::ErrorKind::FileTooLarge)?;
        let last_bytes = len % BLOCK_BYTES as u64;
        if len < blocks.len && last_bytes > 0 {
            // If the file grows again, the removed bytes must read as zeros.
            let last_bytes = usize::try_from(last_bytes).expect("below a block");
            let mut block = [0; BLOCK_BYTES];
            self.read_block(&blocks, count - 1, &mut block)?;
            block[last_bytes..].fill(0);
            self.write_block(&blocks, count - 1, &block)?;
        }
        if count == 0 {
            lock(&self.first).fill(0);
        }
        blocks.sums.resize_with(count, || AtomicU64::new(NEVER));
        blocks.len = len;
        Ok(())
    }

    pub fn sync_data(&self) -> io::Result<()> {
        self.check_open()?;
        if self.is_as_opened.load(Ordering::Acquire) {
            return Ok(());
        }
        self.sync_blocks(&*self.blocks_of(0, 0)?)
    }

    pub fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let blocks = self.blocks_of(offset, data.len())?;
        for (number, from, piece) in pieces(offset, data.len()) {
            let data = &data[piece];
            if data.len() == BLOCK_BYTES {
                self.write_block(&blocks, number, data)?;
            } else {
                let mut block = [0; BLOCK_BYTES];
                self.read_block(&blocks, number, &mut block)?;
                block[from..][..data.len()].copy_from_slice(data);
                self.write_block(&blocks, number, &block)?;
            }
        }
        Ok(())
    }
}

/// The database owns its file, and the scrub needs it, too.
#[derive(Debug)]
pub(super) struct SharedFile(pub Arc<CheckedFile>);

impl StorageBackend for SharedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}

/// Reads, and tells a bad sector from a disk that fails as a whole. A bad sector is damage: it fails
/// twice, while the file is readable at one of the offsets in `probes`.
fn read_or_probe(
    file: &dyn File,
    bytes: &mut [u8],
    offset: u64,
    mut probes: impl Iterator<Item = u64>,
) -> io::Result<()> {
    let why = match file.read_at(bytes, offset) {
        Err(why) if is_read_error(&why) => why,
        read => return read,
    };
    if !probes.any(|probe| file.read_uncached(&mut [0], probe).is_ok()) {
        let advice = format!("if that persists, move {DATABASE_FILE} and {SUMS_FILE} away");
        return Err(io::Error::other(format!("{why} ({advice})")));
    }
    file.read_at(bytes, offset)
        .map_err(|why| match is_read_error(&why) {
            true => unreadable(offset, &why),
            false => why,
        })
}

fn unreadable(offset: u64, why: &io::Error) -> io::Error {
    let what = format!("the disk cannot read the bytes from {offset} on: {why}");
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn changed(offset: u64) -> io::Error {
    let what = format!("the {BLOCK_BYTES} bytes at byte {offset} are not those that were written");
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Splits `bytes` bytes from `offset` on by block: its number, the offset in it, and the range of
/// the bytes.
fn pieces(
    offset: u64,
    bytes: usize,
) -> impl Iterator<Item = (usize, usize, std::ops::Range<usize>)> {
    let block_bytes = BLOCK_BYTES as u64;
    let mut done = 0;
    std::iter::from_fn(move || {
        if done == bytes {
            return None;
        }
        let at = offset + done as u64;
        let number = usize::try_from(at / block_bytes).expect("below the number of blocks");
        let from = usize::try_from(at % block_bytes).expect("below a block");
        let piece = done..bytes.min(done + BLOCK_BYTES - from);
        done = piece.end;
        Some((number, from, piece))
    })
}

/// Includes the block number, to detect blocks that were written to the wrong place.
fn checksum(number: usize, block: &[u8]) -> u64 {
    xxh3_64_with_seed(block, number as u64).max(NEVER + 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::folder::Folder;
    use crate::disk::memory::MemoryFolder;

    #[derive(Clone, Debug)]
    enum Step {
        SetLen(u64),
        Write(u64, usize, u8),
        Read(u64, usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        let (offset, len) = (0u64..40_000, 0usize..10_000);
        prop_oneof![
            1 => (0u64..40_000).prop_map(Step::SetLen),
            4 => (offset.clone(), len.clone(), 1u8..).prop_map(|(at, len, byte)| Step::Write(at, len, byte)),
            4 => (offset, len).prop_map(|(at, len)| Step::Read(at, len)),
        ]
    }

    proptest! {
        #[test]
        fn behaves_like_memory(steps in prop::collection::vec(step(), 0..60)) {
            let folder = MemoryFolder::new();
            let file = CheckedFile::new(folder.create("file").unwrap());
            let mut model = Vec::new();
            for step in steps {
                match step {
                    Step::SetLen(len) => {
                        file.set_len(len).unwrap();
                        model.resize(usize::try_from(len).unwrap(), 0);
                    }
                    Step::Write(at, len, byte) => {
                        let done = file.write(at, &vec![byte; len]);
                        let at = usize::try_from(at).unwrap();
                        let room = model.get_mut(at..at + len);
                        prop_assert_eq!(done.is_ok(), room.is_some());
                        if let Some(room) = room {
                            room.fill(byte);
                        }
                    }
                    Step::Read(at, len) => {
                        let mut found = vec![9; len];
                        let done = file.read(at, &mut found);
                        let at = usize::try_from(at).unwrap();
                        let expected = model.get(at..at + len);
                        prop_assert_eq!(done.is_ok(), expected.is_some());
                        if let Some(expected) = expected {
                            prop_assert_eq!(found, expected);
                        }
                    }
                }
                prop_assert_eq!(file.len().unwrap(), model.len() as u64);
            }
        }
    }

    #[test]
    fn a_changed_moved_or_missing_block_is_an_error() {
        let folder = MemoryFolder::new();
        let file = CheckedFile::new(folder.create("file").unwrap());
        file.set_len(5 * 4096).unwrap();
        for block in [0, 1, 3] {
            file.write(block * 4096, &[7; 4096]).unwrap();
        }
        let read = |block: u64| file.read(block * 4096 + 1, &mut [0; 9]);
        let below = folder.open("file").unwrap();
        below.write_at(&[6], 4096 + 4000).unwrap();
        let why = read(1).expect_err("a byte was changed");
        assert_eq!(why.kind(), io::ErrorKind::InvalidData);
        let rest = file.write(4096 + 4000, &[7]);
        rest.expect_err("the rest of the block is damaged");
        file.write(4096, &[8; 4096]).unwrap();
        read(1).unwrap();

        // Equal blocks have different checksums, and a block that was never written reads as zeros.
        let sums = |number| checksum(number, &[7; 4096]);
        assert_ne!(sums(0), sums(3));
        below.write_at(&[1; 4096], 4 * 4096).unwrap();
        read(4).expect("the file ignores the block's bytes");

        folder.remove("file").unwrap();
        let cut = folder.create("file").unwrap();
        let file = CheckedFile { file: cut, ..file };
        let why = file.read(4096, &mut [0; 9]).expect_err("the file was cut");
        assert_eq!(why.kind(), io::ErrorKind::InvalidData);
    }
}
