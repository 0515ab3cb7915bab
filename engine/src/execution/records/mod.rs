//! Records: operations with a key, headers or a null value, and batches that are compressed
//! (`engine/docs/records.md`).
//!
//! | file | content |
//! |---|---|
//! | `record` | the types that programs use |
//! | `attributes` | the bytes of keys, headers and null values |
//! | `members` | the bytes of operations in a call or a block |
//! | `annex` | the request behind an append that carries them |
//! | `compression` | the LZ4 block of a compressed batch |
//! | `answer` | what the answer to an append says beside its place |

pub(crate) mod annex;
pub(crate) mod answer;
pub(crate) mod attributes;
pub(crate) mod compression;
pub(crate) mod members;
pub(crate) mod record;

/// The most operations of one append.
pub const RECORDS_MAX: usize = 1 << 16;
/// The same without compression. Followers of all releases read at most 65,535 requests in a bundle,
/// and the head, the annex and a mark of new keys take three of them.
pub const PLAIN_RECORDS_MAX: usize = u16::MAX as usize - 3;

#[cfg(test)]
mod tests;
