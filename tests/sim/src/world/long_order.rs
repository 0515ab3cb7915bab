//! Orders of thousands of decrees. One answer about the order covers at most 1,024, so only there do
//! followers and repairs need several.

use twostep_engine::types::{Decree, NodeId};

use super::World;
use crate::checkers::Violation;
use crate::disk::DiskFate;
use crate::random::Random;

/// How many of 1000 mixed worlds draw a long order. Each one costs as much as ten others.
const PER_MILLE: u64 = 16;
/// The messages of a decree grow with the square of the nodes.
const NODES_MAX: usize = 6;
pub(super) const DECREES_MIN: u64 = 3000;
const DECREES_MAX: u64 = 6000;

pub(crate) struct LongOrder {
    pub end: Decree,
    /// The learner that is down meanwhile, if f allows that.
    pub absent: Option<NodeId>,
}

impl World<'_> {
    /// Stops the load, if the seed draws a long order. The world is healed.
    pub(crate) fn begin_long_order(&mut self, seed: u64) -> Option<LongOrder> {
        let random = &mut Random::fork(seed, "long order");
        if !random.chance(PER_MILLE) || self.configuration.nodes().len() > NODES_MAX {
            return None;
        }
        self.operator.as_mut()?.ensure_steps();
        let end = self
            .decrees()
            .plus(random.between(DECREES_MIN, DECREES_MAX));
        let learner = *random.pick(&Vec::from_iter(self.correct_learners().iter()));
        let absent = (self.tolerates_one_more(learner) && !self.trusts_a_liar()).then_some(learner);
        if let Some(node) = absent {
            self.crash_and_restart(node, DiskFate::TailLost, None);
        }
        self.set_clients_busy(false);
        Some(LongOrder { end, absent })
    }

    /// Whether client 0 has made the calls that it was asked for, and all of them have ended.
    pub(crate) fn has_served_client_0(&self) -> bool {
        self.clients[0].asked == 0 && self.clients[0].unresolved() == 0
    }

    /// Starts the load and the absent learner again.
    pub(crate) fn end_long_order(&mut self, order: &LongOrder) -> Result<(), Violation> {
        self.reached.note("order of thousands of decrees");
        self.set_clients_busy(true);
        let Some(node) = order.absent else {
            return Ok(());
        };
        self.reached.note("learner missed thousands of decrees");
        self.start(node).map_err(|finding| self.violation(finding))
    }
}
