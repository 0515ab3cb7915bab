//! The set-up of a node's replica, for a start, a replay or a new epoch.

use std::sync::Arc;

use twostep_crypto::{Identity, WeakKey};
use twostep_net::pool::Pool;

use crate::configuration::READ_LEASE;
use crate::node::{ClusterFile, NodeError, NodeOptions};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::protocol::{DiskHistory, Setup};
use crate::types::NodeId;

/// For a node that knows its promises. The `options` are fitted to the cluster.
pub(crate) fn of(
    cluster: &ClusterFile,
    (me, identity): (NodeId, &Arc<Identity>),
    options: &NodeOptions,
    pool: &Pool,
) -> Result<Setup, NodeError> {
    let verifier = RequestVerifier::new(&cluster.configuration, me, Arc::clone(identity));
    Ok(Setup {
        configuration: Arc::clone(&cluster.configuration),
        me,
        identity: Arc::clone(identity),
        verifier: Arc::new(verifier.map_err(weak(cluster))?),
        tuning: options.tuning(),
        pool: pool.clone(),
        disk_history: DiskHistory::Fresh,
    })
}

pub(crate) fn weak(cluster: &ClusterFile) -> impl FnOnce(WeakKey) -> NodeError {
    |source| NodeError::Client {
        cluster: cluster.path.clone(),
        source,
    }
}

/// What a replica that takes part must know of its state machine.
#[derive(Clone, Copy)]
pub(crate) struct Abilities {
    pub can_undo: bool,
    pub is_external: bool,
}

impl Abilities {
    pub fn apply(self, cluster: &ClusterFile, setup: &mut Setup) {
        setup.tuning.tentative = cluster.tentative && self.can_undo;
        setup.tuning.snapshots_may_differ = self.is_external;
        setup.tuning.read_lease = cluster.read_lease.then_some(READ_LEASE);
    }
}
