//! Whether a client made a request, and what happens if acceptors cannot tell (protocol.md section
//! 5.1).
//!
//! ```text
//!  leader(r)          acceptor that cannot verify   other acceptors       client
//!     │     Propose         │                            │                  │
//!     ├────────────────────►│          NackAuth          │                  │
//!     │◄────────────────────┼───────────────────────────►│                  │
//!     │                     │◄────── Accepted, AckAuth ──┤  f+1: it votes   │
//!     │   f+1 NackAuth:     │        WantSignature       │                  │
//!     ├─────────────────────┼────────────────────────────┼─────────────────►│
//!     │◄────────────────────┼────── BundleSignature ─────┼──────────────────┤
//!     ├────────────────────►│  it votes                  │                  │
//! ```
//!
//! [`verifier`] checks tags and signatures. `client_lists.rs` keeps the list of clients up to date. [`unverified_proposal`] has the acceptor's rules,
//! [`auth_failures`] the proposer's. While every check succeeds, none of this runs.

pub mod auth_failures;
mod client_lists;
pub mod prechecked;
pub mod unverified_proposal;

use std::time::Duration;

use twostep_crypto::Signature;

use self::auth_failures::{AuthFailureAction, AuthFailures};
pub(crate) use self::client_lists::ClientLists;
use self::unverified_proposal::{BundleId, UnverifiedProposal};
use super::vote::{Proposal, ReceivedProposal, Vote};
use super::window::Window;
use crate::configuration::{Admission, Configuration};
use crate::machine::{Event, Refusal, To};
use crate::message::Message;
use crate::message::batch::{Authenticator, Bundle};
use crate::protocol::member::Member;
use crate::protocol::turn::Turn;
use crate::quorum::FaultModel;
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Party, Regency, Time};

#[doc(hidden)]
pub use crate::protocol::verifier;

/// About how large an answer to `NackAuth` is. Bytes.
const ANSWER_BYTES: usize = 128;

pub(crate) struct ClientAuth {
    /// The proposals for which its acceptor does not vote yet.
    unverified: Window<Option<UnverifiedProposal>>,
    open: usize,
    /// For a proposer: what acceptors could not verify. None if links authenticate clients.
    failures: Option<AuthFailures>,
    /// What f+1 learners acknowledged.
    progress: Decree,
    pub lists: ClientLists,
}

/// A `NackAuth`: its sender cannot verify this bundle.
#[derive(Clone, Copy)]
pub(crate) struct Nack {
    pub regency: Regency,
    pub decree: Decree,
    pub client: ClientId,
    pub bundle: Digest,
}

impl Nack {
    fn id(&self) -> BundleId {
        (self.client, self.bundle)
    }

    fn message(&self) -> Message<'static> {
        Message::NackAuth {
            regency: self.regency,
            decree: self.decree,
            client: self.client,
            bundle: self.bundle,
        }
    }
}

impl ClientAuth {
    /// `proposes`: whether the node takes part as a proposer.
    pub fn new(configuration: &Configuration, low: Decree, proposes: bool) -> ClientAuth {
        let (quorum, nodes) = (configuration.quorums().vouch, configuration.members().len());
        let checks = configuration.admission() != Admission::Link
            && configuration.model() != FaultModel::Lean;
        ClientAuth {
            unverified: Window::empty(low, configuration.limits().window),
            open: 0,
            failures: (proposes && checks).then(|| AuthFailures::new(quorum, nodes)),
            progress: Decree::NONE,
            lists: ClientLists::default(),
        }
    }

    pub fn waits(&self) -> bool {
        self.failures.as_ref().is_some_and(AuthFailures::waits)
    }

    pub fn on_progress(&mut self, now: Time, progress: Decree) {
        self.progress = progress;
        if let Some(failures) = &mut self.failures {
            failures.on_progress(now, progress);
        }
    }

