//! Keeps the shards that come before the leader's message. The node cannot check them yet, so each
//! sender has a bounded room.

use std::collections::BTreeMap;

use crate::types::{Decree, NodeId, Regency};

#[derive(Debug)]
pub(super) struct EarlyShards {
    shards: BTreeMap<(Decree, NodeId), (Regency, Vec<u8>)>,
    bytes: BTreeMap<NodeId, usize>,
    /// Of one node.
    bytes_max: usize,
}

impl EarlyShards {
    pub fn new(bytes_max: usize) -> EarlyShards {
        EarlyShards {
            shards: BTreeMap::new(),
            bytes: BTreeMap::new(),
            bytes_max,
        }
    }

    /// Keeps the newest shard of a node for a decree, if there is room.
    pub fn add(&mut self, regency: Regency, decree: Decree, from: NodeId, shard: &[u8]) {
        self.take(decree, from);
        let bytes = self.bytes.entry(from).or_default();
        if *bytes + shard.len() <= self.bytes_max {
            *bytes += shard.len();
            self.shards
                .insert((decree, from), (regency, shard.to_vec()));
        }
    }

    pub fn take(&mut self, decree: Decree, from: NodeId) -> Option<(Regency, Vec<u8>)> {
        let taken = self.shards.remove(&(decree, from))?;
        *self.bytes.get_mut(&from).expect("it counts this shard") -= taken.1.len();
        Some(taken)
    }

    pub fn advance(&mut self, low: Decree) {
        while let Some(((decree, from), _)) = self.shards.first_key_value()
            && *decree <= low
        {
            let (decree, from) = (*decree, *from);
            self.take(decree, from);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_room_of_its_own() {
        let mut early = EarlyShards::new(100);
        for decree in 1..=10 {
            for node in [1, 2] {
                early.add(Regency(0), Decree(decree), NodeId(node), &[7; 30]);
            }
        }
        let held = |early: &EarlyShards| early.shards.len();
        assert_eq!(held(&early), 6, "three of each node");
        early.add(Regency(1), Decree(3), NodeId(1), &[8; 40]);
        assert_eq!(
            early.take(Decree(3), NodeId(1)),
            Some((Regency(1), vec![8; 40]))
        );
        early.advance(Decree(2));
        assert_eq!(held(&early), 1);
        early.add(Regency(1), Decree(9), NodeId(1), &[9; 100]);
        assert_eq!(held(&early), 2, "what was dropped makes room");
    }
}
