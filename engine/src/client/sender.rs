//! Packs requests into bundles, authenticates the bundles, and sends them.

use std::sync::Arc;

use twostep_crypto::{Identity, Scope, Signature};
use twostep_protocol::__private::{name_client, swap_buffer};

use super::ClientEffects;
use super::lent_bundles::{LENT_BYTES_MIN, LentBundles};
use super::sent_bundles::SentBundles;
use super::setup::{AuthenticatorKeys, ClientTuning};
use crate::configuration::{Admission, Configuration};
use crate::execution::append_batch::{ANNEX_ROOM_BYTES, requests_of};
use crate::execution::producers::wire::NamedAppend;
use crate::message::Message;
use crate::message::batch::{
    Batch, BundleClaim, BundleWriter, Request, RequestKind, TAG_BYTES, request_bytes,
};
use crate::types::{ClientId, Digest, NodeSet, Party, Seq, SessionId, Timestamp};

/// Tags may be this long, or as long as their bundle. The leader sends them to every node, so beyond
/// that a signature alone costs less.
const TAGS_BYTES_FREE: usize = 512;

/// How a bundle proves that this client made it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// One tag for each voting node.
    Tags,
    Signature,
    /// The link alone, where no node lies.
    Link,
}

#[derive(Debug)]
pub(super) struct Sender {
    pub(super) configuration: Arc<Configuration>,
    scope: Scope,
    identity: Arc<Identity>,
    keys: AuthenticatorKeys,
    /// The client that its bundles name. It is the id of the keys until the learners say otherwise.
    pub(super) named: ClientId,
    /// Always sign.
    signed: bool,
    /// Mode `lean`: add tags to signatures.
    trusted: bool,
    /// Sign until the leader changes: the present leader asked for it.
    signed_for_now: bool,
    /// Sign, because the proposer that forwards the bundles could spoil tags.
    pub(super) is_forwarded: bool,
    sent: SentBundles,
    /// The least time of the next bundles.
    pub(super) least_time: Option<Timestamp>,
    /// The most bytes of a bundle without its proof. With the proof it still fits a body.
    bundle_bytes_max: usize,
    tagged: BundleWriter,
    /// The bundle without tags: signed, or without a proof.
    other: BundleWriter,
    pub(super) lent: LentBundles,
}

impl Sender {
    pub(super) fn new(
        configuration: Arc<Configuration>,
        identity: Arc<Identity>,
        keys: AuthenticatorKeys,
        client: ClientId,
        tuning: &ClientTuning,
    ) -> Sender {
        let proof_bytes_max = configuration.voting().len() * 16 + 64 + 64;
        Sender {
            scope: configuration.scope(),
            trusted: tuning.trusted,
            signed: tuning.signed || configuration.admission() == Admission::Signed,
            bundle_bytes_max: configuration.limits().body_bytes_max as usize
                - Batch::HEADER_BYTES
                - proof_bytes_max,
            tagged: BundleWriter::new(client),
            other: BundleWriter::new(client),
            lent: LentBundles::default(),
            named: client,
            signed_for_now: false,
            is_forwarded: false,
            sent: SentBundles::new(),
            least_time: None,
            configuration,
            identity,
            keys,
        }
    }

    /// The keys belong to this client. The bundles must be empty.
    pub(super) fn name_client(&mut self, client: ClientId) {
        self.named = client;
        name_client(&mut self.tagged, client);
        name_client(&mut self.other, client);
    }

    /// The proof for a request that is sent for the first time. Opens and retries use the proof of
    /// an Open: a signature, unless the link is enough.
    pub(super) fn proof(&self, kind: RequestKind) -> Proof {
        let signs = self.signed || self.signed_for_now || self.is_forwarded;
        match self.configuration.admission() {
            Admission::Link if !self.signed => Proof::Link,
            Admission::Mac if !signs && kind != RequestKind::Open => Proof::Tags,
            _ => Proof::Signature,
        }
    }

    /// The signature for a bundle that was sent with tags. `None` if this client did not send it
    /// lately.
    pub(super) fn signature(&mut self, client: ClientId, bundle: Digest) -> Option<Signature> {
        let (scope, signing) = (&self.scope, self.identity.signing());
        self.sent.signature(bundle, || {
            let claim = signing.sign(scope, Party::Client(client), BundleClaim(bundle));
            claim.signed().signature
        })
    }

