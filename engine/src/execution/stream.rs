//! The executed operations as one stream of bytes, for followers in protocol version 1 and those of
//! release 0.1.0. All others read the order as [`crate::order`] says.
//!
//! A follower reads pages of the stream as it reads the state (protocol.md section 12), so f+1 equal
//! answers prove each page. A learner remembers nothing about followers, and waits for none.
//!
//! ```text
//! question    MARK | from: decree, offset | until: decree              in postcard's format
//! page        none, if the learner lacks `from`; else next: decree, offset | part of the stream
//! stream      for each operation: decree | index | client | time | operation
//! ```

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::notes::ExecutedDecree;
use super::recent::{Recent, bytes_beside_body};
use crate::serialization::prefixed;
use crate::types::{ClientId, Decree, Timestamp};

/// A question that begins with these bytes is for the stream, not for the state machine.
const MARK: &[u8; 16] = b"\0twostep/stream\0";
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

impl OrderedOperation {
    /// Appends its place, client, time and escaped bytes, as `twostep client follow` prints them.
    #[doc(hidden)]
    pub fn write_text(&self, out: &mut Vec<u8>) {
        use std::io::Write;
        let (decree, index, time) = (self.decree.0, self.index, self.time.0);
        let client = u128::from_be_bytes(self.client.0);
        write!(out, "{decree}.{index}  {client:032x}  {time}  ").expect("memory takes any text");
        let (escapes, mut end) = (&*ESCAPES, out.len());
        out.resize(end + 4 * self.operation.len(), 0);
        for byte in &self.operation {
            let (escape, length) = escapes[usize::from(*byte)];
            out[end..end + 4].copy_from_slice(&escape);
            end += length;
        }
        out.truncate(end);
    }
}

/// What `escape_ascii` makes of each byte, and its length. A table is several times as fast.
static ESCAPES: LazyLock<[([u8; 4], usize); 256]> = LazyLock::new(|| {
    std::array::from_fn(|byte| {
        let mut escape = byte.to_le_bytes()[0].escape_ascii();
        let length = escape.len();
        ([(); 4].map(|()| escape.next().unwrap_or(0)), length)
    })
});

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
        prefixed(MARK, self)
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

impl PageQuestion {
    /// Writes the answer, with at most `bytes_max`.
    pub fn answer(&self, recent: &Recent, client: ClientId, bytes_max: usize, reply: &mut Vec<u8>) {
        let bytes_max = bytes_max.saturating_sub(PAGE_HEADER_BYTES).max(1);
        let may_read = !recent.clients.is_order_withheld(client);
        let page = may_read.then(|| self.page(recent, bytes_max)).flatten();
        postcard::to_extend(&page, reply).expect("memory takes any page");
    }

    fn page(&self, recent: &Recent, bytes_max: usize) -> Option<Page> {
        let mut page = Page {
            next: self.from,
            bytes: Vec::new(),
        };
        let mut work = 0;
        for one in recent.since(self.from.decree)? {
            if one.note.decree > self.until || work > PAGE_WORK_BYTES {
                break;
            }
            work += one.note.length + bytes_beside_body(&one.note) + one.compressed_content_bytes();
            let room = bytes_max - page.bytes.len();
            // `rest` counts the bytes of this decree from the offset on.
            let (mut skip, mut rest) = (page.next.offset, 0);
            write_stream(one, |piece| {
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
            page.next = Position::at(one.note.decree + 1);
        }
        Some(page)
    }
}

fn write_stream(one: &ExecutedDecree, mut write: impl FnMut(&[u8])) {
    one.operations(|index, client, operation| {
        let head = (
            one.note.decree,
            index,
            client.0,
            one.note.time,
            operation.len(),
        );
        write(postcard::to_slice(&head, &mut [0; 64]).expect("these take at most 51 bytes"));
        write(operation);
    });
}
