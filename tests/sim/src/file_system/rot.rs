//! Bits that flip on a simulated disk, without any sign.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{SimFileSystem, lock};
use crate::random::Random;

/// How often it looks for a byte that is not zero.
const DRAWS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Bit {
    pub file: PathBuf,
    inode: u64,
    offset: usize,
    /// The byte with the flipped bit.
    wrong: u8,
    mask: u8,
}

impl SimFileSystem {
    /// The files in a folder. None if there is no such folder.
    pub fn files(&self, folder: &Path) -> Vec<PathBuf> {
        let tree = &lock(&self.disk).tree;
        let names = tree.folder(folder).map(|folder| tree.list(folder));
        let paths = names.into_iter().flatten().map(|name| folder.join(name));
        paths.filter(|path| tree.file(path).is_ok()).collect()
    }

    /// Of all files together.
    pub fn written_bytes(&self) -> u64 {
        lock(&self.disk).tree.written_bytes()
    }

    /// A bit in a byte that is not zero, because most zeros were never written.
    pub fn draw_bit(&self, file: &Path, random: &mut Random) -> Option<Bit> {
        self.draw_bit_among(file, 0..usize::MAX, random)
    }

    pub fn draw_bit_among(
        &self,
        file: &Path,
        offsets: Range<usize>,
        random: &mut Random,
    ) -> Option<Bit> {
        let content = lock(&self.disk).tree.file(file).ok()?;
        let content = lock(&content);
        let last = content.written_bytes().min(offsets.end).checked_sub(1)?;
        let mask = 1 << random.below(8);
        (0..DRAWS_MAX).find_map(|_| {
            let offset = random.count(offsets.start, last);
            Some(Bit {
                file: file.to_owned(),
                inode: content.inode,
                offset,
                wrong: content.byte(offset).filter(|byte| *byte != 0)? ^ mask,
                mask,
            })
        })
    }

    /// Does nothing if the byte has changed since it was drawn.
    pub fn flip(&self, bit: &Bit) {
        let content = lock(&self.disk).tree.file(&bit.file);
        if let Some(content) = content
            .ok()
            .filter(|_| self.byte(bit) == Some(bit.wrong ^ bit.mask))
        {
            lock(&content).store(&[bit.wrong], bit.offset);
        }
    }

    pub fn is_flipped(&self, bit: &Bit) -> bool {
        self.byte(bit) == Some(bit.wrong)
    }

    fn byte(&self, bit: &Bit) -> Option<u8> {
        let content = lock(&self.disk).tree.file(&bit.file).ok()?;
        let content = lock(&content);
        content
            .byte(bit.offset)
            .filter(|_| content.inode == bit.inode)
    }
}
