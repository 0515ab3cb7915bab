//! What a decree counts towards a retention in bytes. Only operations that followers get count, so
//! refused requests and a liar's decrees push nothing out.

use crate::execution::notes::{Delivered, Note};
use crate::execution::records::annex::Annex;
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
    /// How many operations it has. 0 before protocol version 5.
    pub operations: u64,
}

/// What the executor counts while it runs a decree. That saves most decrees a second pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// The requests that it has seen, and their indexes.
    requests: usize,
    indexes: u32,
    /// The index after that of the last operation.
    end: u32,
    pub operations: u64,
    pub bytes: u64,
}

/// What an annex adds to the retention and the quota. A compressed batch counts as one operation.
pub(crate) fn annex_bytes(annex: &Annex<'_>) -> u64 {
    annex.stored.len() as u64 + annex.compressed.map_or(0, |_| OPERATION_BYTES)
}

impl Tally {
    /// This many requests end with exactly these operations.
    #[inline]
    pub fn add(&mut self, requests: usize, operations: &[&[u8]]) {
        self.requests += requests;
        self.indexes += u32::try_from(requests).expect("a bundle has few requests");
        self.operations += operations.len() as u64;
        for operation in operations {
            self.bytes += operation.len() as u64 + OPERATION_BYTES;
            self.end = self.indexes;
        }
    }

    /// The next request is the annex of an append that runs.
    pub fn add_annex(&mut self, annex: &Annex<'_>) {
        self.requests += 1;
        self.indexes += annex.compressed.map_or(1, |it| it.count);
        self.bytes += annex_bytes(annex);
        if let Some(compressed) = annex.compressed {
            self.operations += u64::from(compressed.count);
            self.end = self.indexes;
        }
    }

    fn of(note: &Note, batch: &Batch) -> Tally {
        let mut tally = Tally::default();
        note.walk(batch, |index, _, delivered| {
            tally.indexes = index;
            match delivered {
                Delivered::Operation(operation) => tally.add(1, &[operation]),
                Delivered::Annex { annex, .. } => tally.add_annex(&annex),
            }
        });
        tally
    }

    #[cfg(test)]
    fn results(self) -> (u32, u64, u64) {
        (self.end, self.operations, self.bytes)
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
        assert_eq!(
            tally.results(),
            Tally::of(note, batch).results(),
            "both ways agree"
        );
        let mut counted = tally.bytes;
        if counted > 0 {
            counted += DECREE_BYTES;
        }
        let stored = length + note.assembled_bytes() + note.skipped.len() * 3 + RECORD_BYTES;
        Weight {
            counted,
            wasted: (stored as u64).saturating_sub(counted),
            operations_end: Some(tally.end),
            operations: tally.operations,
        }
    }
}
