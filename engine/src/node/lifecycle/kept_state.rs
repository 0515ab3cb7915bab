//! Starts a node from the state that its state machine has kept on disk, if the journal bears it out.
//!
//! | the kept state | the node |
//! |---|---|
//! | had the results of a checkpoint in this epoch's journal | reads only the newest segments, and no snapshot |
//! | is ahead of the journal, of another epoch, or has diverged | makes it anew from a snapshot and the journal |
//! | follows a snapshot that is needed and was not certified | the same, since it must make that snapshot again |
//! | has passed decrees that the order has not saved | the same |
//! | one of these two, but no snapshot is sound and the journals have a gap | goes on with it, since it is the only copy |

use tracing::info;

use super::durable::{Durable, Need};
use crate::configuration::Configuration;
use crate::disk::faults::DiskFaultHandle;
use crate::execution::executor::{Executor, KeptState};
use crate::execution::state_machine::{StateMachine, StateTrouble, TroubleKind};
use crate::node::order::KeptOrder;
use crate::node::setup::epochs::Epochs;
use crate::node::setup::tunables::NodeOptions;
use crate::node::{ClusterFile, NodeError};
use crate::types::{Decree, NodeId};

/// Opens the journal of the present epoch, and lets the executor resume. None if it has kept nothing that fits.
pub(crate) fn resume<S: StateMachine>(
    (epochs, clusters): (&Epochs, &[ClusterFile]),
    (configuration, node): (&Configuration, NodeId),
    options: &NodeOptions,
    faults: Option<DiskFaultHandle>,
    (executor, order): (&mut Executor<S>, &KeptOrder),
) -> Result<Option<Durable>, NodeError> {
    let Some(kept) = executor.kept()? else {
        return Ok(None);
    };
    let decree = kept.decree;
    let checkpoint = kept.checkpoint.decree;
    let signed = kept.checkpoint.results;
    let span = Need::AfterKept(checkpoint..=decree);
    let durable = Durable::open_for(
        &epochs.newest(),
        (configuration, node),
        options,
        faults,
        span,
    )?;
    let results = durable.journal.checkpoint().map(|signed| signed.results);
    let mut snapshots = durable.snapshot_manager(configuration)?;
    let lacks_snapshot = snapshots.newest_decree().unwrap_or_default() < needed(kept, options);
    let has_gap = || {
        durable.journal.is_pruned()
            || !epochs.has_earlier_journal()
            || epochs.has_partial_journal(clusters, node, options)
    };
    // Only an execution makes the notes that the order still lacks.
    let newest = snapshots.newest_decree().unwrap_or(configuration.base());
    let is_behind = lacks_snapshot || (newest..decree).contains(&order.saved());
    if results != Some(signed) || is_behind && (!has_gap() || snapshots.newest().is_some()) {
        info!(
            "the state on disk, of decree {decree}, does not fit the journal and the snapshots: \
             the node rebuilds it"
        );
        return Ok(None);
    }
    if !epochs.is_first() {
        executor.enter(configuration, None);
    }
    executor.resume(kept).map_err(|why| StateTrouble {
        kind: TroubleKind::Damaged,
        what: format!("cannot read the state on disk, of decree {decree}"),
        why: why.to_string(),
    })?;
    info!("the state begins on disk, after decree {decree}");
    Ok(Some(durable))
}

/// The snapshot that the node must hold. Newcomers and admins wait for one out of turn, and a journal
/// with a quota for each.
fn needed(kept: KeptState, options: &NodeOptions) -> Decree {
    match options.journal_quota_bytes {
        0 => kept.extra,
        _ => kept.imaged,
    }
}
