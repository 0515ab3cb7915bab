//! Cuts a body into shards, and makes it whole again from some of them (Reed–Solomon).

use std::collections::BTreeMap;
use std::iter::zip;

use crate::protocol::member::Member;
use crate::types::{NodeId, NodeSet};

/// Each acceptor but the leader has one shard. Any `needed` of them are enough, so f of these nodes
/// may be down or lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ErasureCode {
    nodes: NodeSet,
    needed: usize,
}

impl ErasureCode {
    /// None if each shard would have to be as long as the body, or if nobody may fail.
    pub fn new(member: &Member, leader: NodeId) -> Option<ErasureCode> {
        let nodes = member.acceptors().minus(NodeSet::one(leader));
        let needed = nodes.len().saturating_sub(member.quorums().f);
        (needed > 1 && needed < nodes.len()).then_some(ErasureCode { nodes, needed })
    }

    /// The number of shards.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn needed(&self) -> usize {
        self.needed
    }

    /// The nodes that have shards, by place.
    pub fn nodes(&self) -> NodeSet {
        self.nodes
    }

    /// Which shard a node has.
    pub fn place(&self, node: NodeId) -> Option<usize> {
        self.nodes.iter().position(|one| one == node)
    }

    /// The length of each shard, an even number.
    pub fn shard_bytes(&self, body_bytes: usize) -> usize {
        body_bytes.div_ceil(self.needed * 2).max(1) * 2
    }

    pub fn split(&self, body: &[u8]) -> Vec<Vec<u8>> {
        let len = self.shard_bytes(body.len());
        let mut rest = body;
        let mut shards = Vec::with_capacity(self.len());
        for _ in 0..self.needed {
            let (part, after) = rest.split_at(len.min(rest.len()));
            let mut shard = part.to_vec();
            shard.resize(len, 0);
            shards.push(shard);
            rest = after;
        }
        let recovery = match self.len() - self.needed {
            1 => vec![sum(len, shards.iter().map(Vec::as_slice))],
            count => reed_solomon_simd::encode(self.needed, count, &shards)
                .expect("the shards have equal, even lengths"),
        };
        shards.extend(recovery);
        shards
    }

    /// The body, if enough shards are here. It may be a wrong one if they are not from one body.
    pub fn join(&self, body_bytes: usize, shards: &[Option<&[u8]>]) -> Option<Vec<u8>> {
        let (parts, recovery) = shards.split_at(self.needed);
        let held = |shards: &[Option<&[u8]>]| shards.iter().flatten().count();
        if held(shards) < self.needed {
            return None;
        }
        let len = self.shard_bytes(body_bytes);
        let mut restored = match recovery {
            _ if held(parts) == self.needed => BTreeMap::new(),
            [recovery] => {
                let missing = parts.iter().position(Option::is_none)?;
                let others = parts.iter().chain([recovery]).copied().flatten();
                BTreeMap::from([(missing, sum(len, others))])
            }
            _ => {
                let (parts, recovery) = (numbered(parts), numbered(recovery));
                let count = self.len() - self.needed;
                reed_solomon_simd::decode(self.needed, count, parts, recovery).ok()?
            }
        };
        let mut body = Vec::with_capacity(self.needed * len);
        for (place, part) in zip(0.., parts) {
            match part {
                Some(part) => body.extend_from_slice(part),
                None => body.append(restored.get_mut(&place)?),
            }
        }
        body.truncate(body_bytes);
        Some(body)
    }
}

/// The sum without carries. If one shard may be missing, this restores it, for a hundredth of what the
/// general code costs.
fn sum<'a>(len: usize, shards: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    shards.fold(vec![0; len], |mut sum, shard| {
        zip(&mut sum, shard).for_each(|(sum, byte)| *sum ^= byte);
        sum
    })
}

fn numbered<'a>(shards: &[Option<&'a [u8]>]) -> impl Iterator<Item = (usize, &'a [u8])> {
    zip(0.., shards).filter_map(|(place, shard)| Some((place, (*shard)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(nodes: u16, needed: usize) -> ErasureCode {
        ErasureCode {
            nodes: (0..nodes).map(NodeId).collect(),
            needed,
        }
    }

    #[test]
    fn any_shards_make_a_body_whole_if_there_are_enough() {
        for (nodes, needed) in [(5, 4), (3, 2), (10, 8)] {
            let code = code(nodes, needed);
            for len in [1, 7, 1000, 4001] {
                let body: Vec<u8> = (0..=250).cycle().take(len).collect();
                let all = code.split(&body);
                assert!(all.iter().all(|shard| shard.len() == code.shard_bytes(len)));
                for first in 0..usize::from(nodes) {
                    let lost = |place| (place + first) % usize::from(nodes) >= needed;
                    let shards =
                        zip(0.., &all).map(|(at, one)| (!lost(at)).then_some(one.as_slice()));
                    let mut shards: Vec<_> = shards.collect();
                    assert_eq!(code.join(len, &shards), Some(body.clone()));
                    *shards.iter_mut().find(|one| one.is_some()).expect("some") = None;
                    assert_eq!(code.join(len, &shards), None);
                }
            }
        }
    }
}
