//! The LZ4 block of a compressed batch.
//!
//! Whether a batch is appended depends on the decoder. So `Cargo.toml` pins its version, and
//! `tests.rs` pins what it makes of doubtful blocks.

use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};

use super::RECORDS_MAX;
use super::attributes;
use super::members::{MEMBER_BYTES, take_member};

/// A batch unpacks to at most this many times its stored bytes, and so does a whole decree. A client
/// pads a batch that shrinks further. So no client can use up a bound that others need.
pub const EXPANSION_MAX: usize = 16;
const HEADER_BYTES: usize = 3 * size_of::<u32>();

/// `count u32 | length of the content u32 | length of the block u32 | block | padding`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compressed<'a> {
    pub count: u32,
    /// Of the members and their attributes, as a call has them.
    pub content_bytes: usize,
    block: &'a [u8],
}

/// The content of a batch that has passed all checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decompressed<'a> {
    pub members: &'a [u8],
    /// The length of the longest record.
    pub longest: usize,
}

impl<'a> Compressed<'a> {
    /// Checks the numbers against the bounds, in constant time.
    pub(super) fn parse(stored: &'a [u8]) -> Option<Compressed<'a>> {
        let (header, rest) = stored.split_first_chunk::<HEADER_BYTES>()?;
        let number = |place: usize| u32::from_le_bytes(header.as_chunks().0[place]);
        let (count, content_bytes) = (number(0), number(1) as usize);
        let is_bounded = (1..=RECORDS_MAX).contains(&(count as usize))
            && count as usize * MEMBER_BYTES <= content_bytes
            && content_bytes <= EXPANSION_MAX * stored.len();
        is_bounded.then_some(Compressed {
            count,
            content_bytes,
            block: rest.get(..number(2) as usize)?,
        })
    }

    /// Overwrites the beginning of `buffer`. None if the block is malformed, or differs from its numbers.
    pub(crate) fn decompress(self, buffer: &mut Vec<u8>) -> Option<Decompressed<'_>> {
        if buffer.len() < self.content_bytes {
            buffer.resize(self.content_bytes, 0);
        }
        let content = &mut buffer[..self.content_bytes];
        if decompress_into(self.block, content).ok()? != self.content_bytes {
            return None;
        }
        let mut attributes = &*content;
        for _ in 0..self.count {
            take_member(&mut attributes)?;
        }
        let members = &content[..content.len() - attributes.len()];
        Some(Decompressed {
            members,
            longest: attributes::check(attributes, operations_in(members))?,
        })
    }
}

pub(crate) fn operations_in(mut members: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_member(&mut members))
}

/// Appends the stored form of `count` members and their attributes. Panics above 4 GiB.
pub(crate) fn compress(count: usize, content: &[u8], out: &mut Vec<u8>) {
    let (start, block_at) = (out.len(), out.len() + HEADER_BYTES);
    out.resize(block_at + get_maximum_output_size(content.len()), 0);
    let block_bytes = compress_into(content, &mut out[block_at..]).expect("it has room");
    out.truncate(block_at + block_bytes);
    let numbers = [count, content.len(), block_bytes];
    let header = numbers.map(|it| u32::try_from(it).expect("it fits a request").to_le_bytes());
    out[start..block_at].copy_from_slice(header.as_flattened());
    let padded = start + content.len().div_ceil(EXPANSION_MAX);
    out.resize(out.len().max(padded), 0);
}
