//! What a node knows about itself and its cluster. Only T0 changes while it runs.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Identity, Scope, Signable, Signed, SigningKey, WeakKey};
use twostep_net::pool::{Body, Pool};

use super::verifier::RequestVerifier;
use super::vote::{Proposal, Vote};
use crate::configuration::{Configuration, Roles, Tuning};
use crate::machine::Refusal;
use crate::machine::signature_counts::Checked;
use crate::message::Seal;
use crate::message::batch::padding::AuthenticatorBound;
use crate::message::batch::{Batch, Bundle};
use crate::protocol::seals::SealKeys;
use crate::quorum::{FaultModel, Quorums};
use crate::types::{Decree, Digest, NodeId, NodeSet, Party, Regency};

pub(crate) struct Member {
    pub configuration: Arc<Configuration>,
    pub scope: Scope,
    pub me: NodeId,
    pub roles: Roles,
    identity: Arc<Identity>,
    pub tuning: Tuning,
    t0: Duration,
    pub pool: Pool,
    /// Loops that check in advance share it.
    pub verifier: Arc<RequestVerifier>,
    seals: Option<SealKeys>,
    /// The signatures that this node made.
    pub signed: Checked,
}

impl Member {
    /// # Errors
    /// [`WeakKey`] if the public key of an acceptor is unusable.
    ///
    /// # Panics
    /// If `me` is no member of the configuration.
    pub fn new(
        configuration: Arc<Configuration>,
        me: NodeId,
        identity: Arc<Identity>,
        verifier: Arc<RequestVerifier>,
        tuning: Tuning,
        pool: Pool,
    ) -> Result<Member, WeakKey> {
        let member = configuration.member(me);
        let member = member.expect("a replica is a member of its configuration");
        Ok(Member {
            scope: configuration.scope(),
            me,
            roles: member.roles,
            seals: SealKeys::new(&configuration, me, &identity)?,
            identity,
            t0: tuning.t0,
            tuning,
            pool,
            verifier,
            signed: Checked::default(),
            configuration,
        })
    }

    /// The unit of time-outs and retransmissions. Nodes may have different ones.
    pub fn t0(&self) -> Duration {
        self.t0
    }

    pub fn set_t0(&mut self, t0: Duration) {
        self.t0 = t0;
    }

    /// The shortest T0 that a node may have.
    pub fn t0_min(&self) -> Duration {
        self.tuning.t0_bounds().0
    }

    /// The unit of what nodes must agree on: how often they send their status, and how much they do
    /// for a peer. It does not follow the network.
    pub fn interval(&self) -> Duration {
        self.tuning.t0
    }

    /// W of protocol.md: how many decrees are open at once.
    pub fn window(&self) -> u64 {
        self.configuration.limits().window
    }

    pub fn quorums(&self) -> &Quorums {
        self.configuration.quorums()
    }

    /// Mode `crash`: nodes only crash, so nothing is signed, and the leader is trusted.
    pub fn crash_only(&self) -> bool {
        self.configuration.model() == FaultModel::Crash
    }

    /// Whether the cluster is in mode `lean`.
    pub fn is_lean(&self) -> bool {
        self.configuration.model() == FaultModel::Lean
    }

    /// Whether clients may get their replies before a decree is decided.
    pub fn answers_tentatively(&self) -> bool {
        self.tuning.tentative && !self.crash_only()
    }

    pub fn executes_tentatively(&self) -> bool {
        self.answers_tentatively() && self.roles.learner
    }

    /// A proposal of this node as the leader.
    pub fn propose(&self, regency: Regency, decree: Decree, batch: Batch) -> Proposal {
        let mut proposal = Proposal::new(regency, decree, batch);
        let seals = self.seals.as_ref();
        proposal.seal = seals.map(|keys| keys.seal(proposal.vote()));
        proposal
    }

    /// Whether the seal shows that the leader of the regency proposed the value. Where there are no seals,
    /// nobody may send one: a report with seals would be refused.
    pub fn is_genuine(&self, vote: Vote, seal: Option<Seal>) -> bool {
        let leader = self.configuration.leader(vote.regency);
        let genuine =
            |keys: &SealKeys| seal.is_some_and(|seal| keys.is_genuine(leader, vote, &seal));
        self.seals.as_ref().map_or(seal.is_none(), genuine)
    }

    /// Mode `lean`: whether clients made all bundles of a batch that is reported, bound or decided.
    pub fn verify(&self, batch: &Batch) -> Result<(), Refusal> {
        let mut verifier = self.verifier.bound_batch();
        for bundle in batch.bundles() {
            verifier.check(&bundle, &bundle.digest(&self.scope));
        }
        verifier.finish()
    }

    pub fn leads(&self, regency: Regency) -> bool {
        self.configuration.leader(regency) == self.me
    }

    pub fn learners(&self) -> NodeSet {
        self.configuration.learners()
    }

    pub fn acceptors(&self) -> NodeSet {
        self.configuration.acceptors()
    }

    pub fn proposers(&self) -> NodeSet {
        self.configuration.proposers().iter().copied().collect()
    }

    pub fn others(&self) -> NodeSet {
        self.configuration.nodes().minus(NodeSet::one(self.me))
    }

    pub fn parse_bundle(&self, bytes: &[u8]) -> Result<Bundle, Refusal> {
        let limits = self.configuration.limits();
        let bundle = Bundle::parse(self.pool.copy(bytes), &self.scope, limits)?;
        Ok(AuthenticatorBound::of(&self.configuration).trim_bundle(bundle))
    }

    pub fn parse(&self, body: Body) -> Result<Batch, Refusal> {
        self.parse_with(body, |_| {})
    }

    /// The same, with the digest of each bundle.
    pub fn parse_with(&self, body: Body, mut each: impl FnMut(&Digest)) -> Result<Batch, Refusal> {
        let limits = self.configuration.limits();
        let batch = Batch::parse(body, &self.scope, limits, |_, digest| {
            each(digest);
            Ok::<(), Refusal>(())
        })?;
        Ok(AuthenticatorBound::of(&self.configuration).trim(batch))
    }

    pub fn signing_key(&self) -> &SigningKey {
        self.identity.signing()
    }

    /// This node's signature of a statement. The caller counts it in [`Member::signed`].
    pub fn sign<T: Signable>(&self, content: T) -> Signed<T> {
        let signed = self.signing_key().sign(&self.scope, self.party(), content);
        signed.into_signed()
    }

    pub fn party(&self) -> Party {
        Party::Node(self.me)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{Admission, Limits};
    use crate::protocol::Replica;
    use crate::protocol::testing::{batch, bundle, cluster, identity, request, setup};

    /// The change that adds the client may be in a decree that this node learns only after the leader change.
    #[test]
    fn in_mode_lean_a_bound_value_needs_signatures_and_no_list() {
        let configuration = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let (scope, unlisted) = (configuration.scope(), identity(98));
        let bundle = bundle(
            &scope,
            unlisted.public().client_id(),
            [request(1)],
            |writer| {
                writer.finish_signed_in(FaultModel::Lean, &scope, &unlisted, &[]);
            },
        );
        let batch = batch(&scope, &[bundle]);
        let replica = Replica::new(setup(&Arc::new(configuration), 1)).expect("no key is weak");
        assert_eq!(replica.member.verify(&batch), Ok(()));
    }
}
