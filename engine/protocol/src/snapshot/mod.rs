//! What replicas know of snapshots: their sizes and their certificates. The engine makes and stores them.

pub mod certification;
pub(crate) mod opening;
mod sizes;

pub use certification::Certification;
pub use sizes::{CHUNK_BYTES_MAX, DIGEST_BYTES, HEADER_BYTES, apart_max, chunk_bytes, chunks_max};
