//! How long learners take to answer followers, mirrors and repairs.

use std::time::Duration;

use twostep_engine::types::{NodeId, NodeSet};

use crate::random::Random;
use crate::topology::{PerNode, node_id};

/// In how many of 1000 mixed worlds answers take time.
const PER_MILLE: u64 = 180;
/// The longest answers of a learner on a LAN, in another region, and with a busy disk. Milliseconds.
const LONGEST_MS: [u64; 3] = [5, 60, 400];

#[derive(Debug)]
pub(super) struct AnswerTimes {
    longest_ms: PerNode<u64>,
    random: Random,
}

impl AnswerTimes {
    /// Half of the liars answer at once, so that their lies arrive before the truth.
    pub fn draw(seed: u64, nodes: usize, liars: NodeSet) -> Option<AnswerTimes> {
        let mut random = Random::fork(seed, "answer times");
        if !random.chance(PER_MILLE) {
            return None;
        }
        let longest = |node| match liars.contains(node) && random.chance(500) {
            true => 0,
            false => *random.pick(&LONGEST_MS),
        };
        let longest_ms = PerNode((0..nodes).map(node_id).map(longest).collect());
        Some(AnswerTimes { longest_ms, random })
    }

    /// The time from a question to the answer of this node.
    pub fn of(&mut self, node: NodeId) -> Duration {
        let longest = self.longest_ms[node];
        Duration::from_millis(self.random.between(longest / 4, longest))
    }
}
