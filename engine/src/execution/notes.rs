//! What execution adds to a decree. With the body, that is all that a follower needs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::{ClusterId, Epoch, Scope};

use super::numbering::Numbering;
use super::records::annex::Annex;
use super::records::compression::operations_in;
use crate::message::batch::{Batch, Request, RequestKind};
use crate::message::part::Append;
use crate::types::{ClientId, Digest, Timestamp, Value};

/// An operation that came in parts, and the place of its last part among the requests.
pub type Assembled = (u32, Arc<Vec<u8>>);

/// All correct learners have the same note of a decree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub decree: u64,
    pub epoch: u32,
    /// The id of the cluster in that epoch.
    pub cluster: [u8; 32],
    pub release: u32,
    /// The agreed time. Nanoseconds.
    pub time: u64,
    pub value: [u8; 32],
    /// The length of the body, as all learners count it.
    pub length: usize,
    /// The requests that were not executed, or that the state machine hides from followers. Ascending.
    pub skipped: Vec<u32>,
    pub assembled: Vec<Assembled>,
}

impl Note {
    /// The first bytes of an encoded note that surely have its time.
    pub(crate) const TIME_WITHIN_BYTES: usize = 64;

    pub fn scope(&self) -> Scope {
        Scope::new(ClusterId(self.cluster), Epoch(self.epoch))
    }

    pub fn value(&self) -> Value {
        Value(Digest(self.value))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        self.write(&mut bytes);
        bytes
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out).expect("memory takes any note");
    }

    pub fn parse(bytes: &[u8]) -> Option<Note> {
        postcard::from_bytes(bytes).ok()
    }

    /// The time of the note that begins with these bytes.
    pub(crate) fn time_in(beginning: &[u8]) -> Option<Timestamp> {
        let (.., time): (u64, u32, [u8; 32], u32, u64) = postcard::from_bytes(beginning).ok()?;
        Some(Timestamp(time))
    }

    pub fn assembled_bytes(&self) -> usize {
        self.assembled.iter().map(|(_, whole)| whole.len()).sum()
    }

    /// Calls `each` with all that followers get of this note's batch. It decompresses nothing.
    #[inline]
    pub(crate) fn walk<'a>(
        &'a self,
        batch: &'a Batch,
        mut each: impl FnMut(u32, ClientId, Delivered<'a>),
    ) {
        let mut numbering = Numbering::new(&self.skipped);
        for bundle in batch.bundles() {
            numbering.begin_bundle();
            for (request, _) in bundle.marked_requests() {
                let numbered = numbering.number(&request);
                let (index, head) = (numbered.index, numbered.head);
                if let Some(annex) = numbered.annex {
                    each(index, bundle.client, Delivered::Annex { head, annex });
                } else if let Some(operation) = self.operation_of(index, &request) {
                    each(index, bundle.client, Delivered::Operation(operation));
                }
            }
        }
    }

    /// What followers get for the request at `index`.
    #[inline]
    pub(super) fn operation_of<'a>(
        &'a self,
        index: u32,
        request: &Request<'a>,
    ) -> Option<&'a [u8]> {
        if let Ok(at) = self.assembled.binary_search_by_key(&index, |one| one.0) {
            return Some(&self.assembled[at].1);
        }
        match request.kind {
            _ if self.skipped.binary_search(&index).is_ok() => None,
            RequestKind::Operation => Some(request.operation),
            RequestKind::Part => Append::parse(request.operation).map(|one| one.operation),
            _ => None,
        }
    }
}

/// A request that gives followers something.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Delivered<'a> {
    Operation(&'a [u8]),
    /// That of the append whose head has this index.
    Annex {
        head: u32,
        annex: Annex<'a>,
    },
}

impl Delivered<'_> {
    /// How many operations it has, at consecutive indexes.
    pub fn count(self) -> u32 {
        match self {
            Delivered::Operation(_) => 1,
            Delivered::Annex { annex, .. } => annex.compressed.map_or(0, |it| it.count),
        }
    }
}

/// A decree as a learner has executed it.
#[derive(Clone, Debug)]
pub struct ExecutedDecree {
    pub note: Note,
    pub batch: Batch,
}

impl ExecutedDecree {
    /// Calls `each` with the index, the client and the bytes of all that the state machine got.
    /// Panics if the note counts a malformed batch as appended, which no correct learner does.
    pub fn operations(&self, mut each: impl FnMut(u32, ClientId, &[u8])) {
        let mut buffer = Vec::new();
        self.note.walk(&self.batch, |first, client, delivered| {
            let compressed = match delivered {
                Delivered::Operation(operation) => return each(first, client, operation),
                Delivered::Annex { annex, .. } => annex.compressed,
            };
            if let Some(compressed) = compressed {
                let content = compressed.decompress(&mut buffer);
                let members = content.expect("the learners have checked it").members;
                for (index, operation) in (first..).zip(operations_in(members)) {
                    each(index, client, operation);
                }
            }
        });
    }

    /// The indexes of its operations, ascending.
    pub(crate) fn indexes(&self) -> Vec<u32> {
        let mut all = Vec::new();
        self.note.walk(&self.batch, |index, _, delivered| {
            all.extend(index..index + delivered.count());
        });
        all
    }

    /// The length of what its compressed batches unpack to.
    pub(crate) fn compressed_content_bytes(&self) -> usize {
        let mut bytes = 0;
        self.note.walk(&self.batch, |_, _, delivered| {
            if let Delivered::Annex { annex, .. } = delivered {
                bytes += annex.compressed.map_or(0, |it| it.content_bytes);
            }
        });
        bytes
    }
}