    pub fn gives_up(&mut self, now: Time, patience: Duration) -> bool {
        let failures = self.failures.as_mut();
        failures.is_some_and(|failures| failures.gives_up(now, patience))
    }

    /// When [`ClientAuth::gives_up`] may become true.
    pub fn deadline(&self, patience: Duration) -> Option<Time> {
        self.failures.as_ref()?.deadline(patience)
    }

    pub fn advance(&mut self, low: Decree) {
        self.unverified.advance(low);
        if self.open > 0 {
            self.open = self.unverified.entries().count();
        }
    }

    /// Another regency begins. Its leader proposes anew, and some clients must sign for good.
    pub fn on_regency(&mut self, turn: &mut Turn<'_>) {
        if self.open > 0 {
            self.unverified.clear();
            self.open = 0;
        }
        let clients = self.failures.as_mut().map(AuthFailures::on_regency);
        for client in clients.into_iter().flatten() {
            turn.observe(Event::OnSignatures {
                client,
                for_good: true,
            });
        }
    }

    fn get(&mut self, decree: Decree) -> Option<&mut UnverifiedProposal> {
        if self.open == 0 {
            return None;
        }
        self.unverified.entry_mut(decree)
    }

    fn take(&mut self, decree: Decree) -> Option<UnverifiedProposal> {
        if self.open == 0 {
            return None;
        }
        let taken = self.unverified.get_mut(decree)?.take();
        self.open -= usize::from(taken.is_some());
        taken
    }

    // What an acceptor does if it cannot verify a bundle.

    /// Whether this proposal is still unverified. If so, the acceptor only repeats its `NackAuth`.
    pub fn is_still_unverified(&mut self, new: &ReceivedProposal, turn: &mut Turn<'_>) -> bool {
        let kept = self.get(new.vote.decree).map(|kept| &kept.proposal);
        let same = |kept: &Proposal| kept.vote() == new.vote && kept.batch.body() == &new.body;
        let same = kept.is_some_and(same);
        if same {
            self.send_nacks(new.vote.decree, turn);
        }
        same
    }

    /// Keeps a proposal for which the acceptor would vote if all of its bundles were authentic.
    ///
    /// Returns whether it is the first one that is kept for its decree and regency.
    pub fn keep_unverified(&mut self, proposal: Proposal, turn: &mut Turn<'_>) -> bool {
        let (regency, decree, member) = (proposal.regency, proposal.decree, turn.member);
        // In mode `lean` all bundles are signed: nobody can verify what this node cannot.
        if member.configuration.admission() == Admission::Link || member.is_lean() {
            return false;
        }
        let is_first = self
            .get(decree)
            .is_none_or(|kept| kept.proposal.regency < regency);
        let mut proposal = UnverifiedProposal::new(proposal, member.quorums().vouch);
        verify(&mut proposal, member);
        turn.observe(Event::Unverified { regency, decree });
        self.drop_unverified(decree);
        if let Some(slot) = self.unverified.get_mut(decree) {
            *slot = Some(proposal);
            self.open += 1;
        }
        self.send_nacks(decree, turn);
        is_first
    }

    /// The acceptor voted for a decree, so it needs no unverified proposal for it.
    pub fn drop_unverified(&mut self, decree: Decree) {
        self.take(decree);
    }

    fn send_nacks(&mut self, decree: Decree, turn: &mut Turn<'_>) {
        let Some(kept) = self.get(decree) else {
            return;
        };
        let regency = kept.proposal.regency;
        let unverified: Vec<BundleId> = kept.unverified().collect();
        for (client, bundle) in unverified {
            let nack = Nack {
                regency,
                decree,
                client,
                bundle,
            };
            turn.send(judges(turn.member), &nack.message());
            // This never asks the client to sign: a leader verifies bundles before it proposes
            // them.
            self.note_failure(turn.member.me, nack, turn);
        }
    }

