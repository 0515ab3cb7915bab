//! The tasks of the host's snapshot manager and journal, and their results.

use twostep_net::pool::Body;

use crate::message::SnapshotCertificate;
use crate::types::{Decree, Digest, NodeId, Value};

/// A request of a peer for learned decrees that the log no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveTask {
    Values {
        asker: NodeId,
        first: Decree,
        count: u64,
    },
    Body {
        asker: NodeId,
        decree: Decree,
        /// The value that was learned, according to the peer.
        value: Value,
    },
}

/// The answer of the journal.
#[derive(Clone, Debug, PartialEq)]
pub enum ArchiveAnswer {
    Values {
        asker: NodeId,
        first: Decree,
        /// Encoded as in [`Values`](crate::message::Values); empty if there are none.
        values: Vec<u8>,
    },
    Body {
        asker: NodeId,
        decree: Decree,
        value: Value,
        /// Not checked against the value.
        body: Body,
    },
}

/// A task for the snapshot manager (the engine's `SnapshotManager`).
#[derive(Clone, Debug)]
pub enum SnapshotTask {
    Certified(Box<SnapshotCertificate>),
    /// Send a piece to a peer.
    Serve {
        asker: NodeId,
        decree: Decree,
        place: u32,
    },
    /// Prepare to receive this snapshot, and report which chunks are held already.
    Receive(Box<SnapshotCertificate>),
    /// Store a piece if it is the right one.
    Keep {
        from: NodeId,
        decree: Decree,
        place: u32,
        /// Not yet checked.
        bytes: Body,
    },
    /// All pieces are held: install the snapshot.
    Install {
        decree: Decree,
    },
    Discard {
        decree: Decree,
    },
}

/// News of the snapshot manager.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotOutcome {
    /// The image after this decree is hashed and stored.
    Imaged {
        decree: Decree,
        root: Digest,
    },
    /// There is no image after this decree: no space, or too little time since the last one.
    Failed {
        decree: Decree,
    },
    /// The node holds a complete certified snapshot, and can serve it.
    Held(Box<SnapshotCertificate>),
    /// The node removed a certified snapshot that was replaced or damaged.
    Dropped {
        decree: Decree,
    },
    Chunk {
        asker: NodeId,
        decree: Decree,
        place: u32,
        bytes: Body,
    },
    Receiving {
        decree: Decree,
        /// For each chunk, whether it is held; none while the manifest is missing.
        held: Option<Vec<bool>>,
    },
    /// A received piece was stored, or refused.
    Kept {
        from: NodeId,
        decree: Decree,
        place: u32,
        good: bool,
    },
    Installed(Box<SnapshotCertificate>),
    /// The snapshot could not be installed. The state must not be used if it was touched.
    NotInstalled {
        decree: Decree,
    },
}
