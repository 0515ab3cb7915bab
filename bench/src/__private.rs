//! For the other crates of twostep only. It may change in any release.

use twostep_engine::configuration::{Limits, Tuning};
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::Decree;

use crate::in_memory::{InMemoryCluster, configuration_with};
pub use crate::launcher::{Process, command, end_all, free_ports, kill_all, log_to, run_node};
pub use crate::stages::{ClientStages, run_in_stages};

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
