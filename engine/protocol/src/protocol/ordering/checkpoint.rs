//! Checkpoints: learners sign one every K decrees, and a quorum of equal ones moves the window.
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | a learner executed `c`, a multiple of K, and its log up to `c` is durable | it signs `Checkpoint(c, chain, results)`, and sends it to all |
//! | T0/4 … T0 passed without a certificate ≥ c | it retransmits the checkpoint |
//! | a checkpoint quorum agrees on (c, chain) | the node verifies the signatures; then `low := c` |
//! | a certificate above `low` arrives | the same |
//! | f+1 learners agree on other results, or f+1 correct learners answered and no f+1 agree | this learner has diverged |
//!
//! Anyone can verify a certificate. With acknowledgements alone, f correct acceptors could prune
//! decrees that a new leader cannot prove to be decided. Certificates need not agree on results, so
//! a state machine that is not deterministic does not stop the order. A learner that has diverged
//! signs zeros as its results, and the comparison ignores them.
//!
//! *Bounds.* Each learner has at most W/K + 1 checkpoints here. `certificates.rs` bounds the
//! verifications.

use twostep_crypto::SigningKey;

use crate::certificates::{CertificateCollector, CertificateVerifier};
use crate::configuration::Configuration;
use crate::machine::Refusal;
use crate::machine::signature_counts::SignatureCounts;
use crate::message::{Certificate, Checkpoint, CheckpointSignature, Ending, SignedCheckpoint};
use crate::types::{Decree, Digest, NodeId};

#[derive(Debug)]
pub struct Checkpoints {
    /// From the newest certified decree on.
    collector: CertificateCollector<SignedCheckpoint>,
    newest: Option<Certificate>,
    /// Where the epoch begins.
    origin: Option<Certificate>,
    window: u64,
    /// f+1: one of this many learners is correct.
    witnesses: usize,
    /// Of this many learners f+1 are correct.
    answers: usize,
}

/// Whether the results of a learner agree with those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    Consistent,
    /// f+1 others agree on different results, or no f+1 learners agree at all.
    Diverged,
}

impl Checkpoints {
    pub fn new(configuration: &Configuration) -> Checkpoints {
        let (limits, quorums) = (configuration.limits(), configuration.quorums());
        let (quorum, every) = (quorums.checkpoint, limits.checkpoint_every);
        let verifier = CertificateVerifier::new(configuration, quorum, every);
        let origin = configuration.origin().map(Certificate::of_origin);
        Checkpoints {
            collector: CertificateCollector::new(verifier),
            newest: origin.clone(),
            origin,
            window: limits.window,
            witnesses: quorums.f + 1,
            answers: quorums.f + 1 + quorums.model.liars(quorums.f),
        }
    }

    pub fn checked(&self) -> SignatureCounts {
        self.collector.verifier.checked()
    }

    /// The newest certified checkpoint; 0 before the first.
    pub fn low(&self) -> Decree {
        let newest = self.newest.as_ref();
        newest.map_or(Decree::NONE, |certificate| certificate.decree)
    }

    pub fn newest(&self) -> Option<&Certificate> {
        self.newest.as_ref()
    }

    pub fn sign(
        &self,
        checkpoint: Checkpoint,
        learner: NodeId,
        key: &SigningKey,
    ) -> SignedCheckpoint {
        SignedCheckpoint {
            checkpoint,
            learner,
            signature: self.collector.verifier.sign(checkpoint, learner, key),
        }
    }

    /// Takes a checkpoint that arrived over the link of its learner. Returns the new certificate,
    /// if it completes one. Calls `refused` with each learner whose signature failed. Refuses wrong
    /// senders and decrees, a second, different checkpoint, and any checkpoint after a failed
    /// signature.
    pub fn claim(
        &mut self,
        claim: SignedCheckpoint,
        refused: impl FnMut(NodeId),
    ) -> Result<Option<&Certificate>, Refusal> {
        let (low, decree) = (self.low(), claim.checkpoint.decree);
        self.collector.verifier.check_origin(&claim)?;
        // Checkpoints at `low` itself still show whether the results agree.
        if decree < low || decree > low.plus(self.window) {
            return Err(Refusal::OutsideWindow);
        }
        if !self.collector.add(claim)? || decree == low {
            return Ok(None);
        }
        let Some(quorum) = self.collector.certify(&claim, refused) else {
            return Ok(None);
        };
        self.adopt(Certificate {
            decree,
            chain: claim.checkpoint.chain,
            ending: claim.checkpoint.ending,
            signatures: quorum.iter().map(CheckpointSignature::of).collect(),
        });
        Ok(self.newest.as_ref())
    }

    /// Takes a certificate from any node; true if it moves the window.
    pub fn certificate(&mut self, certificate: Certificate) -> Result<bool, Refusal> {
        if certificate.decree <= self.low() {
            return Ok(false);
        }
        self.prove(&certificate)?;
        self.adopt(certificate);
        Ok(true)
    }

