//! Kafka's record batches of format 2.
//!
//! ```text
//! batch    base offset i64 | length i32 | leader epoch i32 | magic i8 | CRC-32C of the rest u32 |
//!          attributes i16 | last offset delta i32 | base time i64 | latest time i64 |
//!          producer id i64 | epoch i16 | base sequence i32 | count i32 | records, perhaps compressed
//! record   length | attributes i8 | time delta | offset delta | key | value | count | (name | value) …
//! ```
//!
//! Numbers within a record are zigzag varints. A field begins with its length, which is −1 for null.

mod batch;
mod codecs;
mod flaw;
mod record;
#[cfg(test)]
mod tests;
mod varint;
mod writer;

pub(super) use self::batch::{Batch, Identity, Unpacked};
pub(super) use self::flaw::Flaw;
pub(super) use self::writer::{BatchWriter, Stamp};

const MAGIC: i8 = 2;
/// Where the length field ends, where the checksum's bytes begin, and where the records begin.
const COUNTED_FROM: usize = 12;
const CHECKED_FROM: usize = 21;
const HEADER_BYTES: usize = 61;
