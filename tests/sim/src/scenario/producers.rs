//! Which mixed worlds have named producers, and the leaders that work against them.

use std::ops::Range;

use twostep_engine::__private::Rule;
use twostep_engine::types::NodeId;

use super::{FaultKind, Scenario};
use crate::byzantine::nodes::ByzantineNode;
use crate::random::Random;

/// The sessions that the producers of one process need.
pub(crate) const PRODUCER_SESSIONS: u8 = 2;

impl Scenario {
    /// Returns the places of the processes with producers, and makes room for their sessions. They
    /// have one identity.
    pub(crate) fn add_producers(&mut self, seed: u64) -> Range<usize> {
        let (first, last) = self.clients.mix.shared;
        let processes = if self.has_producers(seed) {
            1 + u8::from(first < last)
        } else {
            0
        };
        for limit in [
            &mut self.limits.sessions_max,
            &mut self.limits.sessions_per_client_max,
        ] {
            *limit = limit.saturating_add((processes * PRODUCER_SESSIONS).into());
        }
        first..first + usize::from(processes)
    }

    /// Lets a first leader that lies reorder bundles, or cause rollbacks.
    pub(super) fn oppose_producers(&mut self, seed: u64) {
        let random = &mut Random::fork(seed, "against producers");
        if !self.has_producers(seed) || !Rule::NamedProducers.holds_in(self.version) {
            return;
        }
        if self.grows_chains() && (self.first_node_lies() || self.spares == 0) && random.chance(900)
        {
            self.add_batch_skipper();
        } else if self.roles()[0].proposer
            && random.chance(400)
            && let Some(liar) = self
                .byzantine_nodes
                .iter_mut()
                .find(|one| one.node == NodeId(0))
        {
            liar.strategies = vec!["reordering-leader"];
        }
    }

    /// It takes the place of the other faulty nodes, unless it lies already.
    pub(super) fn let_first_node_lie(&mut self) {
        if !self.first_node_lies() {
            self.remove_faulty_nodes();
            // A wrong clock counts among the f, too.
            self.faults.retain(|fault| match fault.what {
                FaultKind::Slips(_) => false,
                FaultKind::Crash { node, .. } | FaultKind::Journal { node, .. } => {
                    node != NodeId(0)
                }
                _ => true,
            });
            self.byzantine_nodes.push(ByzantineNode {
                node: NodeId(0),
                strategies: Vec::new(),
            });
        }
    }

    fn add_batch_skipper(&mut self) {
        self.let_first_node_lie();
        self.mislead_learners("batch-skipper");
        // Faults strike by the count of calls. Few other calls leave the liar more rounds before them.
        self.clients.pipeline = 1;
    }

    /// The worlds with a single client need it to make one call at a time.
    fn has_producers(&self, seed: u64) -> bool {
        let (first, last) = self.clients.mix.shared;
        let per_mille = if self.grows_chains() {
            800
        } else if first < last {
            500
        } else {
            200
        };
        self.clients.count > 1
            && self.strategy_of(first).is_none()
            && Random::fork(seed, "producers").chance(per_mille)
    }
}
