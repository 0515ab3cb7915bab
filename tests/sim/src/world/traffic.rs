//! What the order and the links of a world have carried, for the oracles of an ordinary day.

use std::collections::BTreeMap;

use twostep_engine::__private::{Notice, Space};
use twostep_engine::message::Message;
use twostep_engine::types::{Decree, NodeId};

#[derive(Default)]
pub(super) struct Traffic {
    /// For each decree: the bytes of all bodies up to it.
    ordered: Vec<u64>,
    /// The bytes of whole bodies that each node has received, by decree. Those of a repair have none.
    received: BTreeMap<(NodeId, Decree), u64>,
    /// What each node has last told its peers.
    space: BTreeMap<NodeId, Space>,
}

impl Traffic {
    pub fn on_ordered(&mut self, body_bytes: usize) {
        self.ordered.push(self.ordered_bytes() + body_bytes as u64);
    }

    /// Shards do not count, because they are longer than their body by design.
    pub fn on_message(&mut self, node: NodeId, message: &Message<'_>) {
        if let Message::Propose { decree, body, .. } | Message::Fetched { decree, body, .. } =
            message
        {
            self.on_received(node, *decree, body.len());
        }
    }

    pub fn on_received(&mut self, node: NodeId, decree: Decree, bytes: usize) {
        *self.received.entry((node, decree)).or_default() += bytes as u64;
    }

    pub fn on_notice(&mut self, sender: NodeId, bytes: &[u8]) {
        if let Ok(notice) = postcard::from_bytes::<Notice>(bytes) {
            self.space.insert(sender, notice.space);
        }
    }

    pub fn ordered_bytes(&self) -> u64 {
        self.ordered.last().copied().unwrap_or(0)
    }

    pub fn ordered_after(&self, decree: Decree) -> u64 {
        let count = usize::try_from(decree.0).expect("a run has few decrees");
        self.ordered_bytes() - self.ordered[..count].last().unwrap_or(&0)
    }

    /// A body counts once its decree is ordered, as it does in [`Traffic::ordered_after`].
    pub fn received_by(&self, node: NodeId) -> u64 {
        let last = Decree(self.ordered.len() as u64);
        let ordered = self.received.range((node, Decree::NONE)..=(node, last));
        ordered.map(|(_, bytes)| bytes).sum()
    }

    pub fn space_of(&self, node: NodeId) -> Space {
        self.space.get(&node).copied().unwrap_or_default()
    }
}
