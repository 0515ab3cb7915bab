//! A proposal that an acceptor cannot vote for, because it cannot verify all bundles (protocol.md
//! section 5.1).
//!
//! A bad tag may come from the client or from the leader, and it must not stall a decree. So the
//! acceptor keeps the proposal and asks the others:
//!
//! | event | rule |
//! |---|---|
//! | it cannot verify a bundle | it keeps the proposal, and sends `NackAuth` for the bundle to all acceptors and proposers. It repeats this when the leader repeats the proposal, never by a timer |
//! | an acceptor that voted `(r, d, v)` gets `NackAuth` | it answers `Accepted(r, d, v)`, which attests every bundle of `v` |
//! | an acceptor that cannot verify other bundles of the proposal gets `NackAuth` | it answers `AckAuth`, which attests this bundle |
//! | f+1 acceptors attest a bundle | the bundle is authentic: one of them is correct |
//! | the client's signature of the bundle comes | the same |
//! | all bundles are authentic | it votes, if the vote rule still allows it |
//!
//! This is sound: the first correct acceptor that attests a bundle has verified it. It never
//! stalls: if at most f correct acceptors cannot verify a bundle, at least 3f+1 others attest it.
//! If more cannot, the leader fetches the client's signature
//! ([`crate::protocol::client_auth::auth_failures`]). `AckAuth` is for several bad bundles in one
//! proposal: then no acceptor may be able to vote first.
//!
//! Bounded: one proposal per open decree, and [`UNVERIFIED_MAX`] unverified bundles of it at a
//! time. None of this runs while every check succeeds.

use std::collections::BTreeSet;

use twostep_crypto::Scope;

use crate::message::batch::BundleView;
use crate::protocol::vote::Proposal;
use crate::types::{ClientId, Digest, NodeId, NodeSet};

pub const UNVERIFIED_MAX: usize = 64;

/// The digest of a bundle, and the client that it names.
pub type BundleId = (ClientId, Digest);

/// Who sent a signature that does not verify. Nothing more of theirs is checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Forgers {
    nodes: NodeSet,
    client: bool,
}

impl Forgers {
    /// `from` is `None` for the client itself.
    pub fn insert(&mut self, from: Option<NodeId>) {
        match from {
            Some(node) => {
                self.nodes.insert(node);
            }
            None => self.client = true,
        }
    }

    pub fn contains(&self, from: Option<NodeId>) -> bool {
        from.map_or(self.client, |node| self.nodes.contains(node))
    }
}

#[derive(Debug)]
pub struct UnverifiedProposal {
    pub proposal: Proposal,
    attest_quorum: usize,
    checked: usize,
    unverified: Vec<UnverifiedBundle>,
    authentic: BTreeSet<Digest>,
    voters: NodeSet,
}

#[derive(Debug)]
struct UnverifiedBundle {
    id: BundleId,
    attesters: NodeSet,
    forgers: Forgers,
}

impl UnverifiedProposal {
    /// `attest_quorum` is [`crate::quorum::Quorums::vouch`].
    pub fn new(proposal: Proposal, attest_quorum: usize) -> UnverifiedProposal {
        UnverifiedProposal {
            proposal,
            attest_quorum,
            checked: 0,
            unverified: Vec::new(),
            authentic: BTreeSet::new(),
            voters: NodeSet::EMPTY,
        }
    }