    /// Verifies a certificate, wherever `low` is.
    pub fn prove(&self, certificate: &Certificate) -> Result<(), Refusal> {
        let known = [self.newest.as_ref(), self.origin.as_ref()];
        if known.contains(&Some(certificate)) {
            return Ok(());
        }
        let claims: Vec<SignedCheckpoint> = certificate.claims().collect();
        self.collector.verifier.prove(&claims)
    }

    /// The end of the epoch as `needed` learners know it, who signed this checkpoint.
    pub fn ending(&self, decree: Decree, chain: Digest, needed: usize) -> Option<Ending> {
        let claims = self.collector.statements(decree).iter();
        let endings = claims.map(|claim| claim.checkpoint);
        let endings = endings.filter(|checkpoint| checkpoint.chain == chain);
        let endings = endings.map(|checkpoint| checkpoint.ending);
        let agreed = |ending: &Ending| endings.clone().filter(|other| other == ending).count();
        endings.clone().find(|ending| agreed(ending) >= needed)
    }

    /// Compares the results of the learner `me` at `decree` with those of the others.
    pub fn agreement(&self, me: NodeId, decree: Decree) -> Agreement {
        let claims = self.collector.statements(decree);
        let stated = || {
            let all = claims.iter().map(|claim| claim.checkpoint.results);
            all.filter(|results| *results != Digest::ZERO)
        };
        let mine = claims.iter().find(|claim| claim.learner == me);
        let mine = match mine.map(|claim| claim.checkpoint.results) {
            Some(mine) if mine != Digest::ZERO => mine,
            _ => return Agreement::Consistent,
        };
        let witnessed =
            |results: Digest| stated().filter(|other| *other == results).count() >= self.witnesses;
        let against = stated().any(|results| results != mine && witnessed(results));
        let nobody = stated().count() >= self.answers && !stated().any(witnessed);
        if against || nobody {
            Agreement::Diverged
        } else {
            Agreement::Consistent
        }
    }

    fn adopt(&mut self, certificate: Certificate) {
        assert!(certificate.decree > self.low(), "low never falls");
        self.collector.forget_below(certificate.decree);
        // A learner that gets only the certificate still compares its results with those inside.
        let claims = certificate.claims();
        claims.for_each(|claim| self.collector.put_verified(claim));
        self.newest = Some(certificate);
    }
}

#[cfg(test)]
mod tests {
    use twostep_crypto::Signature;

    use super::*;
    use crate::configuration::testing::{cluster, identity};
    use crate::configuration::{Admission, Limits};
    use crate::quorum::FaultModel;

    const K: u64 = 4;

    fn world() -> Checkpoints {
        let limits = Limits {
            window: 4 * K,
            checkpoint_every: K,
            snapshot_every: K,
            ..Limits::default()
        };
        Checkpoints::new(&cluster(FaultModel::Fab, 1, Admission::Mac, limits))
    }

    fn certificate(claims: &[SignedCheckpoint]) -> Certificate {
        Certificate {
            decree: claims[0].checkpoint.decree,
            chain: claims[0].checkpoint.chain,
            ending: Ending::OPEN,
            signatures: claims.iter().map(CheckpointSignature::of).collect(),
        }
    }

    impl Checkpoints {
        fn says(&self, learner: u8, decree: u64, results: u8) -> SignedCheckpoint {
            let checkpoint = Checkpoint {
                decree: Decree(decree),
                chain: Digest([1; 32]),
                ending: Ending::OPEN,
                results: Digest([results; 32]),
            };
            let (node, identity) = (NodeId(u16::from(learner)), identity(learner));
            self.sign(checkpoint, node, identity.signing())
        }

        fn forged(&self, learner: u8, decree: u64, nth: u8) -> SignedCheckpoint {
            SignedCheckpoint {
                signature: Signature([nth; 64]),
                ..self.says(learner, decree, 9)
            }
        }

        /// Whether the checkpoint moved the window, and which learners were refused.
        fn take(&mut self, claim: SignedCheckpoint) -> (Result<bool, Refusal>, Vec<NodeId>) {
            let mut refused = Vec::new();
            let moved = self.claim(claim, |node| refused.push(node));
            (moved.map(|moved| moved.is_some()), refused)
        }

        fn verified(&self) -> u64 {
            self.checked().checkpoints
        }
    }

    #[test]
    fn a_checkpoint_costs_one_verification_even_if_its_learner_sends_more() {
        let mut world = world();
        assert_eq!(world.take(world.forged(3, K, 0)), (Ok(false), vec![]));
        assert_eq!(world.take(world.says(0, K, 9)), (Ok(false), vec![]));
        assert_eq!(world.verified(), 0, "no quorum yet");
        let third = world.take(world.says(1, K, 9));
        let refused = vec![NodeId(3)];
        assert_eq!(third, (Ok(false), refused), "a liar completed the quorum");
        assert_eq!(world.verified(), 3);
        for nth in 1..100 {
            let again = world.take(world.forged(3, K, nth));
            assert_eq!(again, (Err(Refusal::BadCheckpoint), vec![]));
        }
        assert_eq!(world.take(world.says(2, K, 9)), (Ok(true), vec![]));
        assert_eq!(world.verified(), 4, "each of the four learners once");
        assert_eq!(world.newest().unwrap().signatures.len(), 3);
    }