    /// An acceptor voted. Returns whether its vote attests an unverified proposal, and the proposal
    /// if it is verified now.
    pub fn on_accepted(
        &mut self,
        from: NodeId,
        vote: Vote,
        turn: &Turn<'_>,
    ) -> (bool, Option<Proposal>) {
        let kept = self.get(vote.decree);
        let Some(kept) = kept.filter(|kept| kept.proposal.vote() == vote) else {
            return (false, None);
        };
        kept.on_vote(from);
        (true, self.take_verified(vote.decree, turn))
    }

    /// An acceptor attests a bundle that this one cannot verify.
    pub fn on_ack_auth(
        &mut self,
        from: NodeId,
        regency: Regency,
        decree: Decree,
        bundle: &Digest,
        turn: &Turn<'_>,
    ) -> Option<Proposal> {
        // An answer may come when it is not needed any more. That is no fault.
        let kept = self.get(decree);
        let kept = kept.filter(|kept| kept.proposal.regency == regency)?;
        kept.on_attested(from, bundle);
        self.take_verified(decree, turn)
    }

    /// Takes a proposal out if all of its bundles are authentic.
    fn take_verified(&mut self, decree: Decree, turn: &Turn<'_>) -> Option<Proposal> {
        let kept = self.get(decree)?;
        if kept.has_more() {
            verify(kept, turn.member);
        }
        if !kept.is_verified() {
            return None;
        }
        self.take(decree).map(|kept| kept.proposal)
    }

    // What the other nodes do about it.

    /// Attests a bundle for another acceptor, if this node has verified it. `vote`: what this node
    /// sent for that decree in that regency.
    pub fn attest(
        &mut self,
        to: NodeId,
        nack: Nack,
        vote: Option<Vote>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Nack {
            regency,
            decree,
            bundle,
            ..
        } = nack;
        let kept = self.get(decree);
        let kept = kept.filter(|kept| kept.proposal.regency == regency);
        let message = if let Some(vote) = vote {
            vote.message()
        } else if kept.is_some_and(|kept| kept.has_verified(&bundle)) {
            Message::AckAuth {
                regency,
                decree,
                bundle,
            }
        } else {
            return Ok(());
        };
        if !turn.may_serve(to, ANSWER_BYTES) {
            return Err(Refusal::Share);
        }
        turn.send_to(to, &message);
        Ok(())
    }

    /// An acceptor cannot verify a bundle. Sends it the client's signature, if there is one.
    /// Returns whether a leader that proposed the bundle has to ask the client to sign.
    pub fn note_failure(&mut self, from: NodeId, nack: Nack, turn: &mut Turn<'_>) -> bool {
        let (id, client) = (nack.id(), nack.client);
        let open = self.unverified.contains(nack.decree) && nack.decree > self.progress;
        let known = turn.member.verifier.knows(client);
        let Some(failures) = self.failures.as_mut().filter(|_| open && known) else {
            return false;
        };
        let before = failures.must_sign(client);
        let action = failures.on_nack(from, nack.decree, id);
        if !before && failures.must_sign(client) {
            turn.observe(Event::OnSignatures {
                client,
                for_good: false,
            });
        }
        if let AuthFailureAction::SendSignature(signature) = action {
            send_signature(NodeSet::one(from), id, signature, turn);
        }
        action == AuthFailureAction::AskClient
    }

    /// As leader: asks a client to sign a bundle that this node `proposed`, at most once in T0/4.
    /// Returns whether it asked.
    pub fn ask_to_sign(
        &mut self,
        nack: Nack,
        proposed: impl FnOnce() -> bool,
        turn: &mut Turn<'_>,
    ) -> bool {
        let Some(failures) = &mut self.failures else {
            return false;
        };
        let asks = (failures.was_asked(nack.id(), nack.decree) || proposed())
            && failures.may_ask(nack.id(), nack.decree, turn.now, turn.member.t0() / 4);
        if asks {
            want_signature(nack.regency, nack.id(), turn);
        }
        asks
    }

