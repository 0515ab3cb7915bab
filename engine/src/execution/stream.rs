//! The executed operations as one stream of bytes, for clients that follow the order.
//!
//! A follower reads pages of the stream as it reads the state (protocol.md section 12), so f+1 equal
//! answers prove each page. A learner remembers nothing about followers, and waits for none.
//!
//! ```text
//! question    MARK | from: decree, offset | until: decree              in postcard's format
//! page        none, if the learner lacks `from`; else next: decree, offset | part of the stream
//! stream      for each operation: decree | index | client | time | operation
//! ```
//!
//! *Cost.* One reference to each recent batch. The learner's log holds the same bodies.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::message::batch::{Batch, RequestKind};
use crate::types::{ClientId, Decree, Timestamp};

/// A question that begins with these bytes is for the stream, not for the state machine.
const MARK: &[u8; 16] = b"\0twostep/stream\0";
/// What a decree costs beside its body, with the unused part of a small buffer. Bytes.
const DECREE_BYTES: usize = 1024;
/// The most bytes of a page that are not stream.
const PAGE_HEADER_BYTES: usize = 32;
/// A page covers no more bodies than this, even if they have no operations. Bytes.
const PAGE_WORK_BYTES: usize = 1 << 20;

/// An operation that the cluster has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedOperation {
    /// The decree that ordered it.
    pub decree: Decree,
    /// Its place among the requests of that decree. Duplicates and other requests leave gaps.
    pub index: u32,
    /// The client that sent it.
    pub client: ClientId,
    /// The agreed time of the decree.
    pub time: Timestamp,
    /// What the state machine got.
    pub operation: Vec<u8>,
}

/// A place in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub decree: u64,
    /// Within the operations of that decree. Bytes.
    offset: usize,
}

impl Position {
    pub fn at(decree: u64) -> Position {
        Position { decree, offset: 0 }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PageQuestion {
    pub from: Position,
    /// The last decree that the page may cover. So learners that are ahead give the same page.
    pub until: u64,
}

impl PageQuestion {
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::to_extend(self, MARK.to_vec()).expect("numbers can be encoded")
    }

    pub fn parse(question: &[u8]) -> Option<PageQuestion> {
        postcard::from_bytes(question.strip_prefix(MARK)?).ok()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Page {
    pub next: Position,
    pub bytes: Vec<u8>,
}

/// Removes the whole operations from the front of a stream.
pub fn take_operations(stream: &mut Vec<u8>) -> Vec<OrderedOperation> {
    let (mut operations, mut rest) = (Vec::new(), &stream[..]);
    while let Ok(((decree, index, client, time, operation), after)) =
        postcard::take_from_bytes(rest)
    {
        operations.push(OrderedOperation {
            decree: Decree(decree),
            index,
            client: ClientId(client),
            time: Timestamp(time),
            operation: <[u8]>::to_vec(operation),
        });
        rest = after;
    }
    stream.drain(..stream.len() - rest.len());
    operations
}

/// The newest decrees of a learner, without a gap.
#[derive(Debug, Default)]
pub struct RecentDecrees {
    decrees: VecDeque<RecentDecree>,
    bytes: usize,
    bytes_max: usize,
    /// Of the decree that is being executed.
    skipped: Vec<u32>,
    assembled: Vec<Assembled>,
}

/// An operation that came in parts, and the place of its last part among the requests.
type Assembled = (u32, Arc<Vec<u8>>);

#[derive(Debug)]
struct RecentDecree {
    decree: Decree,
    time: Timestamp,
    batch: Batch,
    /// The length of its body, as all learners count it.
    length: usize,
    /// The requests that were not executed, ascending.
    skipped: Box<[u32]>,
    assembled: Vec<Assembled>,
}

impl RecentDecrees {
    pub fn new(bytes_max: usize) -> RecentDecrees {
        RecentDecrees {
            bytes_max,
            ..RecentDecrees::default()
        }
    }

    pub fn clear(&mut self) {
        *self = RecentDecrees::new(self.bytes_max);
    }

    /// The next decree does not execute this request.
    pub fn skip(&mut self, index: u32) {
        if self.bytes_max > 0 {
            self.skipped.push(index);
        }
    }

    /// This request of the next decree commits an operation that came in parts.
    pub fn assembled(&mut self, index: u32, operation: Arc<Vec<u8>>) {
        self.assembled.push((index, operation));
    }

    /// `length` is that of the body, as all learners count it. It decides where pages end.
    pub fn push(&mut self, decree: Decree, time: Timestamp, batch: &Batch, length: usize) {
        let (batch, skipped) = (batch.clone(), self.skipped.drain(..).collect());
        let new = RecentDecree {
            decree,
            time,
            batch,
            length,
            skipped,
            assembled: std::mem::take(&mut self.assembled),
        };
        self.bytes += new.bytes();
        self.decrees.push_back(new);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.decrees.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
    }

    /// Writes the answer to a question, with at most `bytes_max`.
    pub fn answer(&self, question: &PageQuestion, bytes_max: usize, reply: &mut Vec<u8>) {
        let page = self.page(question, bytes_max.saturating_sub(PAGE_HEADER_BYTES).max(1));
        postcard::to_io(&page, reply).expect("memory takes any page");
    }

    fn page(&self, question: &PageQuestion, bytes_max: usize) -> Option<Page> {
        let oldest = self.decrees.front()?.decree.0;
        let first = usize::try_from(question.from.decree.checked_sub(oldest)?).ok()?;
        let mut page = Page {
            next: question.from,
            bytes: Vec::new(),
        };
        let mut work = 0;
        for one in self.decrees.iter().skip(first) {
            if one.decree.0 > question.until || work > PAGE_WORK_BYTES {
                break;
            }
            work += one.length + one.bytes_beside_body();
            let room = bytes_max - page.bytes.len();
            // `rest` counts the bytes of this decree from the offset on.
            let (mut skip, mut rest) = (page.next.offset, 0);
            one.write_stream(|piece| {
                let (skipped, piece) = piece.split_at(skip.min(piece.len()));
                page.bytes
                    .extend_from_slice(&piece[..piece.len().min(room.saturating_sub(rest))]);
                (skip, rest) = (skip - skipped.len(), rest + piece.len());
            });
            if skip > 0 {
                return None;
            }
            if rest > room {
                page.next.offset += room;
                break;
            }
            page.next = Position::at(one.decree.0 + 1);
        }
        Some(page)
    }
}

impl RecentDecree {
    fn bytes(&self) -> usize {
        self.batch.body().len() + self.bytes_beside_body()
    }

    fn bytes_beside_body(&self) -> usize {
        let assembled: usize = self
            .assembled
            .iter()
            .map(|(_, operation)| operation.len())
            .sum();
        assembled + DECREE_BYTES
    }

    fn write_stream(&self, mut write: impl FnMut(&[u8])) {
        let (mut assembled, mut index) = (self.assembled.iter().peekable(), 0_u32);
        for bundle in self.batch.bundles() {
            for request in bundle.requests() {
                let is_executed = request.kind == RequestKind::Operation
                    && self.skipped.binary_search(&index).is_err();
                let whole = assembled
                    .next_if(|(last, _)| *last == index)
                    .map(|(_, whole)| &whole[..]);
                if let Some(operation) = whole.or(is_executed.then_some(request.operation)) {
                    let head = (
                        self.decree.0,
                        index,
                        bundle.client.0,
                        self.time.0,
                        operation.len(),
                    );
                    write(
                        postcard::to_slice(&head, &mut [0; 64])
                            .expect("these take at most 51 bytes"),
                    );
                    write(operation);
                }
                index += 1;
            }
        }
    }
}