    /// Checks further bundles with `verifies`, until [`UNVERIFIED_MAX`] are unverified.
    pub fn verify(
        &mut self,
        scope: &Scope,
        verifies: impl FnMut(&BundleView<'_>, &Digest) -> bool,
    ) {
        self.verify_by_keys(scope, |bundle| bundle, verifies);
    }

    /// The same, where `by_keys` gives a bundle the id of its keys.
    pub(super) fn verify_by_keys(
        &mut self,
        scope: &Scope,
        by_keys: impl Fn(BundleView<'_>) -> BundleView<'_>,
        mut verifies: impl FnMut(&BundleView<'_>, &Digest) -> bool,
    ) {
        for bundle in self
            .proposal
            .batch
            .bundles()
            .skip(self.checked)
            .map(by_keys)
        {
            if self.unverified.len() == UNVERIFIED_MAX {
                return;
            }
            self.checked += 1;
            let digest = bundle.digest(scope);
            let mut unverified = self.unverified.iter();
            if self.authentic.contains(&digest) || unverified.any(|one| one.id.1 == digest) {
                continue;
            }
            if self.voters.len() >= self.attest_quorum || verifies(&bundle, &digest) {
                self.authentic.insert(digest);
            } else {
                self.unverified.push(UnverifiedBundle {
                    id: (bundle.client, digest),
                    attesters: NodeSet::EMPTY,
                    forgers: Forgers::default(),
                });
            }
        }
    }

    pub fn unverified(&self) -> impl Iterator<Item = BundleId> + '_ {
        self.unverified.iter().map(|unverified| unverified.id)
    }

    /// Whether a bundle of the proposal is authentic, so that this acceptor can attest it.
    pub fn has_verified(&self, bundle: &Digest) -> bool {
        self.authentic.contains(bundle)
    }

    /// Whether a signature of this bundle is worth a check. `from` is `None` for the client itself.
    pub fn wants_signature(&self, id: BundleId, from: Option<NodeId>) -> bool {
        let mut unverified = self.unverified.iter();
        unverified.any(|one| one.id == id && !one.forgers.contains(from))
    }

    /// `from` sent a signature that does not verify. It is `None` for the client itself.
    pub fn on_forgery(&mut self, bundle: &Digest, from: Option<NodeId>) {
        if let Some(unverified) = self.find(bundle) {
            unverified.forgers.insert(from);
        }
    }

    /// An acceptor voted for this value in this regency: it attests every bundle.
    pub fn on_vote(&mut self, acceptor: NodeId) {
        self.voters.insert(acceptor);
        self.count_attesters();
    }

    pub fn on_attested(&mut self, acceptor: NodeId, bundle: &Digest) {
        if let Some(unverified) = self.find(bundle) {
            unverified.attesters.insert(acceptor);
            self.count_attesters();
        }
    }

    pub fn on_signed(&mut self, bundle: &Digest) {
        if self.find(bundle).is_some() {
            self.unverified.retain(|one| one.id.1 != *bundle);
            self.authentic.insert(*bundle);
        }
    }

    pub fn is_verified(&self) -> bool {
        self.unverified.is_empty() && self.checked == self.proposal.batch.len() as usize
    }

    /// Whether [`UnverifiedProposal::verify`] can check more bundles now.
    pub fn has_more(&self) -> bool {
        self.checked < self.proposal.batch.len() as usize && self.unverified.len() < UNVERIFIED_MAX
    }

    fn find(&mut self, bundle: &Digest) -> Option<&mut UnverifiedBundle> {
        self.unverified.iter_mut().find(|one| one.id.1 == *bundle)
    }

    fn count_attesters(&mut self) {
        let attested = self.unverified.extract_if(.., |one| {
            one.attesters.union(self.voters).len() >= self.attest_quorum
        });
        self.authentic.extend(attested.map(|one| one.id.1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::batch::Bundle;
    use crate::protocol::testing::{bare_bundle, batch, request, scope};
    use crate::types::{Decree, Regency};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn client(id: u8) -> ClientId {
        ClientId([id; 16])
    }

    fn bundle(from: u8, seq: u64) -> Bundle {
        bare_bundle(client(from), [request(seq)])
    }

    /// A proposal of these bundles. The acceptor cannot verify those of the `bad` clients.
    fn proposal(bundles: &[Bundle], bad: &[u8]) -> UnverifiedProposal {
        let proposal = Proposal {
            regency: Regency(3),
            decree: Decree(1),
            batch: batch(&scope(), bundles),
            seal: None,
        };
        let mut proposal = UnverifiedProposal::new(proposal, 2);
        verify(&mut proposal, bad);
        proposal
    }

    fn verify(proposal: &mut UnverifiedProposal, bad: &[u8]) {
        proposal.verify(&scope(), |bundle, _| !bad.contains(&bundle.client.0[0]));
    }

    #[test]
    fn votes_of_f_plus_one_replace_every_check() {
        let mut proposal = proposal(&[bundle(1, 1), bundle(2, 1), bundle(3, 1)], &[1, 3]);
        assert_eq!(proposal.unverified().count(), 2);
        proposal.on_vote(A);
        proposal.on_vote(A);
        assert!(!proposal.is_verified(), "the same acceptor twice is one");
        proposal.on_vote(B);
        assert!(proposal.is_verified());
    }

    #[test]
    fn attestations_count_for_their_bundle_only_and_together_with_votes() {
        let bundles = [bundle(1, 1), bundle(2, 1)];
        let mut proposal = proposal(&bundles, &[1, 2]);
        let [one, two] = bundles.map(|bundle| bundle.digest());
        assert!(!proposal.has_verified(&one));
        proposal.on_attested(A, &one);
        proposal.on_attested(B, &two);
        proposal.on_attested(A, &Digest([9; 32]));
        assert_eq!(proposal.unverified().count(), 2);
        proposal.on_vote(B);
        assert!(proposal.has_verified(&one), "one attests, one votes");
        assert!(!proposal.has_verified(&two), "the same acceptor twice");
        proposal.on_attested(A, &two);
        assert!(proposal.is_verified());
    }

    #[test]
    fn a_signature_verifies_its_bundle() {
        let bundles = [bundle(1, 1), bundle(2, 1)];
        let mut proposal = proposal(&bundles, &[1]);
        let [one, two] = bundles.map(|bundle| bundle.digest());
        let id = (client(1), one);
        assert!(proposal.wants_signature(id, Some(A)));
        let verified = (client(1), two);
        assert!(!proposal.wants_signature(verified, Some(A)));
        assert!(!proposal.wants_signature((client(2), one), Some(A)));
        proposal.on_forgery(&one, Some(A));
        assert!(!proposal.wants_signature(id, Some(A)), "it lied before");
        assert!(proposal.wants_signature(id, Some(B)));
        proposal.on_signed(&two);
        assert!(!proposal.is_verified());
        proposal.on_signed(&one);
        assert!(proposal.is_verified() && proposal.has_verified(&one));
    }

    #[test]
    fn unverified_bundles_are_bounded_and_the_others_follow() {
        let bundles: Vec<Bundle> = (0..100).map(|seq| bundle(1, seq)).collect();
        let mut proposal = proposal(&bundles, &[1]);
        assert_eq!(proposal.unverified().count(), UNVERIFIED_MAX);
        assert!(!proposal.has_more());
        for bundle in &bundles[..UNVERIFIED_MAX] {
            assert!(!proposal.is_verified());
            proposal.on_signed(&bundle.digest());
        }
        assert!(!proposal.is_verified(), "36 were not checked");
        assert!(proposal.has_more());
        verify(&mut proposal, &[1]);
        assert_eq!(proposal.unverified().count(), 100 - UNVERIFIED_MAX);
        proposal.on_vote(A);
        proposal.on_vote(B);
        assert!(proposal.is_verified());
    }

    #[test]
    fn a_bundle_that_appears_twice_is_checked_once() {
        let twice = bundle(1, 1);
        let mut proposal = proposal(&[twice.clone(), twice.clone()], &[1]);
        assert_eq!(proposal.unverified().count(), 1);
        proposal.on_signed(&twice.digest());
        assert!(proposal.is_verified());
    }
}
