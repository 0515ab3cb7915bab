//! One visit of a client that comes late, over links that come up one by one, and goes in the middle
//! of its calls. Then it comes back as a new run, which knows nothing of the one before, and often
//! cannot reach one of the nodes for a long time.

use std::time::Duration;

use twostep_engine::types::{NodeId, NodeSet, Time};

use crate::random::Random;

/// The most calls of one visit.
const CALLS_MAX: u64 = 60;

#[derive(Debug)]
pub struct Visit {
    /// By node: when its link comes up, if the node is up then.
    links_at: Vec<(NodeId, Time)>,
    /// The node that the client cannot reach while it makes calls.
    pub missing: Option<NodeId>,
    /// When it reaches that node at the latest. Of 2f+1 learners it may need each correct one.
    missing_until: Time,
    /// The client goes after this many calls.
    pub calls_left: u64,
}

impl Visit {
    /// All links are up after `late_max`, and a missing one after three times as long.
    pub fn draw(random: &mut Random, now: Time, nodes: NodeSet, late_max: Duration) -> Visit {
        let arrives = now + random.times(late_max / 8, 0, 4);
        let mut link = |node| (node, arrives + random.times(late_max / 8, 0, 4));
        let links_at: Vec<_> = nodes.iter().map(&mut link).collect();
        let misses = random.chance(500);
        Visit {
            missing: misses.then(|| random.pick(&links_at).0),
            missing_until: now + late_max * 3,
            links_at,
            calls_left: random.between(1, CALLS_MAX),
        }
    }

    /// An epoch begins with these nodes. Links to new ones come up at once.
    pub fn enter(&mut self, now: Time, nodes: NodeSet) {
        self.links_at.retain(|(node, _)| nodes.contains(*node));
        let new = nodes.minus(self.links_at.iter().map(|(node, _)| *node).collect());
        self.links_at.extend(new.iter().map(|node| (node, now)));
    }

    /// The nodes with a link to the client, if these are up.
    pub fn links(&self, now: Time, up: NodeSet) -> NodeSet {
        let linked = self.links_at.iter().filter(|(_, at)| *at <= now);
        let linked = linked.map(|(node, _)| *node);
        let missing = self.missing.filter(|_| now < self.missing_until);
        let reached = linked.filter(|node| Some(*node) != missing);
        reached.filter(|node| up.contains(*node)).collect()
    }

    /// When the next link comes up.
    pub fn next_link(&self, now: Time) -> Option<Time> {
        let later = self.links_at.iter().map(|(_, at)| *at);
        let later = later.chain(self.missing.map(|_| self.missing_until));
        later.filter(|at| *at > now).min()
    }
}
