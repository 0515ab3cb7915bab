//! What a decree counts towards a retention in bytes. Only operations that followers get count, so
//! refused requests and a liar's decrees push nothing out.

use crate::execution::notes::Note;
use crate::message::batch::Batch;

/// About what the disk holds for each operation, and for each decree with one bundle. Bytes.
pub(crate) const OPERATION_BYTES: u64 = 16;
pub(crate) const DECREE_BYTES: u64 = 450;
/// What the files of the order have for each decree beside its body and its assembled operations.
const RECORD_BYTES: usize = 280;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    /// 0 if the decree has no operation.
    pub counted: u64,
    /// About what the decree takes on disk beyond that.
    pub wasted: u64,
}

impl Weight {
    /// `length` is that of the body, as all learners count it.
    pub fn of(note: &Note, batch: &Batch, length: usize) -> Weight {
        let mut counted = 0;
        note.operations_in(batch, |_, _, operation| {
            counted += operation.len() as u64 + OPERATION_BYTES;
        });
        if counted > 0 {
            counted += DECREE_BYTES;
        }
        let stored = length + note.assembled_bytes() + note.skipped.len() * 3 + RECORD_BYTES;
        Weight {
            counted,
            wasted: (stored as u64).saturating_sub(counted),
        }
    }
}
