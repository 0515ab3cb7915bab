//! What nodes tell each other about their space, and what follows from all of it together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::types::{NodeId, NodeSet, Time};

/// The most clients that a node of release 0.4.0 accuses.
pub const ACCUSED_MAX: usize = 1024;

/// The position of a variant is its number on the wire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Space {
    #[default]
    Ample,
    /// Only the reserve and the journal's next segments are left.
    Short,
    /// A part of the reserve is used up.
    Exhausted,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    pub epoch: u32,
    pub space: Space,
    /// Whether a snapshot would let this learner remove expired decrees.
    pub wants_snapshot: bool,
    /// Only nodes of release 0.4.0 fill this, and read it.
    pub accused: Vec<[u8; 16]>,
}

/// The newest notice of each node with its time of arrival, including that of this node.
#[derive(Debug, Default)]
pub(super) struct Notices(pub BTreeMap<NodeId, (Notice, Time)>);

impl Notices {
    pub fn senders(&self, among: NodeSet, says: impl Fn(&Notice) -> bool) -> NodeSet {
        let is_sender = |node: &NodeId| self.0.get(node).is_some_and(|(notice, _)| says(notice));
        among.iter().filter(is_sender).collect()
    }

    /// The worst level that some node reports, and without which the others lack a quorum.
    pub fn space(&self, cluster: &Configuration) -> Space {
        self.space_if_only(cluster.nodes(), cluster)
    }

    /// The level that would hold if all other nodes than these were silent.
    pub fn space_if_only(&self, heard: NodeSet, cluster: &Configuration) -> Space {
        let holds = |level: &Space| {
            let better = self.senders(heard, |notice| notice.space < *level);
            let worse = self.senders(heard, |notice| notice.space >= *level);
            let roles = [
                cluster.acceptors(),
                cluster.learners(),
                cluster.proposers().iter().copied().collect(),
            ];
            !worse.is_empty()
                && roles
                    .iter()
                    .any(|role| role.minus(better).len() > cluster.f())
        };
        let levels = [Space::Exhausted, Space::Short];
        levels.into_iter().find(holds).unwrap_or_default()
    }

    pub fn worst_space(&self) -> Space {
        let levels = self.0.values().map(|(notice, _)| notice.space);
        levels.max().unwrap_or_default()
    }
}