    #[test]
    fn an_invalid_certificate_costs_few_verifications() {
        let mut world = world();
        let good = [0, 1, 2].map(|learner| world.says(learner, K, 9));
        let [a, b, c] = good;
        let bad = |world: &mut Checkpoints, claims: &[SignedCheckpoint]| {
            let before = world.verified();
            let refused = world.certificate(certificate(claims));
            assert_eq!(refused, Err(Refusal::BadCheckpoint));
            world.verified() - before
        };
        assert_eq!(bad(&mut world, &[a, b]), 0, "too few");
        assert_eq!(bad(&mut world, &[a, b, b]), 0, "one twice");
        let stranger = SignedCheckpoint {
            learner: NodeId(5),
            ..c
        };
        assert_eq!(bad(&mut world, &[a, b, stranger]), 0, "no learner");
        let odd = [0, 1, 2].map(|learner| world.says(learner, K + 1, 9));
        assert_eq!(bad(&mut world, &odd), 0, "no multiple of K");
        let forged = [0, 1, 2].map(|learner| world.forged(learner, K, 7));
        assert_eq!(bad(&mut world, &forged), 1);
        let one = world.forged(2, K, 7);
        assert_eq!(bad(&mut world, &[a, b, one]), 3);
        let shown = certificate(&good);
        assert_eq!(world.prove(&shown), Ok(()));
        assert_eq!(world.certificate(shown.clone()), Ok(true));
        let before = world.verified();
        assert_eq!(world.prove(&shown), Ok(()));
        assert_eq!(world.verified(), before, "the newest one is known");
    }

    #[test]
    fn verified_checkpoints_cost_nothing_in_other_certificates() {
        let world = world();
        let [a, b, c, d] = [0, 1, 2, 3].map(|learner| world.says(learner, K, 9));
        let prove = |world: &Checkpoints, claims: &[SignedCheckpoint]| {
            let before = world.verified();
            let proved = world.prove(&certificate(claims));
            (proved.is_ok(), world.verified() - before)
        };
        assert_eq!(prove(&world, &[a, b, c]), (true, 3));
        assert_eq!(prove(&world, &[b, c, d]), (true, 1), "only d is new");
        let forged = world.forged(3, K, 9);
        assert_eq!(prove(&world, &[b, c, forged]), (false, 1));
        let again = prove(&world, &[b, c, forged]);
        assert_eq!(again, (false, 1), "never remembered");
        for round in 2..10 {
            let claims = [0, 1, 2].map(|learner| world.says(learner, round * K, 9));
            assert_eq!(prove(&world, &claims), (true, 3));
        }
        assert_eq!(prove(&world, &[a, b, d]), (true, 2), "forgotten, but for d");
    }

    #[test]
    fn results_are_compared_with_those_in_a_certificate() {
        for (mine, expected) in [(9, Agreement::Consistent), (8, Agreement::Diverged)] {
            let mut world = world();
            let others = [1, 2, 3].map(|learner| world.says(learner, K, 9));
            assert_eq!(world.certificate(certificate(&others)), Ok(true));
            let agreement = |world: &Checkpoints| world.agreement(NodeId(0), Decree(K));
            assert_eq!(agreement(&world), Agreement::Consistent, "not executed yet");
            assert_eq!(world.take(world.says(0, K, mine)).0, Ok(false));
            assert_eq!(agreement(&world), expected);
        }
    }

    #[test]
    fn f_plus_one_equal_results_convict_and_silence_says_nothing() {
        let agreement = |results: &[u8]| {
            let mut world = world();
            for (learner, results) in (0..).zip(results) {
                world.take(world.says(learner, K, *results)).0.unwrap();
            }
            world.agreement(NodeId(0), Decree(K))
        };
        assert_eq!(agreement(&[9, 8]), Agreement::Consistent, "one may lie");
        assert_eq!(agreement(&[9, 8, 8]), Agreement::Diverged);
        assert_eq!(agreement(&[9, 9, 8, 8]), Agreement::Diverged);
        assert_eq!(agreement(&[9, 8, 7]), Agreement::Diverged, "nobody agrees");
        assert_eq!(agreement(&[9, 0, 0]), Agreement::Consistent);
        assert_eq!(agreement(&[9, 8, 0, 0]), Agreement::Consistent);
        assert_eq!(agreement(&[0, 8, 8]), Agreement::Consistent);
        assert_eq!(agreement(&[9, 9, 0, 8]), Agreement::Consistent);
    }
}
