//! When the epochs of a scenario end, and the spare nodes that may join.

use twostep_engine::types::NodeSet;

use super::{
    Fault, FaultKind, Faults, OPERATIONS_MIN, Scenario, is_restart, limits_from, restarts,
};
use crate::byzantine::STRATEGIES;
use crate::byzantine::nodes::ByzantineNode;
use crate::random::Random;
use crate::topology::node_id;

/// How up to three epochs end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EpochChanges {
    #[default]
    None,
    /// The cluster begins anew with the same members.
    Renewals,
    /// Members, roles, f and the fault model change.
    All,
}

/// Enough to go from three nodes to eleven, and to replace some.
const SPARES: usize = 12;

impl Scenario {
    /// The nodes that count among the f at some time, without those of [`FaultKind::Loss`].
    pub fn victims(&self) -> NodeSet {
        let faults = self.faults.iter().filter(|fault| !is_restart(fault));
        let victims = faults.filter_map(|fault| match fault.what {
            FaultKind::Crash { node, .. } | FaultKind::Corrupt { node } => Some(node),
            _ => None,
        });
        victims.collect()
    }

    /// The nodes whose state is corrupt at some time.
    pub fn corrupted(&self) -> NodeSet {
        let nodes = self.faults.iter().filter_map(|fault| match fault.what {
            FaultKind::Corrupt { node } => Some(node),
            _ => None,
        });
        nodes.collect()
    }

    pub(super) fn add_ends(&mut self, what: FaultKind, random: &mut Random) {
        for _ in 0..random.between(1, 3) {
            let at = random.below(OPERATIONS_MIN);
            self.faults.push(Fault { at, what });
        }
        self.faults.sort_by_key(|fault| fault.at);
    }

    /// Each end costs W + K decrees, so most of these worlds get a small window.
    pub(super) fn shrink_window(&mut self, random: &mut Random) {
        let base = if random.chance(950) { 8 } else { 24 };
        self.limits = limits_from(base, random);
        if random.chance(850) {
            // The signatures of frequent checkpoints would take half of the time.
            self.limits.checkpoint_every = self.limits.window / 2;
            self.limits.snapshot_every = self.limits.checkpoint_every * random.between(1, 8);
        }
        // A change lists all places.
        self.limits.request_bytes_max *= 2;
    }

    /// Some spare nodes lie, and some restart.
    pub(super) fn add_spares(&mut self, nodes: usize, faults: Faults, random: &mut Random) {
        self.spares = SPARES;
        for node in (nodes..).take(SPARES).map(node_id) {
            if faults == Faults::All && random.chance(250) {
                let mut names = STRATEGIES.iter().map(|entry| entry.name).collect();
                let strategies = random.draw(&mut names, 3);
                self.byzantine_nodes
                    .push(ByzantineNode { node, strategies });
            } else if random.chance(300) {
                let what = restarts::restart(node, self.tuning.t0, random);
                let at = random.between(OPERATIONS_MIN / 2, OPERATIONS_MIN);
                self.faults.push(Fault { at, what });
            }
        }
    }
}
