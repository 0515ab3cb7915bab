//! Keeps repeats of long pulls from filling a slow link (protocol.md section 3, "Copies").
//!
//! A repeat may begin at another decree, so only the learner that asks knows it for one.

use std::collections::BTreeMap;

use super::pull::pull;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// The answer to a pull of this many values takes about two packets.
const SHORT_MAX: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct LongPulls {
    /// When each learner was last asked for many values.
    sent_at: BTreeMap<NodeId, Time>,
}

impl LongPulls {
    /// Asks all learners for values that nobody was asked for.
    pub fn ask(&mut self, first: Decree, count: u64, turn: &mut Turn<'_>) {
        self.send(turn.member.learners(), first, count, turn);
    }

    /// The learners whose last long answer may be on its way.
    pub fn owing(&self, turn: &Turn<'_>) -> NodeSet {
        let is_owed =
            |(node, at): &(&NodeId, &Time)| turn.peers.in_flight.answered(**node) <= Some(**at);
        self.sent_at
            .iter()
            .filter(is_owed)
            .map(|(node, _)| *node)
            .collect()
    }

    /// Asks again. Those that were [`owing`](Self::owing) before this round of repeats are asked for
    /// only one value of a long range.
    pub fn repeat(&mut self, first: Decree, count: u64, owing: NodeSet, turn: &mut Turn<'_>) {
        let owing = if count > SHORT_MAX {
            owing
        } else {
            NodeSet::EMPTY
        };
        self.send(turn.member.learners().minus(owing), first, count, turn);
        if !owing.is_empty() {
            turn.send(owing, &pull(first, 1, turn.member));
            turn.ping(owing);
        }
    }

    fn send(&mut self, nodes: NodeSet, first: Decree, count: u64, turn: &mut Turn<'_>) {
        turn.send(nodes, &pull(first, count, turn.member));
        if count > SHORT_MAX {
            let others = nodes.minus(NodeSet::one(turn.member.me));
            self.sent_at.extend(others.iter().map(|it| (it, turn.now)));
            turn.ping(others);
        }
    }
}