    /// Switches between signing everything and signing only what needs it. Returns whether that is
    /// a change.
    pub(super) fn sign_for_now(&mut self, sign: bool) -> bool {
        let before = std::mem::replace(&mut self.signed_for_now, sign);
        before != sign
    }

    /// Adds a request to the bundle with its kind of proof. If the bundle is full, sends it first.
    /// Returns the number of bundles sent.
    pub(super) fn add(
        &mut self,
        (request, is_first): &(Request<'_>, bool),
        proof: Proof,
        retry: bool,
        to: NodeSet,
        fx: &mut dyn ClientEffects,
    ) -> u64 {
        let bundle_bytes_max = self.bundle_bytes_max;
        let writer = self.writer(proof);
        let room = writer.len() + request_bytes(request.operation.len()) <= bundle_bytes_max;
        if let Some(batch) = requests_of(request).or_else(|| NamedAppend::requests_of(request)) {
            let fits = room && writer.count() + batch.len() <= u16::MAX.into();
            let sent = if fits {
                0
            } else {
                self.send(proof, retry, to, fx)
            };
            let writer = self.writer(proof);
            assert!(
                batch
                    .iter()
                    .all(|one| writer.push_marked(one, one.session == SessionId::NONE)),
                "there is room for all of a batch"
            );
            return sent;
        }
        if room && writer.push_marked(request, *is_first) {
            return 0;
        }
        let sent = self.send(proof, retry, to, fx);
        assert!(
            self.writer(proof).push_marked(request, *is_first),
            "an empty bundle takes any request within the limits"
        );
        sent
    }

    fn writer(&mut self, proof: Proof) -> &mut BundleWriter {
        let writer = match proof {
            Proof::Tags => &mut self.tagged,
            Proof::Signature | Proof::Link => &mut self.other,
        };
        if writer.is_empty()
            && let Some(least_time) = self.least_time
        {
            writer.begin_dated(least_time);
        }
        writer
    }

    /// Sends all bundles. Returns their number.
    pub(super) fn send_all(&mut self, retry: bool, to: NodeSet, fx: &mut dyn ClientEffects) -> u64 {
        let other = self.proof(RequestKind::Open);
        self.send(Proof::Tags, retry, to, fx) + self.send(other, retry, to, fx)
    }

    fn send(&mut self, proof: Proof, retry: bool, to: NodeSet, fx: &mut dyn ClientEffects) -> u64 {
        let writer = if proof == Proof::Tags {
            &mut self.tagged
        } else {
            &mut self.other
        };
        if writer.is_empty() {
            return 0;
        }
        let tags_pay = self.keys.0.len() * TAG_BYTES <= writer.len().max(TAGS_BYTES_FREE);
        let tagged = proof == Proof::Tags && tags_pay;
        let bundle = match proof {
            Proof::Tags if tagged => writer.finish_mac(&self.scope, &self.keys.0),
            Proof::Tags | Proof::Signature => {
                let model = self.configuration.model();
                let adds_tags = self.trusted && tags_pay;
                let keys = if adds_tags { &self.keys.0[..] } else { &[] };
                writer.finish_signed_in(model, &self.scope, &self.identity, keys)
            }
            Proof::Link => writer.finish_bare(&self.scope),
        };
        if bundle.len() < LENT_BYTES_MIN {
            fx.send(to, &Message::Submit { retry, bundle });
        } else {
            let bundle = &self.lent.add(|spare| swap_buffer(writer, spare));
            fx.send(to, &Message::Submit { retry, bundle });
        }
        if tagged {
            self.sent.add(writer.digest());
        }
        writer.clear();
        1
    }
}

/// Whether a call above the limit is an append that only its annex makes too long.
pub(super) fn fits_with_annex(kind: RequestKind, operation: &[u8], limit: usize) -> bool {
    let call = Request {
        kind,
        session: SessionId::NONE,
        seq: Seq(0),
        operation,
    };
    let requests = requests_of(&call).or_else(|| NamedAppend::requests_of(&call));
    operation.len() <= limit + ANNEX_ROOM_BYTES
        && requests.is_some_and(|all| {
            all[1..]
                .last()
                .is_some_and(|last| last.kind == RequestKind::Admin)
                && all.iter().all(|one| one.operation.len() <= limit)
        })
}
