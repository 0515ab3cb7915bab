//! Snapshots of the state and the session table. A learner loads one if it lacks decrees that the
//! other learners no longer keep.
//!
//! ```text
//!  executor ── Image, every S decrees or sooner ► SnapshotManager ── Imaged(root) ──► replica signs
//!                                                  │ ▲                Snapshot(s, chain, results, root)
//!         chunks for others, chunks from others    │ │ Certified: f+1 equal signatures (Certification)
//!                                                  ▼ │
//!                                                Store    in memory, or in files
//! ```
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | the executor makes an image | each [`SnapshotManager::work`] reads, hashes and stores one chunk |
//! | f+1 learners signed the snapshot | the manager keeps it until the replica discards it |
//! | a peer asks for a chunk | the manager checks the chunk and serves it, or sets a damaged snapshot aside |
//! | the replica wants a certified snapshot | the manager reports which chunks it holds, and checks each new one |
//! | all chunks are held | the executor loads the snapshot ([`SnapshotManagerOutcome::Install`]) |
//!
//! *The image* begins with the agreed time (u64). A stream of frames follows (length u32 | bytes): the
//! clients, the session table and the chunks of the state machine, with an empty frame after each of the
//! three, and then the open transactions. The manager cuts the stream into chunks of
//! [`chunk_bytes`], so each fits a message. The manifest lists their digests, and learners sign the
//! digest of the manifest. The order and the configuration determine every byte, so correct
//! learners sign the same digest.
//!
//! *Cost.* While the manager reads an image, execution copies each page before it changes it. A
//! node reads and hashes images on a separate thread. *Bounds.* The manager reads one image, lets
//! the newest one and that of the oldest awaited certificate wait, and drops others.
//! It stores at most two certified snapshots, one more for each
//! other learner, `apart_max` uncertified snapshots, and one that it is receiving. The two
//! snapshots that open an epoch come on top, until a newer one is certified.

pub(crate) mod certificate_file;
pub mod folder_store;
mod image;
mod manager;
mod manifest;
pub(crate) mod progress;
mod receiving;
pub(crate) mod resting;
mod sealed;
mod store;

pub use image::{Image, ImageReader};
pub use manager::{SnapshotManager, SnapshotManagerOutcome};
pub use manifest::Manifest;
pub use sealed::SealedSnapshot;
pub use store::{MemoryStore, Store, StoredSnapshot};
pub(crate) use twostep_protocol::snapshot::apart_max;
pub use twostep_protocol::snapshot::{CHUNK_BYTES_MAX, Certification, chunk_bytes, chunks_max};
