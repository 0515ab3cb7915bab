//! What the newest blocks of all learners mean for one of them.

use twostep_engine::NodeId;
use twostep_engine::quorum::Quorums;
use twostep_engine::types::NodeSet;

use crate::abci::block::Outcome;
use crate::abci::direct::Tip;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Census {
    /// A quorum can approve a block of this learner. The set has all that can make one, or will soon.
    Quorum(NodeSet),
    /// Another learner has a newer block.
    Behind,
    /// A correct learner has other results.
    Diverged,
    TooFew,
}

impl Census {
    pub fn of(
        tips: &[(NodeId, Tip)],
        (height, outcome): (i64, Outcome),
        quorums: &Quorums,
    ) -> Census {
        let differs = |tip: &Tip| tip.height == height && tip.outcome != outcome;
        let is_able = |tip: &Tip| tip.is_up && !differs(tip) && tip.height >= height - 1;
        let those = |has: &dyn Fn(&Tip) -> bool| {
            let matching = tips.iter().filter(|(_, tip)| has(tip));
            matching.map(|(node, _)| *node).collect::<NodeSet>()
        };
        if those(&|tip| is_able(tip) && tip.height == height).len() >= quorums.checkpoint {
            Census::Quorum(those(&is_able))
        } else if !those(&|tip| tip.height > height).is_empty() {
            Census::Behind
        } else if those(&differs).len() >= quorums.reply {
            Census::Diverged
        } else {
            Census::TooFew
        }
    }

    pub fn able(self) -> Option<NodeSet> {
        match self {
            Census::Quorum(able) => Some(able),
            _ => None,
        }
    }
}
