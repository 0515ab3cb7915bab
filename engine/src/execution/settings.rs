//! What admins have set for all nodes, beside the retention and the clients: replicated state from
//! protocol version 5 on.

use serde::{Deserialize, Serialize};

/// A slower repair would need more than ten seconds for one piece.
pub const REPAIR_BYTES_PER_S_MIN: u64 = 100_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreedSettings {
    /// The most that each node fetches for its repair. None is no bound.
    pub repair_bytes_per_s: Option<u64>,
    /// Whether learners take compressed batches.
    pub has_compression: bool,
    /// The longest operation, with its key and headers. None leaves only the limits of the cluster file.
    pub operation_bytes_max: Option<u64>,
}
