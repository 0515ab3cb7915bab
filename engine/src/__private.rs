//! For the other crates of twostep only. It may change in any release.

use std::path::Path;
use std::time::Duration;

use twostep_net::Transport;
pub use twostep_protocol::__private::Rule;

use crate::client::Cluster;
use crate::configuration::Configuration;
use crate::discovery::profile::Profile;
pub use crate::disk::file_system::{metadata, open as open_file, remove_file, rename};
pub use crate::disk::mounted::{Access, FileSystem, Metadata, Mounted, mount};
pub use crate::equal_answers::EqualAnswers;
pub use crate::execution::kind::MachineKind;
pub use crate::mirror::saving::Saving;
use crate::node::backup::Backup;
use crate::node::testnet::{self, TestnetError, TestnetPlan};
use crate::node::{ClusterFile, NodeOptions};
pub use crate::platform::{Entered, Next, Platform, Task, enter, wall_clock};
#[cfg(feature = "store")]
pub use crate::store::recipes::watch::Watched;
use crate::{Mirror, StateMachine};

/// What f+1 learners say that they run. It blocks for at most `patience`.
pub fn ask_machine(
    cluster: &Cluster,
    transport: Transport,
    patience: Duration,
) -> Option<MachineKind> {
    let told = Profile::ask(&cluster.configuration, &cluster.nodes, transport, patience);
    told.map(|profile| profile.state_machine)
}

/// The learners for which a change has to wait, if only `ready` are up and have the state.
pub fn awaited_learners(
    now: &Configuration,
    next: &crate::configuration::Successor,
    ready: crate::types::NodeSet,
) -> crate::types::NodeSet {
    crate::execution::safe_change::awaited_learners(now, next, ready)
}

/// Gives `options` the state machine and the retention of a backup, except those in `chosen`.
///
/// # Errors
/// If they name another state machine.
pub fn inherit(options: &mut NodeOptions, backup: Backup, chosen: &[&str]) -> Result<(), String> {
    backup.bequeath(options, chosen)
}

/// [`testnet::create`] for a cluster that begins with this protocol version.
///
/// # Errors
/// The same.
pub fn create_at(
    folder: &Path,
    plan: &TestnetPlan,
    version: u32,
) -> Result<Configuration, TestnetError> {
    testnet::create_at(folder, plan, version)
}

/// The file of a new cluster, with this protocol version.
pub fn at_version(file: ClusterFile, version: u32) -> ClusterFile {
    file.at_version(version)
}

/// Lets a mirror without a state take the state machine of its cluster, if `others` makes that.
pub fn let_inherit<S: StateMachine>(mirror: &mut Mirror<S>, others: fn(MachineKind) -> Option<S>) {
    mirror.others = Some(others);
}

/// [`NodeArgs::run_with`](crate::NodeArgs::run_with) for `twostep node`, which obeys the option `state_machine`.
#[cfg(feature = "program")]
pub fn run_command(
    args: &crate::NodeArgs,
    speaks_abci: bool,
    build: impl FnOnce(
        crate::NodeBuilder,
    ) -> Result<crate::Node, Box<dyn std::error::Error + Send + Sync>>,
) -> std::process::ExitCode {
    args.run_as(crate::node::Program::Command { speaks_abci }, 0, build)
}

/// The host of a node, for the simulator and for clusters in memory.
pub mod host {
    use std::path::Path;
    use std::sync::Arc;

    use twostep_crypto::Identity;

    use crate::message::Birth;
    pub use crate::node::host::execution::NodeExecutor;
    pub use crate::node::host::hosted::Beginning;
    pub use crate::node::host::ports::{Links, NextEpoch, Simulator};
    pub use crate::node::host::replica_host::Host;
    pub use crate::node::host::start::{Machines, Start, Surroundings};
    pub use crate::node::lifecycle::restoration::Restoration;
    pub use crate::node::order::FollowerLink;
    use crate::node::setup::epochs::Epochs;
    use crate::node::{ClusterFile, NodeConfig, NodeError, NodeOptions};
    use crate::types::NodeId;

    /// The configuration of a node whose cluster file, keys and options are in no file.
    ///
    /// # Errors
    /// If the births in `folder` cannot be read, or the node is no member after them.
    pub fn config(
        folder: &Path,
        first: ClusterFile,
        identity: &Arc<Identity>,
        options: NodeOptions,
    ) -> Result<NodeConfig, NodeError> {
        Ok(NodeConfig::of(folder, first, identity, options)?)
    }

    /// Fills the empty folder of a member. Without `options` it gets no journal.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn found(
        folder: &Path,
        cluster: (&ClusterFile, &[Birth]),
        node: NodeId,
        options: Option<&NodeOptions>,
    ) -> Result<(), NodeError> {
        Epochs::found(folder, cluster, node, options)
    }
}
