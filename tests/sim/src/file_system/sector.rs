//! Sectors that a simulated disk destroys after it has synced them.

use std::ops::Range;
use std::path::Path;

use super::{SimFileSystem, lock};
use crate::random::Random;

/// What a read finds in a destroyed sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remains {
    Zeros,
    Garbage,
    /// The bytes from before its last write.
    Stale,
    ReadError,
}

impl SimFileSystem {
    pub fn last_write(&self, file: &Path) -> Option<Range<usize>> {
        let content = lock(&self.disk).tree.file(file).ok()?;
        lock(&content).last_change()
    }

    pub fn destroy(&self, file: &Path, range: Range<usize>, remains: Remains, random: &mut Random) {
        let content = lock(&self.disk).tree.file(file).expect("the file exists");
        let mut content = lock(&content);
        let offset = range.start;
        let bytes: Vec<u8> = match remains {
            Remains::Zeros => vec![0; range.len()],
            Remains::Garbage => range.map(|_| random.word().to_le_bytes()[0]).collect(),
            Remains::Stale => range.map(|at| content.earlier_byte(at)).collect(),
            Remains::ReadError => {
                content.unreadable = range;
                return;
            }
        };
        content.store(&bytes, offset);
    }
}
