//! Checks and collects the shards of a proposed body.

use twostep_crypto::{Context, Scope};

use crate::message::Seal;
use crate::protocol::dispersal::ErasureCode;
use crate::protocol::vote::Vote;
use crate::types::{Digest, NodeId};

/// What a leader says of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub vote: Vote,
    /// Mode L: not yet checked.
    pub seal: Option<Seal>,
    pub body_bytes: usize,
    /// Of all shards, by place.
    pub digests: Vec<Digest>,
}

#[derive(Debug)]
pub(super) struct Incoming {
    pub vote: Vote,
    pub seal: Option<Seal>,
    body_bytes: usize,
    code: ErasureCode,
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
    /// Panics if the outline does not have one digest for each shard.
    pub fn new(outline: Outline, code: ErasureCode) -> Incoming {
        assert_eq!(outline.digests.len(), code.len(), "one for each shard");
        Incoming {
            vote: outline.vote,
            seal: outline.seal,
            body_bytes: outline.body_bytes,
            code,
            shards: outline.digests.into_iter().map(Shard::Expected).collect(),
        }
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
        let right = shard.len() == len && scope.digest(Context::Shard, shard) == digest;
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
