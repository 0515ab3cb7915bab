//! The parts of a tail that others have signed, or that prove whose tail it is.
//!
//! They are the bodies of its entries `Checkpoint` and `Witness`. Release 0.4.0 writes none, and skips them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Signable, Signature, Signed};
use twostep_net::pool::Pool;

use super::tail::{Tail, Witness};
use crate::configuration::Configuration;
use crate::message::wire::{self, Bounds};
use crate::message::{BoundPlan, EndorsedPlan, Message};
use crate::order::read_certificate;
use crate::protocol::regency_change::voucher::ProofVerifier;
use crate::types::{Digest, NodeId, Party};

/// What a tail proves, whether its node lies or not.
#[derive(Default)]
pub(super) struct Credentials {
    /// Certified checkpoints, with their chains.
    pub checkpoints: Vec<(u64, Digest)>,
    /// Mode `lean`: the newest plan that the witness has adopted in its epoch.
    pub plan: Option<BoundPlan>,
    /// Whether the node that the witness names has signed the tail.
    pub is_signed: bool,
}

#[derive(Serialize, Deserialize)]
struct WitnessBody {
    signature: Signature,
    /// An encoded `Endorsed`, or no bytes.
    plan: Vec<u8>,
}

/// The digest of all entries of a tail, without their bodies.
struct Entries(Digest);

impl Signable for Entries {
    const CONTEXT: Context = Context::Announcement;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // A profile has 17 zero bytes and then text.
        out.extend_from_slice(&[0; 18]);
        out.extend_from_slice(&self.0.0);
    }
}

/// The body of a witness's entry. `entries` covers that entry, too.
pub(super) fn witness_body(
    (epoch, node, identity): (&Configuration, NodeId, &Identity),
    entries: Digest,
    endorsed: Option<EndorsedPlan>,
) -> Vec<u8> {
    let mut plan = Vec::new();
    if let Some(endorsed) = endorsed {
        wire::encode(&Message::Endorsed(Box::new(endorsed)), &mut plan);
    }
    let key = identity.signing();
    let signed = key.sign(&epoch.scope(), Party::Node(node), Entries(entries));
    let signature = signed.signed().signature;
    postcard::to_vec(&WitnessBody { signature, plan }).expect("these types have a form")
}

impl Credentials {
    /// Leaves out what does not verify.
    pub fn of(tail: &Tail, epochs: &[Arc<Configuration>]) -> Credentials {
        let certificates = tail.certificates.iter();
        let certified = certificates.filter_map(|bytes| read_certificate(epochs, bytes));
        let mut found = Credentials {
            checkpoints: certified.map(|it| (it.decree.0, it.chain)).collect(),
            ..Credentials::default()
        };
        if let Some(witness) = tail.witness
            && let Some(epoch) = epochs.get(witness.epoch as usize)
            && let Ok(body) = postcard::from_bytes::<WitnessBody>(&tail.witness_body)
        {
            let entries = Digest(tail.entries);
            found.is_signed = has_signed(witness, epoch, entries, body.signature);
            found.plan = endorsed_plan(&body.plan, epoch);
        }
        found
    }
}

fn has_signed(
    witness: Witness,
    epoch: &Configuration,
    entries: Digest,
    signature: Signature,
) -> bool {
    let node = NodeId(witness.node);
    let signed = Signed {
        signer: Party::Node(node),
        content: Entries(entries),
        signature,
    };
    let member = epoch.member(node);
    member.is_some_and(|it| signed.check(&epoch.scope(), &it.public.sign).is_ok())
}

fn endorsed_plan(bytes: &[u8], epoch: &Configuration) -> Option<BoundPlan> {
    let Ok(Message::Endorsed(endorsed)) = wire::decode(bytes, &Pool::new(0), &Bounds::of(epoch))
    else {
        return None;
    };
    ProofVerifier::new(epoch).endorsed(&endorsed).ok()?;
    Some(endorsed.plan)
}
