//! For the other crates of twostep only. It may change in any release.

use twostep_engine::client::host::OutgoingHook;
use twostep_engine::configuration::{Limits, Tuning};
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::Decree;

use crate::config::LoadConfig;
pub use crate::following::{FollowerReport, run_with_follower};
use crate::in_memory::{InMemoryCluster, configuration_with};
use crate::keys::KeySpace;
pub use crate::launcher::{Process, command, end_all, free_ports, kill_all, log_to, run_node};
use crate::load::run_all;
use crate::load_error::LoadError;
pub use crate::payload::Payload;
pub use crate::producing::{run_producers, run_producers_with};
use crate::report::{LoadReport, Sample};
pub use crate::stages::ClientStages;

/// [`InMemoryCluster::new`] for f = 1, with other limits and tuning.
pub fn cluster_in_memory<S: StateMachine>(
    model: FaultModel,
    (limits, tuning): (Limits, Tuning),
    state_machine: impl Fn() -> S,
) -> InMemoryCluster<S> {
    let configuration = configuration_with(model, 1, limits);
    InMemoryCluster::of(&configuration, tuning, state_machine)
}

/// How often the nodes have refused or repeated a message, or had a question for their host.
pub fn disturbances<S: StateMachine>(cluster: &InMemoryCluster<S>) -> u64 {
    cluster.disturbances()
}

pub fn newest_decree<S: StateMachine>(cluster: &InMemoryCluster<S>) -> Decree {
    cluster.newest_decree()
}

/// [`run_many`](crate::run_many), which also tells where the calls spent their time. `hook` sends for the first client.
///
/// # Errors
/// As [`run`](crate::run).
pub fn run_in_stages(
    configs: Vec<LoadConfig>,
    hook: Option<Box<dyn OutgoingHook>>,
    space: Option<KeySpace>,
    on_second: &mut dyn FnMut(&Sample),
) -> Result<(LoadReport, ClientStages), LoadError> {
    run_all(configs, hook, space.map(|space| (space, false)), on_second)
}
