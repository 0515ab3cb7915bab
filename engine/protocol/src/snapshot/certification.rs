//! Certifies snapshots. If f+1 learners signed the same snapshot, one of them is correct and has
//! it.
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | a learner has hashed its image of `s`, a multiple of K or the base of its epoch, and its log up to `s` is durable | it signs `Snapshot(s, chain, results, root)`, and sends it to the learners |
//! | T0/4 … T0 passed without a certificate ≥ s | it retransmits the snapshot |
//! | f+1 learners agree | the node verifies the signatures: the snapshot is certified |
//! | a newer certificate arrives | the node verifies it in the same way |
//!
//! *Bounds.* The node keeps the newest [`apart_max`] signed snapshots of each learner: learners that
//! make progress are at most W decrees apart. It also keeps the two with which an epoch opens.
//! [`crate::certificates`] bounds the verifications.

use twostep_crypto::SigningKey;

use super::opening::OpeningSnapshots;
use super::sizes::apart_max;
use crate::certificates::{CertificateCollector, CertificateVerifier};
use crate::configuration::Configuration;
use crate::machine::Refusal;
use crate::machine::signature_counts::SignatureCounts;
use crate::message::{SignedSnapshot, Snapshot, SnapshotCertificate, SnapshotSignature};
use crate::types::{Decree, NodeId, NodeSet};

/// The newest certified snapshot, and the signed snapshots that are not certified yet.
#[derive(Debug)]
pub struct Certification {
    /// The signed snapshots above the newest certified decree.
    collector: CertificateCollector<SignedSnapshot>,
    /// The most signed snapshots that the node keeps of each learner.
    claims_max: usize,
    opening: OpeningSnapshots,
    newest: Option<SnapshotCertificate>,
}

/// The verifier for snapshot certificates of a cluster.
pub fn verifier(configuration: &Configuration) -> CertificateVerifier<SignedSnapshot> {
    let (limits, quorums) = (configuration.limits(), configuration.quorums());
    let mut verifier =
        CertificateVerifier::new(configuration, quorums.f + 1, limits.checkpoint_every);
    verifier.extra = OpeningSnapshots::of(configuration).base;
    verifier
}

impl Certification {
    pub fn new(configuration: &Configuration) -> Certification {
        Certification {
            collector: CertificateCollector::new(verifier(configuration)),
            claims_max: apart_max(configuration.limits()),
            opening: OpeningSnapshots::of(configuration),
            newest: None,
        }
    }

    pub fn checked(&self) -> SignatureCounts {
        self.collector.verifier.checked()
    }

    /// The newest certified snapshot, even if this node does not hold it.
    pub fn newest(&self) -> Option<&SnapshotCertificate> {
        self.newest.as_ref()
    }

    /// The decree of the newest certified snapshot; 0 before the first.
    pub fn decree(&self) -> Decree {
        let newest = self.newest.as_ref();
        newest.map_or(Decree::NONE, |newest| newest.snapshot.decree)
    }

    pub fn sign(&self, snapshot: Snapshot, learner: NodeId, key: &SigningKey) -> SignedSnapshot {
        SignedSnapshot {
            snapshot,
            learner,
            signature: self.collector.verifier.sign(snapshot, learner, key),
        }
    }

    /// The snapshot that a learner signed for `decree`, if it is kept.
    pub fn said(&self, learner: NodeId, decree: Decree) -> Option<&Snapshot> {
        let mut claims = self.collector.statements(decree).iter();
        let claim = claims.find(|claim| claim.learner == learner)?;
        Some(&claim.snapshot)
    }

    /// Whether more than `liars` of these learners signed this snapshot, and at most as many another one.
    pub fn agree_on(&self, snapshot: &Snapshot, (learners, liars): (NodeSet, usize)) -> bool {
        let claims = self.collector.statements(snapshot.decree).iter();
        let claims = claims.filter(|claim| learners.contains(claim.learner));
        let equal = claims
            .clone()
            .filter(|claim| claim.snapshot == *snapshot)
            .count();
        equal > liars && claims.count() - equal <= liars
    }

    /// Takes a signed snapshot that arrived over the link of its signer. Returns the new
    /// certificate if this snapshot completes one. Refuses the snapshot if its signer is no
    /// learner, if its decree is wrong or too old, if the signer signed another one for this
    /// decree, or if the signature is wrong.
    pub fn claim(
        &mut self,
        claim: SignedSnapshot,
    ) -> Result<Option<&SnapshotCertificate>, Refusal> {
        self.collector.verifier.check_origin(&claim)?;
        if claim.snapshot.decree <= self.decree() {
            return Err(Refusal::OutsideWindow);
        }
        if !self.collector.add(claim)? {
            return Ok(None);
        }
        let mut failed = false;
        let refused = |learner| failed |= learner == claim.learner;
        if let Some(quorum) = self.collector.certify(&claim, refused) {
            self.adopt(SnapshotCertificate {
                snapshot: claim.snapshot,
                signatures: quorum.iter().map(SnapshotSignature::of).collect(),
            });
            return Ok(self.newest.as_ref());
        }
        let is_kept = |decree| self.opening.contains(decree);
        self.collector
            .bound_except(claim.learner, self.claims_max, is_kept);
        if failed {
            return Err(Refusal::BadSnapshot);
        }
        Ok(None)
    }

