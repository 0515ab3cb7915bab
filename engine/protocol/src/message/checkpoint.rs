//! Signed checkpoints and their certificates (protocol.md section 5.4).

use twostep_crypto::{Context, Signable, Signature};

use super::ending::Ending;
use crate::configuration::Origin;
use crate::types::{Decree, Digest, NodeId};

/// A learner's statement at a multiple of K. The digests are running ones, so they cost O(1) per
/// decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub decree: Decree,
    /// The digest of the order up to c.
    pub chain: Digest,
    /// Where the epoch ends, if the order up to c says so.
    pub ending: Ending,
    /// The digest of the results up to c. Certificates need not agree on it.
    pub results: Digest,
}

impl Signable for Checkpoint {
    const CONTEXT: Context = Context::Checkpoint;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.decree.0.to_le_bytes());
        out.extend_from_slice(&self.chain.0);
        out.extend_from_slice(&self.ending.end.0.to_le_bytes());
        out.extend_from_slice(&self.ending.next.0);
        out.extend_from_slice(&self.results.0);
    }
}

/// A learner's checkpoint. Signed in mode `fab`. In mode `crash`, receivers trust the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedCheckpoint {
    pub checkpoint: Checkpoint,
    pub learner: NodeId,
    /// All zero in mode `crash`.
    pub signature: Signature,
}

/// Checkpoints with equal decree, chain and ending from a checkpoint quorum of learners. It moves `low`,
/// and any node can verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub decree: Decree,
    pub chain: Digest,
    pub ending: Ending,
    /// Ascending by learner.
    pub signatures: Vec<CheckpointSignature>,
}

/// One learner's part of a [`Certificate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointSignature {
    pub learner: NodeId,
    /// The results that the learner signed.
    pub results: Digest,
    /// The signature of the whole checkpoint; all zero in mode `crash`.
    pub signature: Signature,
}

impl CheckpointSignature {
    pub fn of(signed: &SignedCheckpoint) -> CheckpointSignature {
        CheckpointSignature {
            learner: signed.learner,
            results: signed.checkpoint.results,
            signature: signed.signature,
        }
    }
}

impl Certificate {
    /// An epoch begins with this one. It needs no signatures: the cluster id covers it.
    pub fn of_origin(origin: Origin) -> Certificate {
        Certificate {
            decree: origin.decree,
            chain: origin.chain,
            ending: Ending::OPEN,
            signatures: Vec::new(),
        }
    }

    /// The signed checkpoints in the certificate.
    pub fn claims(&self) -> impl Iterator<Item = SignedCheckpoint> {
        self.signatures.iter().map(|voice| SignedCheckpoint {
            checkpoint: Checkpoint {
                decree: self.decree,
                chain: self.chain,
                ending: self.ending,
                results: voice.results,
            },
            learner: voice.learner,
            signature: voice.signature,
        })
    }
}
