//! How far a learner is with its own snapshots.

use crate::types::Decree;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SnapshotProgress {
    /// The newest certified snapshot that it holds.
    pub held: Decree,
    /// The newest image that it has written, or has failed to write.
    pub attempted: Decree,
    /// The image that it failed to write, unless it has got a certified snapshot since.
    pub failed: Option<Decree>,
    pub is_writing: bool,
    /// The chunks that it has written. Those after a failure do not count, since they may be in vain, too.
    pub chunks: u64,
    /// The size of its newest snapshot, if that waits for its certificate.
    pub uncertified_bytes: Option<u64>,
}