    /// Takes a certificate from any node; true if it is the newest one.
    pub fn certificate(&mut self, certificate: &SnapshotCertificate) -> Result<bool, Refusal> {
        if certificate.snapshot.decree <= self.decree() {
            return Ok(false);
        }
        self.prove(certificate)?;
        self.adopt(certificate.clone());
        Ok(true)
    }

    /// Verifies a certificate, however old it is.
    pub fn prove(&self, certificate: &SnapshotCertificate) -> Result<(), Refusal> {
        if self.newest.as_ref() == Some(certificate) {
            return Ok(());
        }
        let claims: Vec<SignedSnapshot> = certificate.claims().collect();
        self.collector.verifier.prove(&claims)
    }

    fn adopt(&mut self, certificate: SnapshotCertificate) {
        let decree = certificate.snapshot.decree;
        assert!(decree > self.decree(), "the newest snapshot gets newer");
        self.collector.forget_below(decree.next());
        self.newest = Some(certificate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::{cluster, identity};
    use crate::configuration::{Admission, Limits};
    use crate::quorum::FaultModel;
    use crate::types::Digest;

    /// S = 8, W = 16.
    fn certification() -> Certification {
        let limits = Limits {
            window: 16,
            checkpoint_every: 8,
            snapshot_every: 8,
            ..Limits::default()
        };
        Certification::new(&cluster(FaultModel::Fab, 1, Admission::Mac, limits))
    }

    fn claim(learner: u8, decree: u64, root: u8) -> SignedSnapshot {
        let snapshot = Snapshot {
            decree: Decree(decree),
            chain: Digest([1; 32]),
            results: Digest([2; 32]),
            root: Digest([root; 32]),
        };
        let (node, identity) = (NodeId(u16::from(learner)), identity(learner));
        certification().sign(snapshot, node, identity.signing())
    }

    #[test]
    fn equal_snapshots_of_f_plus_one_learners_are_certified() {
        let mut certification = certification();
        let [a, b, c] = [(0, 5), (1, 6), (2, 5)].map(|(learner, root)| claim(learner, 8, root));
        assert_eq!(certification.claim(a), Ok(None));
        assert_eq!(certification.claim(a), Ok(None), "retransmitted");
        assert_eq!(certification.claim(b), Ok(None), "another root");
        let certificate = certification.claim(c).expect("a good claim").cloned();
        let certificate = certificate.expect("two equal ones");
        assert_eq!(certificate.snapshot, a.snapshot);
        let mut another = self::certification();
        assert_eq!(another.certificate(&certificate), Ok(true));
        assert_eq!(another.certificate(&certificate), Ok(false));
        assert_eq!(another.claim(b), Err(Refusal::OutsideWindow));
    }

    #[test]
    fn forged_snapshots_and_certificates_are_refused() {
        let mut certification = certification();
        let mut forged = claim(0, 8, 5);
        forged.learner = NodeId(3);
        let good = claim(1, 8, 5);
        assert_eq!(certification.claim(good), Ok(None));
        assert_eq!(certification.claim(forged), Err(Refusal::BadSnapshot));
        let second = claim(1, 8, 6);
        assert_eq!(certification.claim(second), Err(Refusal::BadSnapshot));
        let odd = claim(2, 9, 5);
        assert_eq!(certification.claim(odd), Err(Refusal::BadSnapshot));
        let certificate = |claims: &[SignedSnapshot]| SnapshotCertificate {
            snapshot: claims[0].snapshot,
            signatures: claims.iter().map(SnapshotSignature::of).collect(),
        };
        for claims in [vec![good], vec![good, good], vec![good, forged]] {
            let refused = certification.certificate(&certificate(&claims));
            assert_eq!(refused, Err(Refusal::BadSnapshot));
        }
        assert_eq!(certification.decree(), Decree::NONE);
    }

    #[test]
    fn a_liar_cannot_displace_the_snapshots_of_others() {
        let mut certification = certification();
        let honest = claim(0, 8, 5);
        assert_eq!(certification.claim(honest), Ok(None));
        for decree in 1..100 {
            let far = claim(3, decree * 8, 9);
            assert_eq!(certification.claim(far), Ok(None));
        }
        let held = |decree: u64| certification.collector.statements(Decree(decree * 8));
        let held: usize = (1..100).map(|decree| held(decree).len()).sum();
        assert_eq!(held, 1 + certification.claims_max);
        let second = claim(1, 8, 5);
        assert!(certification.claim(second).expect("good").is_some());
    }
}
