//! What outlives an epoch in a running node.

use std::path::PathBuf;
use std::sync::Arc;

use twostep_crypto::Identity;
use twostep_net::WakeUp;

use super::links::LinkDirectory;
use super::node_discovery::NodeDiscovery;
use super::snapshots::SnapshotsThread;
use crate::node::NodeError;
use crate::node::lifecycle::epoch_removal::EpochRemoval;
use crate::node::setup::tunables::NodeOptions;

/// What a running node needs to begin another epoch.
pub(crate) struct EpochResources {
    pub identity: Arc<Identity>,
    pub identity_path: PathBuf,
    pub discovery: NodeDiscovery,
    /// As the operator set them. Each epoch fits them to its limits.
    pub options: NodeOptions,
    pub directory: Arc<LinkDirectory>,
    pub waker: WakeUp,
    /// Whether the state machine can execute decrees before they are decided.
    pub can_undo: bool,
    /// The newest release that the state machine has.
    pub release: u32,
    /// The threads of this epoch and of the one before. That one ends by itself, so the loop need not
    /// wait while it frees an image.
    pub snapshots: [Option<SnapshotsThread>; 2],
    pub removal: EpochRemoval,
    /// Why the node ends, if it does.
    pub ended: Option<Result<(), NodeError>>,
}
