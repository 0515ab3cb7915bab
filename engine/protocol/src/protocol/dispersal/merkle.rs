//! Proves that a shard is the leader's, with one digest and a path in a Merkle tree.
//!
//! The leaves are the digests of the shards by place, and zeros up to a power of two. A path lists
//! the sibling of the leaf and of each digest above it. All paths of a tree are equally long, so no
//! inner digest can pass for a leaf.

use twostep_crypto::{Context, Scope};

use crate::types::Digest;

/// The length of each path in a tree of this many shards. Bytes.
pub fn path_bytes(shards: usize) -> usize {
    shards.next_power_of_two().ilog2() as usize * size_of::<Digest>()
}

/// The root of these leaves, and the path of each.
pub fn build(scope: &Scope, mut level: Vec<Digest>) -> (Digest, Vec<Vec<u8>>) {
    let mut paths = vec![Vec::new(); level.len()];
    level.resize(level.len().next_power_of_two(), Digest::ZERO);
    for height in 0..level.len().ilog2() {
        for (place, path) in paths.iter_mut().enumerate() {
            path.extend_from_slice(&level[(place >> height) ^ 1].0);
        }
        let (pairs, _) = level.as_chunks();
        let parents = pairs.iter().map(|[left, right]| parent(scope, left, right));
        level = parents.collect();
    }
    (level[0], paths)
}

/// The digest at which a path from this leaf ends. An empty path ends at the leaf.
pub fn climb(scope: &Scope, leaf: Digest, place: usize, path: &[u8]) -> Digest {
    let siblings = path.as_chunks().0.iter().copied().map(Digest).enumerate();
    siblings.fold(leaf, |own, (height, sibling)| match place >> height & 1 {
        0 => parent(scope, &own, &sibling),
        _ => parent(scope, &sibling, &own),
    })
}

fn parent(scope: &Scope, left: &Digest, right: &Digest) -> Digest {
    scope.digest(Context::Shard, [left.0, right.0].as_flattened())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::protocol::testing::six;

    #[test]
    fn a_path_proves_one_leaf_at_one_place() {
        let scope = six(Admission::Mac).scope();
        for count in [3, 4, 5, 13, 100] {
            let leaves: Vec<Digest> = (1..=count).map(|byte| Digest([byte; 32])).collect();
            let (root, paths) = build(&scope, leaves.clone());
            for (place, (leaf, path)) in leaves.iter().zip(&paths).enumerate() {
                let other = (place + 1) % leaves.len();
                assert_eq!(path.len(), path_bytes(leaves.len()));
                assert_eq!(climb(&scope, *leaf, place, path), root);
                assert_ne!(climb(&scope, *leaf, other, path), root);
                assert_ne!(climb(&scope, leaves[other], place, path), root);
            }
        }
    }
}
