//! What a proposer does about bundles that acceptors cannot verify (protocol.md section 5.1).
//!
//! | event | rule |
//! |---|---|
//! | f+1 acceptors cannot verify bundles of one client in this regency | the client must sign: its tagged bundles are refused with `WantSignature`. This ends with the regency, because a lying leader may have spoilt the tags |
//! | f+1 acceptors cannot verify one bundle that this leader proposed | the leader asks the client for its signature, at most once in T0/4 |
//! | the signature verifies | the leader keeps it, and sends it to all acceptors and proposers, and later to each that sends `NackAuth` |
//! | the client was asked, does not sign, and nothing new is learned for T/2 | the leader votes for the next regency |
//! | a regency ends while such a bundle is neither signed nor decided | its client must sign for good. So one client costs at most one leader change |
//!
//! Fewer than f+1 failures do nothing, so f lying acceptors cannot make a client sign. The correct
//! acceptors attest such bundles for each other
//! ([`crate::protocol::client_auth::unverified_proposal`]).
//!
//! Bounded: unknown clients do not count, and an acceptor may name [`NAMED_MAX`] undecided bundles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use twostep_crypto::Signature;

use crate::protocol::client_auth::unverified_proposal::{BundleId, Forgers};
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Time, earlier};

pub const NAMED_MAX: usize = 1024;

/// A bundle may stand in several decrees, and a liar may name a wrong one.
type Key = (ClientId, Digest, Decree);

