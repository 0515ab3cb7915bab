//! What a learner has seen of the votes of others. `restart/witness.rs` says what for.

use crate::message::SeenVotes;
use crate::types::{Decree, NodeId, Regency};

/// The highest vote of each node that this learner has seen.
#[derive(Clone, Debug, Default)]
pub struct Witness {
    seen: Vec<SeenVotes>,
    /// Whether the journal lacks the newest state.
    changed: bool,
}

impl Witness {
    pub fn new(nodes: usize) -> Witness {
        Witness {
            seen: vec![SeenVotes::default(); nodes],
            changed: false,
        }
    }

    pub fn see(&mut self, node: NodeId, regency: Regency, decree: Decree) {
        let vote = SeenVotes { regency, decree };
        if let Some(seen) = self.seen.get_mut(usize::from(node.0))
            && vote.exceeds(*seen)
        {
            *seen = seen.max(vote);
            self.changed = true;
        }
    }

    pub fn of(&self, node: NodeId) -> SeenVotes {
        let seen = self.seen.get(usize::from(node.0));
        seen.copied().unwrap_or_default()
    }

    /// What the journal lacks, if anything.
    pub fn take_changes(&mut self) -> Option<Vec<SeenVotes>> {
        std::mem::take(&mut self.changed).then(|| self.seen.clone())
    }

    /// Restores what the journal has. A journal of another length is not of this cluster.
    pub fn restore(&mut self, seen: Vec<SeenVotes>) {
        if seen.len() == self.seen.len() {
            self.seen = seen;
        }
    }
}
