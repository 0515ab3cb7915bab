//! Signed snapshots and their certificates (protocol.md section 5.4).

use twostep_crypto::{Context, Signable, Signature};

use crate::types::{Decree, Digest, NodeId};

/// A learner's statement at a snapshot (protocol.md section 5.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub decree: Decree,
    /// The digest of the order up to s.
    pub chain: Digest,
    /// The digest of the results up to s.
    pub results: Digest,
    /// The digest of the manifest, which covers state and sessions.
    pub root: Digest,
}

impl Signable for Snapshot {
    const CONTEXT: Context = Context::Snapshot;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.decree.0.to_le_bytes());
        out.extend_from_slice(&self.chain.0);
        out.extend_from_slice(&self.results.0);
        out.extend_from_slice(&self.root.0);
    }
}

/// A learner's snapshot. Signed in mode `fab`. In mode `crash`, receivers trust the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedSnapshot {
    pub snapshot: Snapshot,
    pub learner: NodeId,
    /// All zero in mode `crash`.
    pub signature: Signature,
}

/// Equal snapshots of f+1 learners, so a correct one has it. Any node can verify the certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotCertificate {
    pub snapshot: Snapshot,
    /// The learners, ascending.
    pub signatures: Vec<SnapshotSignature>,
}

/// One learner's part of a [`SnapshotCertificate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotSignature {
    pub learner: NodeId,
    /// Its signature over the whole snapshot; all zero in mode `crash`.
    pub signature: Signature,
}

impl SnapshotSignature {
    pub fn of(claim: &SignedSnapshot) -> SnapshotSignature {
        SnapshotSignature {
            learner: claim.learner,
            signature: claim.signature,
        }
    }
}

impl SnapshotCertificate {
    /// The signed snapshots in the certificate.
    pub fn claims(&self) -> impl Iterator<Item = SignedSnapshot> {
        self.signatures.iter().map(|voice| SignedSnapshot {
            snapshot: self.snapshot,
            learner: voice.learner,
            signature: voice.signature,
        })
    }
}
