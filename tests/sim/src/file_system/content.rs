//! The bytes of one simulated file, and what a power cut leaves of them.
//!
//! The file holds its newest bytes, and a log that can undo the changes. So a sync copies nothing.
//! A page that was never written takes no memory.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::SystemTime;

use twostep_engine::__private::wall_clock;

use crate::disk::DiskFate;
use crate::random::Random;

const PAGE_BYTES: usize = 4096;
/// A disk writes a sector whole or not at all.
const SECTOR_BYTES: usize = 512;
/// How many synced changes [`DiskFate::SyncedLost`] can undo.
const SYNCED_MAX: usize = 64;

pub(super) struct Content {
    pub inode: u64,
    pub modified: SystemTime,
    pub len: usize,
    /// Reads of these bytes fail.
    pub unreadable: Range<usize>,
    /// All bytes from `len` on are zeros.
    pages: Vec<Option<Box<[u8]>>>,
    /// The oldest first. The first `synced` ones are durable.
    changes: VecDeque<Change>,
    synced: usize,
}

struct Change {
    range: Range<usize>,
    /// What `range` held before. Zeros at the end may be left out.
    before: Vec<u8>,
    len_before: usize,
    may_tear: bool,
}

impl Content {
    pub fn new(inode: u64) -> Content {
        Content {
            inode,
            modified: wall_clock(),
            len: 0,
            unreadable: 0..0,
            pages: Vec::new(),
            changes: VecDeque::new(),
            synced: 0,
        }
    }

    pub fn read(&self, bytes: &mut [u8], offset: usize) {
        let (stored, zeros) = bytes.split_at_mut(self.stored(&(offset..offset + bytes.len())));
        zeros.fill(0);
        for piece in pieces(offset..offset + stored.len(), PAGE_BYTES) {
            let out = &mut stored[piece.start - offset..piece.end - offset];
            match &self.pages[piece.start / PAGE_BYTES] {
                Some(page) => out.copy_from_slice(&page[piece.start % PAGE_BYTES..][..piece.len()]),
                None => out.fill(0),
            }
        }
    }

    pub fn byte(&self, offset: usize) -> Option<u8> {
        let mut byte = [0];
        self.read(&mut byte, offset);
        (offset < self.len).then_some(byte[0])
    }

    /// All bytes after these are zeros.
    pub fn written_bytes(&self) -> usize {
        self.stored(&(0..self.len))
    }

    pub fn last_change(&self) -> Option<Range<usize>> {
        self.changes.back().map(|change| change.range.clone())
    }

    /// What a byte was before the last change to it. Zero if the log no longer has that change.
    pub fn earlier_byte(&self, offset: usize) -> u8 {
        let change = self.changes.iter().rfind(|it| it.range.contains(&offset));
        let byte = change.and_then(|it| it.before.get(offset - it.range.start));
        byte.copied().unwrap_or(0)
    }

    pub fn write(&mut self, bytes: &[u8], offset: usize) {
        if !bytes.is_empty() {
            self.log(offset..offset + bytes.len(), true);
            self.store(bytes, offset);
            self.len = self.len.max(offset + bytes.len());
        }
    }

    pub fn set_len(&mut self, len: usize) {
        self.log(len..len + self.stored(&(len..self.len)), false);
        self.resize(len);
    }

    pub fn sync(&mut self) {
        self.changes
            .drain(..self.changes.len().saturating_sub(SYNCED_MAX));
        self.synced = self.changes.len();
    }

    pub fn cut_power(&mut self, fate: DiskFate, random: &mut Random) {
        if fate == DiskFate::SyncedLost {
            // A file keeps its length and its header, so that the loss is silent.
            self.synced = random.count(self.synced.min(2), self.synced);
        }
        // A sector or a length that reached the disk includes all earlier changes to it.
        let (mut kept_sectors, mut kept_len) = (BTreeSet::new(), None);
        let mut len = self.len;
        for mut change in self.changes.split_off(self.synced).into_iter().rev() {
            let kept_per_mille = match fate {
                DiskFate::Torn if change.may_tear => *random.pick(&[0, 500, 1000]),
                DiskFate::Torn => *random.pick(&[0, 1000]),
                _ => 0,
            };
            change.before.resize(change.range.len(), 0);
            for piece in pieces(change.range.clone(), SECTOR_BYTES) {
                let sector = piece.start / SECTOR_BYTES;
                if random.chance(kept_per_mille) {
                    kept_sectors.insert(sector);
                } else if !kept_sectors.contains(&sector) {
                    let before = &change.before[piece.start - change.range.start..];
                    self.store(&before[..piece.len()], piece.start);
                }
            }
            if random.chance(kept_per_mille) {
                kept_len.get_or_insert(len);
            }
            len = change.len_before;
        }
        self.resize(kept_len.unwrap_or(len));
    }

    /// How many bytes at the start of `range` may be other than zero.
    fn stored(&self, range: &Range<usize>) -> usize {
        let end = range.end.min(self.len).min(self.pages.len() * PAGE_BYTES);
        end.saturating_sub(range.start)
    }

    fn log(&mut self, range: Range<usize>, may_tear: bool) {
        let mut before = vec![0; self.stored(&range)];
        self.read(&mut before, range.start);
        self.changes.push_back(Change {
            range,
            before,
            len_before: self.len,
            may_tear,
        });
        self.modified = wall_clock();
    }

    /// Changes the bytes for good: no power cut undoes that.
    pub fn store(&mut self, bytes: &[u8], offset: usize) {
        for piece in pieces(offset..offset + bytes.len(), PAGE_BYTES) {
            let number = piece.start / PAGE_BYTES;
            if self.pages.len() <= number {
                self.pages.resize(number + 1, None);
            }
            let page = self.pages[number].get_or_insert_with(|| vec![0; PAGE_BYTES].into());
            page[piece.start % PAGE_BYTES..][..piece.len()]
                .copy_from_slice(&bytes[piece.start - offset..piece.end - offset]);
        }
    }

    fn resize(&mut self, len: usize) {
        self.pages.truncate(len.div_ceil(PAGE_BYTES));
        if let Some(Some(last)) = self.pages.get_mut(len / PAGE_BYTES) {
            last[len % PAGE_BYTES..].fill(0);
        }
        self.len = len;
    }
}

/// Splits `range` at the multiples of `unit`.
fn pieces(mut range: Range<usize>, unit: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        let piece = range.start..range.end.min((range.start / unit + 1) * unit);
        range.start = piece.end;
        (!piece.is_empty()).then_some(piece)
    })
}
