//! What the status of a node says about the bulletins of its peers. The figures travel among its
//! counters. Releases before 0.4.0 have none of them. Each report is one peer's word.

use super::status::NodeStatus;

/// A status lists at most this many missing links. One liar can claim at most half of them.
pub(crate) const UNHEARD_MAX: usize = 256;

const SETTLED: &str = "peers.settled_decree";
const COPIES: &str = "peers.copies";
/// The numbers of nodes follow these.
const UNHEARD: &str = "peers.unheard.";
const UNREADY: &str = "peers.unready.";
const JUST_LINKED: &str = "peers.just_linked.";
const REPAIRING: &str = "peers.repairing.";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerReports {
    /// A peer that keeps up has told this node by now that it has this decree.
    pub settled_decree: u64,
    /// The fewest copies that the other learners have of any decree on this node's disk.
    pub copies: Option<u64>,
    /// Pairs of peers that both take part, although the first does not hear the second.
    pub unheard: Vec<(u16, u16)>,
    /// The peers that say that they lag, or that their state machine waits.
    pub unready: Vec<u16>,
    /// The peers whose link is so new that their last bulletin may be that of an earlier process.
    pub just_linked: Vec<u16>,
    pub repairing: Vec<u16>,
}

impl PeerReports {
    /// Begins the names of its counters.
    #[cfg(feature = "ops")]
    pub const PREFIX: &str = "peers.";

    /// None if the node runs a release before 0.4.0.
    pub fn of(status: &NodeStatus) -> Option<PeerReports> {
        let after = |prefix: &'static str| {
            let names = status.counters.keys();
            names.filter_map(move |name| name.strip_prefix(prefix))
        };
        let nodes = |prefix| after(prefix).flat_map(str::parse::<u16>).collect();
        let pair = |text: &str| {
            let (by, node) = text.split_once('.')?;
            by.parse().ok().zip(node.parse().ok())
        };
        Some(PeerReports {
            settled_decree: *status.counters.get(SETTLED)?,
            copies: status.counters.get(COPIES).copied(),
            unheard: after(UNHEARD).filter_map(pair).take(UNHEARD_MAX).collect(),
            unready: nodes(UNREADY),
            just_linked: nodes(JUST_LINKED),
            repairing: nodes(REPAIRING),
        })
    }

    pub fn counters(&self) -> Vec<(String, u64)> {
        let mut counters = vec![(SETTLED.to_owned(), self.settled_decree)];
        counters.extend(self.copies.map(|copies| (COPIES.to_owned(), copies)));
        for (by, node) in self.unheard.iter().take(UNHEARD_MAX) {
            counters.push((format!("{UNHEARD}{by}.{node}"), 1));
        }
        for (prefix, nodes) in [
            (UNREADY, &self.unready),
            (JUST_LINKED, &self.just_linked),
            (REPAIRING, &self.repairing),
        ] {
            counters.extend(nodes.iter().map(|node| (format!("{prefix}{node}"), 1)));
        }
        counters
    }
}
