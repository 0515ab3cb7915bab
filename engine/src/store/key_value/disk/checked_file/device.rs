//! Compares the database and its checksums with what the device has.

use std::io;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::warn;

use super::{
    BLOCK_BYTES, CheckedFile, DATABASE_FILE, NEVER, SCRUBBED_BYTES, SUMS_FILE, changed, checksum,
    unreadable,
};
use crate::disk::aside::{is_read_error, is_rot};
use crate::disk::file_system::{differs_on_device, replace};
use crate::disk::lock;

/// What one step of the scrub has done.
#[derive(Default)]
pub(in crate::store::key_value::disk) struct Step {
    /// 0 at the end of the file.
    pub next_block: usize,
    pub bytes: usize,
    pub repairs: u64,
    /// Whether an unconfirmed block differs. That is damage only if the database uses the block.
    pub has_doubt: bool,
}

impl CheckedFile {
    /// Checks some blocks from this one on. After the last block it checks the file of the checksums.
    pub(in crate::store::key_value::disk) fn scrub(&self, first: usize) -> io::Result<Step> {
        let last_written = |sums: &[AtomicU64]| {
            sums.iter()
                .rposition(|it| it.load(Ordering::Acquire) != NEVER)
        };
        let count = self.blocks_of(0, 0)?.sums.len();
        let end = count.min(first + SCRUBBED_BYTES / BLOCK_BYTES);
        // The file may end before the blocks that were never written.
        let last = self
            .blocks_of(0, 0)?
            .sums
            .get(first..end)
            .and_then(last_written);
        let mut bytes = vec![0; last.map_or(0, |last| last + 1) * BLOCK_BYTES];
        let is_read = self
            .file
            .read_uncached(&mut bytes, (first * BLOCK_BYTES) as u64)
            .is_ok();
        let mut step = Step {
            next_block: end,
            bytes: bytes.len(),
            ..Step::default()
        };
        for (number, block) in (first..).zip(bytes.chunks_mut(BLOCK_BYTES)) {
            let blocks = self.blocks_of(0, 0)?;
            let Some(sum) = blocks.written_sum(number) else {
                continue;
            };
            if is_read && checksum(number, block) == sum {
                blocks.confirm(number);
            } else {
                drop(blocks);
                self.scrub_alone(number, block, &mut step)?;
            }
        }
        if end == count {
            step.next_block = 0;
            self.scrub_sums(&mut step);
        }
        Ok(step)
    }

    /// Checks a block again while no other thread can write it.
    fn scrub_alone(&self, number: usize, block: &mut [u8], step: &mut Step) -> io::Result<()> {
        let blocks = self.blocks.write().unwrap_or_else(PoisonError::into_inner);
        let Some(sum) = blocks.written_sum(number) else {
            return Ok(());
        };
        let offset = (number * BLOCK_BYTES) as u64;
        let is_sound_on_device = |block: &mut [u8]| {
            let read = self.file.read_uncached(block, offset);
            read.map(|()| checksum(number, block) == sum)
        };
        let failure = match is_sound_on_device(block) {
            Ok(true) => {
                blocks.confirm(number);
                return Ok(());
            }
            Err(why) if !is_rot(&why) => return Err(self.fail(why)),
            found => found.err(),
        };
        if self.file.read_at(block, offset).is_ok() && checksum(number, block) == sum {
            // The page cache still has the sound block.
            self.check_open()?;
            let written = self
                .file
                .write_at(block, offset)
                .and_then(|()| self.file.sync());
            written.map_err(|why| self.fail(why))?;
            if is_sound_on_device(block).is_ok_and(|is_sound| is_sound) {
                self.on_repaired(DATABASE_FILE, step);
                return Ok(());
            }
        } else if failure.is_none() && blocks.is_unconfirmed(number) {
            step.has_doubt = true;
            return Ok(());
        }
        Err(self.give_up(match failure.filter(is_read_error) {
            Some(why) => unreadable(offset, &why),
            None => changed(offset),
        }))
    }

    fn scrub_sums(&self, step: &mut Step) {
        let synced = lock(&self.synced_sums);
        let is_kept = !synced.is_empty() && self.check_open().is_ok();
        let Some(folder) = self.folder.as_deref().filter(|_| is_kept) else {
            return;
        };
        step.bytes += synced.len();
        if differs_on_device(folder.open(SUMS_FILE), &synced) {
            match replace(folder, SUMS_FILE, &synced) {
                Ok(()) => self.on_repaired(SUMS_FILE, step),
                Err(why) => {
                    let path = folder.path().join(SUMS_FILE);
                    warn!(
                        "{}: damaged, and the node cannot write it: {why}",
                        path.display()
                    );
                }
            }
        }
    }

    fn on_repaired(&self, name: &str, step: &mut Step) {
        step.repairs += 1;
        if let Some(folder) = &self.folder {
            let path = folder.path().join(name);
            warn!(
                "{}: damaged: the disk has changed it; the node has written it again",
                path.display()
            );
        }
    }
}