    /// Refuses a tagged bundle if its client must sign, and asks for the signature.
    pub fn refuse_tags(
        &self,
        bundle: &Bundle,
        regency: Regency,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let view = bundle.view();
        let tagged = matches!(view.authenticator, Authenticator::Mac(_));
        if tagged && self.must_sign(view.client) {
            want_signature(regency, (view.client, bundle.digest()), turn);
            return Err(Refusal::MustSign);
        }
        Ok(())
    }

    fn must_sign(&self, client: ClientId) -> bool {
        let failures = self.failures.as_ref();
        failures.is_some_and(|failures| failures.must_sign(client))
    }

    /// A client's signature of a bundle, possibly relayed. This node checks it only if it needs it.
    /// Returns the proposals that are verified now.
    pub fn on_signature(
        &mut self,
        from: Party,
        id: BundleId,
        signature: Signature,
        turn: &mut Turn<'_>,
    ) -> Result<Vec<Proposal>, Refusal> {
        let (client, bundle) = id;
        if matches!(from, Party::Client(sender) if sender != client) {
            return Err(Refusal::ForeignBundle);
        }
        let node = from.node();
        let unverified = self.unverified_with(id, node);
        let failures = self.failures.as_ref();
        let wanted = failures.is_some_and(|failures| failures.wants_signature(id, node));
        if unverified.is_empty() && !wanted {
            // A leader sends signatures to every node. A client that must sign was asked.
            let expected = node.is_some() || self.must_sign(client);
            return expected.then(Vec::new).ok_or(Refusal::Unasked);
        }
        let verifier = &turn.member.verifier;
        if let Err(why) = verifier.check_signature(client, bundle, signature) {
            self.on_forgery(&unverified, id, node);
            return Err(why);
        }
        if let Some(failures) = self.failures.as_mut().filter(|_| wanted) {
            failures.on_signed(id, signature);
            if node.is_none() {
                send_signature(judges(turn.member), id, signature, turn);
            }
        }
        let verified = unverified.into_iter().filter_map(|decree| {
            self.get(decree)?.on_signed(&bundle);
            self.take_verified(decree, turn)
        });
        Ok(verified.collect())
    }

    /// The decrees for which a signature of this bundle by `from` would help.
    fn unverified_with(&self, id: BundleId, from: Option<NodeId>) -> Vec<Decree> {
        if self.open == 0 {
            return Vec::new();
        }
        let proposals = self.unverified.entries();
        let wanted = proposals.filter(|(_, kept)| kept.wants_signature(id, from));
        wanted.map(|(decree, _)| decree).collect()
    }

    fn on_forgery(&mut self, unverified: &[Decree], id: BundleId, from: Option<NodeId>) {
        for decree in unverified {
            if let Some(kept) = self.get(*decree) {
                kept.on_forgery(&id.1, from);
            }
        }
        if let Some(failures) = &mut self.failures {
            failures.on_forgery(id, from);
        }
    }
}

/// The nodes that check bundles.
fn judges(member: &Member) -> NodeSet {
    member.acceptors().union(member.proposers())
}

fn verify(proposal: &mut UnverifiedProposal, member: &Member) {
    let verifier = &member.verifier;
    proposal.verify_by_keys(
        &member.scope,
        |bundle| verifier.by_keys(bundle),
        |bundle, digest| verifier.check(bundle, digest).is_ok(),
    );
}

fn want_signature(regency: Regency, (client, bundle): BundleId, turn: &mut Turn<'_>) {
    let message = Message::WantSignature { regency, bundle };
    turn.fx.send(To::Client(client), &message);
}

fn send_signature(
    to: NodeSet,
    (client, bundle): BundleId,
    signature: Signature,
    turn: &mut Turn<'_>,
) {
    let message = Message::BundleSignature {
        client,
        bundle,
        signature,
    };
    turn.send(to, &message);
}

#[cfg(test)]
mod tests;
