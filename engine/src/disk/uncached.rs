//! Writes and reads that bypass the page cache (`O_DIRECT`).
//!
//! A node seldom reads its journal or its snapshots. Through the cache, each written page would
//! first be allocated and cleared, and a large file would wait there for its sync. That sync then
//! holds up all others on the disk.
//!
//! The system takes such writes only in whole pages, from aligned memory. A write that begins within a
//! page therefore repeats the bytes before it, as the cache would. A write goes through the cache if it ends
//! within a page, or if the file system refuses it.
//!
//! The writer copies bytes into aligned memory. It saves that copy if they begin a page, and
//! the caller has aligned them with [`padding`].

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, fcntl_setfl};

/// The unit of uncached writes. Bytes.
pub const PAGE_BYTES: usize = 4096;
/// Longer writes go in pieces. Bytes.
const PIECE_BYTES: usize = 1 << 20;

/// Writes to one file. Nobody else may use that handle during a write.
#[derive(Default)]
pub(super) struct UncachedWriter {
    buffer: Vec<u8>,
    /// The last page that it wrote: its offset in the file, and its place in `buffer`.
    last_page: Option<(u64, usize)>,
    /// The offset of the last write, and what its page holds before it. A retry must not read these
    /// bytes from a page whose write has just failed.
    prefix: Option<(u64, [u8; PAGE_BYTES])>,
    is_refused: bool,
}

impl UncachedWriter {
    pub fn write(&mut self, file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
        let is_whole = (offset + bytes.len() as u64).is_multiple_of(PAGE_BYTES as u64);
        if is_whole && !self.is_refused {
            match self.write_pages(file, bytes, offset) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.is_refused = true,
                // The write begins behind the end of the file.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                written => return written,
            }
        }
        self.forget();
        file.write_all_at(bytes, offset)
    }

    /// The file has changed in another way.
    pub fn forget(&mut self) {
        (self.last_page, self.prefix) = (None, None);
    }

    fn write_pages(&mut self, file: &File, mut bytes: &[u8], offset: u64) -> io::Result<()> {
        let is_aligned = (bytes.as_ptr().addr() as u64 | offset).is_multiple_of(PAGE_BYTES as u64);
        if is_aligned {
            self.forget();
            return write_direct(file, bytes, offset);
        }
        if self.buffer.is_empty() {
            self.buffer = vec![0; PIECE_BYTES + PAGE_BYTES];
        }
        let pages = aligned(&mut self.buffer);
        let mut before = usize::try_from(offset % PAGE_BYTES as u64).expect("less than a page");
        let (mut first, mut prefix) = (offset - before as u64, [0; PAGE_BYTES]);
        match (&self.prefix, self.last_page.take()) {
            (Some((at, known)), _) if *at == offset => prefix = *known,
            (_, Some((at, place))) if at == first => {
                prefix.copy_from_slice(&pages[place..][..PAGE_BYTES]);
            }
            _ => file.read_exact_at(&mut prefix[..before], first)?,
        }
        self.prefix = Some((offset, prefix));
        pages[..before].copy_from_slice(&prefix[..before]);
        let mut last_page = None;
        while !bytes.is_empty() {
            let (piece, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES - before));
            let len = before + piece.len();
            pages[before..len].copy_from_slice(piece);
            write_direct(file, &pages[..len], first)?;
            (bytes, before, first) = (rest, 0, first + len as u64);
            last_page = Some((first - PAGE_BYTES as u64, len - PAGE_BYTES));
        }
        self.last_page = last_page;
        Ok(())
    }
}

/// How many bytes of `buffer` to skip, so that the rest can be written at `offset` without a copy.
pub fn padding(buffer: &[u8], offset: usize) -> usize {
    offset.wrapping_sub(buffer.as_ptr().addr()) % PAGE_BYTES
}

/// The part of a buffer that begins with a page of memory, and is one page shorter.
pub(super) fn aligned(buffer: &mut [u8]) -> &mut [u8] {
    let (skipped, len) = (padding(buffer, 0), buffer.len() - PAGE_BYTES);
    &mut buffer[skipped..][..len]
}

/// Reads any range through a handle with `O_DIRECT`, which takes only whole pages.
pub(super) fn read_direct(file: &File, mut bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
    let mut buffer = vec![0; bytes.len().min(PIECE_BYTES) + 3 * PAGE_BYTES];
    let pages = aligned(&mut buffer);
    while !bytes.is_empty() {
        let before = usize::try_from(offset % PAGE_BYTES as u64).expect("less than a page");
        let wanted = before + bytes.len().min(PIECE_BYTES);
        let pages = &mut pages[..wanted.next_multiple_of(PAGE_BYTES)];
        let end = match file.read_at(pages, offset - before as u64) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?.min(wanted),
        };
        if end <= before {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (filled, rest) = bytes.split_at_mut(end - before);
        filled.copy_from_slice(&pages[before..end]);
        offset += filled.len() as u64;
        bytes = rest;
    }
    Ok(())
}

fn write_direct(file: &File, pages: &[u8], offset: u64) -> io::Result<()> {
    fcntl_setfl(file, OFlags::DIRECT)?;
    let written = file.write_all_at(pages, offset);
    fcntl_setfl(file, OFlags::empty())?;
    written
}

impl std::fmt::Debug for UncachedWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UncachedWriter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::folder::DiskFolder;

    #[test]
    #[ignore = "needs O_DIRECT"]
    fn a_retry_repeats_the_bytes_before_it_from_memory() {
        let (file, mut writer) = (tempfile::tempfile().unwrap(), UncachedWriter::default());
        file.write_all_at(b"durable", 0).unwrap();
        let rest = [1; 2 * PAGE_BYTES - 7];
        writer.write(&file, &rest, 7).unwrap();
        assert!(!writer.is_refused, "the file system takes direct writes");
        file.write_all_at(b"damaged", 0).unwrap();
        writer.write(&file, &rest, 7).unwrap();
        let mut found = [0; 7];
        file.read_exact_at(&mut found, 0).unwrap();
        assert_eq!(&found, b"durable");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn any_mix_of_writes_gives_the_bytes_of_plain_ones(
            writes in prop::collection::vec((0..3 * PAGE_BYTES, prop_oneof![6 => 0..2usize, 3 => 4..7usize, 1 => Just(300)], 0..5u8), 1..16),
        ) {
            let parent = tempfile::tempdir().unwrap();
            let file = DiskFolder::open(parent.path()).unwrap().create("file").unwrap();
            let mut expected = Vec::new();
            for (mark, (offset, pages, kind)) in (1u8..).zip(writes) {
                let whole = (offset + 1).next_multiple_of(PAGE_BYTES) + pages * PAGE_BYTES;
                let end = if kind < 2 { offset + 9 } else { whole };
                let buffer: Vec<u8> = (0..end + PAGE_BYTES).map(|at| mark ^ (at % 251).to_le_bytes()[0]).collect();
                let skipped = if kind < 3 { 0 } else { padding(&buffer, offset) };
                let bytes = &buffer[skipped..][..end - offset];
                match kind {
                    0 => file.write_at(bytes, offset as u64).unwrap(),
                    _ => file.write_uncached(bytes, offset as u64).unwrap(),
                }
                expected.resize(expected.len().max(end), 0);
                expected[offset..end].copy_from_slice(bytes);
                let mut found = vec![0; expected.len()];
                file.read_uncached(&mut found[offset..], offset as u64).unwrap();
                prop_assert!(found[offset..] == expected[offset..]);
                file.read_at(&mut found, 0).unwrap();
                prop_assert!(found == expected && file.size().unwrap() == found.len() as u64);
            }
        }
    }
}
