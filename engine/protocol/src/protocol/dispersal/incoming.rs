//! Checks and collects the shards of a proposed body.

use twostep_crypto::{Context, Scope};

use crate::message::Seal;
use crate::protocol::dispersal::{ErasureCode, merkle};
use crate::protocol::vote::Vote;
use crate::types::{Digest, NodeId};

/// What a leader says of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub vote: Vote,
    /// Mode `lean`: not yet checked.
    pub seal: Option<Seal>,
    pub body_bytes: usize,
    /// The root of the shards, or in protocol version 1 the digest of each.
    pub digests: Vec<Digest>,
}

#[derive(Debug)]
pub(super) struct Incoming {
    pub vote: Vote,
    pub seal: Option<Seal>,
    body_bytes: usize,
    code: ErasureCode,
    /// Each shard comes with a path of this length in front. Bytes.
    path_bytes: usize,
    /// By place.
    shards: Vec<Shard>,
}

#[derive(Debug)]
enum Shard {
    Expected(Digest),
    Held(Vec<u8>),
    /// It was wrong, or the body is whole.
    Done,
}

impl Incoming {
    /// None if the outline has neither a root nor one digest for each shard.
    pub fn new(outline: Outline, code: ErasureCode) -> Option<Incoming> {
        let (path_bytes, digests) = match outline.digests[..] {
            [root] => (merkle::path_bytes(code.len()), vec![root; code.len()]),
            _ => (0, outline.digests),
        };
        (digests.len() == code.len()).then(|| Incoming {
            vote: outline.vote,
            seal: outline.seal,
            body_bytes: outline.body_bytes,
            code,
            path_bytes,
            shards: digests.into_iter().map(Shard::Expected).collect(),
        })
    }

    /// Takes the shard of a node. Only its first one counts. Returns whether it is right.
    pub fn add(&mut self, from: NodeId, shard: &[u8], scope: &Scope) -> bool {
        let len = self.code.shard_bytes(self.body_bytes);
        let Some(place) = self.code.place(from) else {
            return false;
        };
        let Shard::Expected(digest) = self.shards[place] else {
            return true;
        };
        let (path, shard) = shard.split_at(self.path_bytes.min(shard.len()));
        let leaf = || scope.digest(Context::Shard, shard);
        let right = shard.len() == len && merkle::climb(scope, leaf(), place, path) == digest;
        self.shards[place] = if right {
            Shard::Held(shard.to_vec())
        } else {
            Shard::Done
        };
        right
    }

    /// The body, once there are enough shards. A leader that lies may have made shards of no body.
    pub fn take_body(&mut self) -> Option<Vec<u8>> {
        let held = self.shards.iter().map(|shard| match shard {
            Shard::Held(bytes) => Some(bytes.as_slice()),
            Shard::Expected(_) | Shard::Done => None,
        });
        let held: Vec<Option<&[u8]>> = held.collect();
        if held.iter().flatten().count() < self.code.needed() {
            return None;
        }
        let body = self.code.join(self.body_bytes, &held);
        self.shards.fill_with(|| Shard::Done);
        body
    }
}
