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
    /// The index after that of its last operation. None before protocol version 5.
    pub operations_end: Option<u32>,
}

/// What the executor counts while it runs a decree. That saves most decrees a second pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// Up to the last one with an operation.
    requests: usize,
    pub bytes: u64,
}

impl Tally {
    /// This many requests hold exactly these operations.
    #[inline]
    pub fn add(&mut self, requests: usize, operations: &[&[u8]]) {
        self.requests += requests;
        for operation in operations {
            self.bytes += operation.len() as u64 + OPERATION_BYTES;
        }
    }

    fn of(note: &Note, batch: &Batch) -> Tally {
        let mut tally = Tally::default();
        note.operations_in(batch, |index, _, operation| {
            tally.add(index as usize + 1 - tally.requests, &[operation]);
        });
        tally
    }

    fn covers(self, note: &Note, batch: &Batch) -> bool {
        note.skipped.is_empty()
            && note.assembled.is_empty()
            && self.requests == batch.bundles().map(|bundle| bundle.count).sum::<usize>()
    }
}

impl Weight {
    /// `length` is that of the body, as all learners count it.
    pub fn of(note: &Note, batch: &Batch, length: usize, tally: Tally) -> Weight {
        let tally = if tally.covers(note, batch) {
            tally
        } else {
            Tally::of(note, batch)
        };
        #[cfg(test)]
        assert_eq!(tally, Tally::of(note, batch), "both ways agree");
        let mut counted = tally.bytes;
        if counted > 0 {
            counted += DECREE_BYTES;
        }
        let stored = length + note.assembled_bytes() + note.skipped.len() * 3 + RECORD_BYTES;
        Weight {
            counted,
            wasted: (stored as u64).saturating_sub(counted),
            operations_end: u32::try_from(tally.requests).ok(),
        }
    }
}