#[derive(Debug, Default)]
pub struct AuthFailures {
    /// How many acceptors must fail to verify something before it counts.
    quorum: usize,
    /// By client: the acceptors that could not verify a bundle of it.
    clients: BTreeMap<ClientId, NodeSet>,
    bundles: BTreeMap<Key, AuthFailure>,
    /// By node: how many of `bundles` it named.
    shares: Vec<usize>,
    must_sign_for_good: BTreeSet<ClientId>,
    /// When something new was learned last.
    progress_at: Time,
    gave_up: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct AuthFailure {
    acceptors: NodeSet,
    /// When the client was asked for its signature first and last.
    asked: Option<(Time, Time)>,
    signature: Option<Signature>,
    forgers: Forgers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthFailureAction {
    Nothing,
    /// It sends the client's signature to the acceptor.
    SendSignature(Signature),
    /// f+1 acceptors cannot verify this bundle. A leader that proposed it asks the client to sign.
    AskClient,
}

impl AuthFailures {
    /// `quorum` is [`crate::quorum::Quorums::vouch`], `nodes` the size of the cluster.
    pub fn new(quorum: usize, nodes: usize) -> AuthFailures {
        AuthFailures {
            quorum,
            shares: vec![0; nodes],
            ..AuthFailures::default()
        }
    }

    /// An acceptor of this regency cannot verify a bundle of a known client in an open decree.
    pub fn on_nack(&mut self, from: NodeId, decree: Decree, id: BundleId) -> AuthFailureAction {
        self.clients.entry(id.0).or_default().insert(from);
        let Some(share) = self.shares.get_mut(usize::from(from.0)) else {
            return AuthFailureAction::Nothing;
        };
        let key = (id.0, id.1, decree);
        let known = self.bundles.get(&key);
        let new = known.is_none_or(|failure| !failure.acceptors.contains(from));
        if new && *share >= NAMED_MAX {
            return AuthFailureAction::Nothing;
        }
        *share += usize::from(new);
        let failure = self.bundles.entry(key).or_default();
        failure.acceptors.insert(from);
        match failure.signature {
            Some(signature) => AuthFailureAction::SendSignature(signature),
            None if failure.acceptors.len() >= self.quorum => AuthFailureAction::AskClient,
            None => AuthFailureAction::Nothing,
        }
    }

    /// Whether the proposer refuses tagged bundles of this client.
    pub fn must_sign(&self, client: ClientId) -> bool {
        let acceptors = self.clients.get(&client);
        self.must_sign_for_good.contains(&client)
            || acceptors.is_some_and(|acceptors| acceptors.len() >= self.quorum)
    }

    /// Whether the leader may ask the client now to sign a bundle: once in `pause`.
    pub fn may_ask(&mut self, id: BundleId, decree: Decree, now: Time, pause: Duration) -> bool {
        let Some(failure) = self.bundles.get_mut(&(id.0, id.1, decree)) else {
            return false;
        };
        let asked = failure.asked;
        let may = asked.is_none_or(|(_, last)| now.since(last) >= pause);
        if may {
            failure.asked = Some((asked.map_or(now, |(first, _)| first), now));
        }
        may
    }

    /// Whether the leader asked the client for this bundle of this decree before.
    pub fn was_asked(&self, id: BundleId, decree: Decree) -> bool {
        let failure = self.bundles.get(&(id.0, id.1, decree));
        failure.is_some_and(|failure| failure.asked.is_some())
    }

    /// Whether a signature is worth a check: f+1 acceptors need it, there is none yet, and `from`
    /// sent no bad one. `from` is `None` for the client itself, which must have been asked.
    pub fn wants_signature(&self, id: BundleId, from: Option<NodeId>) -> bool {
        self.bundles.range(keys(id)).any(|(_, failure)| {
            let expected = from.is_some() || failure.asked.is_some();
            expected
                && !failure.forgers.contains(from)
                && failure.signature.is_none()
                && failure.acceptors.len() >= self.quorum
        })
    }

    /// `from` sent a signature that does not verify. It is `None` for the client itself.
    pub fn on_forgery(&mut self, id: BundleId, from: Option<NodeId>) {
        for (_, failure) in self.bundles.range_mut(keys(id)) {
            failure.forgers.insert(from);
        }
    }

    pub fn on_signed(&mut self, id: BundleId, signature: Signature) {
        for (_, failure) in self.bundles.range_mut(keys(id)) {
            failure.signature = Some(signature);
        }
    }

    /// f+1 learners acknowledged everything up to `learned`, so older failures do not matter.
    pub fn on_progress(&mut self, now: Time, learned: Decree) {
        self.progress_at = now;
        let decided = self
            .bundles
            .extract_if(.., |(_, _, decree), _| *decree <= learned);
        for (_, failure) in decided {
            for node in failure.acceptors.iter() {
                self.shares[usize::from(node.0)] -= 1;
            }
        }
    }

    /// Whether f+1 acceptors wait for a bundle. One of them is correct, so the proposal exists.
    pub fn waits(&self) -> bool {
        let mut failures = self.bundles.values();
        failures.any(|failure| failure.acceptors.len() >= self.quorum)
    }

    /// Whether the leader gives up its regency: for `patience`, a client that was asked has not
    /// signed, and nothing was learned. True once.
    pub fn gives_up(&mut self, now: Time, patience: Duration) -> bool {
        let overdue = self.deadline(patience).is_some_and(|at| at <= now);
        self.gave_up |= overdue;
        overdue
    }

    pub fn deadline(&self, patience: Duration) -> Option<Time> {
        if self.gave_up {
            return None;
        }
        let failures = self.bundles.values();
        let unsigned = failures.filter(|failure| failure.signature.is_none());
        unsigned
            .filter_map(|failure| failure.asked)
            .map(|(first, _)| Some(first.max(self.progress_at) + patience))
            .fold(None, earlier)
    }

    /// Another regency begins. Clients that did not sign what f+1 acceptors could not verify must
    /// sign for good. Returns the new ones.
    pub fn on_regency(&mut self) -> Vec<ClientId> {
        let unsigned = self.bundles.iter().filter(|(_, failure)| {
            failure.acceptors.len() >= self.quorum && failure.signature.is_none()
        });
        let clients: BTreeSet<ClientId> = unsigned.map(|((client, ..), _)| *client).collect();
        let new = clients.difference(&self.must_sign_for_good);
        let new = new.copied().collect();
        self.must_sign_for_good.extend(clients);
        self.clients.clear();
        self.bundles.clear();
        self.shares.fill(0);
        self.gave_up = false;
        new
    }
}

fn keys((client, bundle): BundleId) -> RangeInclusive<Key> {
    (client, bundle, Decree::NONE)..=(client, bundle, Decree(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::AuthFailureAction::{AskClient, Nothing, SendSignature};
    use super::*;

    const ALICE: ClientId = ClientId([1; 16]);
    const BOB: ClientId = ClientId([2; 16]);
    const BUNDLE: BundleId = (ALICE, Digest([1; 32]));
    const D: Decree = Decree(3);
    const PAUSE: Duration = Duration::from_nanos(10);
    const PATIENCE: Duration = Duration::from_nanos(100);
    const SIGNATURE: Signature = Signature([7; 64]);

    fn failures() -> AuthFailures {
        AuthFailures::new(2, 6)
    }

    /// Two acceptors, f+1, cannot verify [`BUNDLE`].
    fn two_failures() -> AuthFailures {
        let mut failures = failures();
        assert_eq!(failures.on_nack(NodeId(1), D, BUNDLE), Nothing);
        assert!(!failures.wants_signature(BUNDLE, Some(NodeId(1))));
        assert_eq!(failures.on_nack(NodeId(2), D, BUNDLE), AskClient);
        failures
    }

    #[test]
    fn f_acceptors_alone_make_no_client_sign() {
        let mut failures = failures();
        for bundle in 0..100 {
            let id = (ALICE, Digest([bundle; 32]));
            assert_eq!(failures.on_nack(NodeId(5), Decree(1), id), Nothing);
        }
        assert!(!failures.must_sign(ALICE) && !failures.waits());
        let another = (ALICE, Digest([200; 32]));
        let action = failures.on_nack(NodeId(4), Decree(1), another);
        assert_eq!(action, Nothing, "two acceptors, but two bundles");
        assert!(failures.must_sign(ALICE) && !failures.must_sign(BOB));
        assert_eq!(failures.on_regency(), []);
        assert!(!failures.must_sign(ALICE), "until the next regency");
    }

    #[test]
    fn a_client_that_signs_may_use_tags_again_under_the_next_leader() {
        let mut failures = two_failures();
        assert!(!failures.wants_signature(BUNDLE, None), "not yet asked");
        assert!(failures.may_ask(BUNDLE, D, Time(5), PAUSE));
        assert!(!failures.may_ask(BUNDLE, D, Time(14), PAUSE));
        assert!(failures.may_ask(BUNDLE, D, Time(15), PAUSE));
        assert!(failures.wants_signature(BUNDLE, None));
        failures.on_signed(BUNDLE, SIGNATURE);
        assert!(!failures.wants_signature(BUNDLE, None), "one is enough");
        let action = failures.on_nack(NodeId(3), D, BUNDLE);
        assert_eq!(action, SendSignature(SIGNATURE));
        assert!(!failures.gives_up(Time(10_000), PATIENCE));
        assert_eq!(failures.on_regency(), []);
        assert!(!failures.must_sign(ALICE));
    }

    #[test]
    fn a_client_that_does_not_sign_costs_one_regency() {
        let mut failures = two_failures();
        assert!(failures.waits());
        assert_eq!(failures.deadline(PATIENCE), None, "nobody asked");
        assert!(failures.may_ask(BUNDLE, D, Time(50), PAUSE));
        failures.on_progress(Time(70), Decree(2));
        assert_eq!(failures.deadline(PATIENCE), Some(Time(170)));
        assert!(!failures.gives_up(Time(169), PATIENCE));
        assert!(failures.gives_up(Time(170), PATIENCE));
        assert!(!failures.gives_up(Time(171), PATIENCE), "once is enough");
        assert_eq!(failures.on_regency(), [ALICE]);
        assert!(failures.must_sign(ALICE) && !failures.waits());
        assert_eq!(failures.on_regency(), []);
        assert!(failures.must_sign(ALICE), "for good");
    }

    #[test]
    fn no_client_must_sign_because_of_a_decided_bundle() {
        let mut failures = two_failures();
        failures.may_ask(BUNDLE, D, Time(0), PAUSE);
        failures.on_progress(Time(1), D);
        assert!(!failures.waits());
        assert_eq!(failures.deadline(PATIENCE), None);
        assert_eq!(failures.on_regency(), []);
    }

    #[test]
    fn bad_signatures_are_checked_once_per_sender() {
        let mut failures = two_failures();
        assert!(failures.wants_signature(BUNDLE, Some(NodeId(5))));
        failures.on_forgery(BUNDLE, Some(NodeId(5)));
        assert!(!failures.wants_signature(BUNDLE, Some(NodeId(5))));
        assert!(failures.wants_signature(BUNDLE, Some(NodeId(4))));
        failures.may_ask(BUNDLE, D, Time(0), PAUSE);
        failures.on_forgery(BUNDLE, None);
        assert!(!failures.wants_signature(BUNDLE, None));
    }

    #[test]
    fn one_acceptor_names_a_bounded_number_of_bundles() {
        let mut failures = failures();
        let many = |number: u64| {
            let mut digest = [0; 32];
            digest[..8].copy_from_slice(&number.to_le_bytes());
            (ALICE, Digest(digest))
        };
        for number in 0..3 * NAMED_MAX as u64 {
            failures.on_nack(NodeId(5), Decree(9), many(number));
        }
        assert_eq!(failures.bundles.len(), NAMED_MAX);
        // The failures of other acceptors still count.
        for node in [1, 2] {
            failures.on_nack(NodeId(node), Decree(9), (BOB, Digest([1; 32])));
        }
        assert!(failures.must_sign(BOB) && failures.waits());
        failures.on_progress(Time(1), Decree(9));
        assert!(failures.bundles.is_empty());
        failures.on_nack(NodeId(5), Decree(10), many(1));
        assert_eq!(failures.bundles.len(), 1, "its share is free again");
    }
}
