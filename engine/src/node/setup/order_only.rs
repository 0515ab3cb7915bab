//! A cluster that was made with `--order`: its nodes run no state machine, and keep the order on disk.

use super::tunables::{Durability, NodeOptions, StateMachineKind};

/// Gives `options` the state machine of such a cluster. `chosen` has the keys that the operator has set.
///
/// # Errors
/// If a chosen option contradicts `--order`.
pub fn fit_to_order(options: &mut NodeOptions, chosen: &[&str]) -> Result<(), String> {
    if chosen.contains(&"state_machine") && options.state_machine != StateMachineKind::Null {
        return Err("a cluster with --order runs no state machine; do not set `state_machine`. For a retention beside a state machine, make the cluster without --order, and run `twostep cluster set retention=7d`".to_owned());
    }
    if options.durability != Durability::Sync {
        return Err(
            "a cluster with --order keeps its order on disk; do not set `durability`".to_owned(),
        );
    }
    options.state_machine = StateMachineKind::Null;
    Ok(())
}
