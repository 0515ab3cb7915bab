//! How large snapshots and their chunks can be, and how many a node keeps.

use crate::configuration::Limits;

/// The length of the chunk count in a manifest. Bytes.
pub const HEADER_BYTES: usize = 4;
pub const DIGEST_BYTES: usize = 32;

/// The largest chunk, also of a state machine. Bytes.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The length of all chunks but the last. A chunk fits into a message, as a body does.
pub fn chunk_bytes(limits: &Limits) -> usize {
    CHUNK_BYTES_MAX.min(limits.body_bytes_max as usize)
}

/// The most snapshots by which learners that make progress can be apart, plus one. Some are due by
/// decrees, some by bytes.
pub fn apart_max(limits: &Limits) -> usize {
    let fewest = limits.snapshot_every_bytes / u64::from(limits.body_bytes_max);
    let by_bytes = limits.window / fewest.max(limits.checkpoint_every) + 1;
    let by_decrees = limits.window / limits.snapshot_every + 1;
    usize::try_from(by_bytes + by_decrees + 1).expect("a window is small")
}

/// The most chunks of a snapshot, since the manifest must fit into a message. With the default
/// limits they hold 32 GiB.
pub fn chunks_max(limits: &Limits) -> usize {
    (limits.body_bytes_max as usize - HEADER_BYTES) / DIGEST_BYTES
}
