//! What a cluster runs. Each learner signs its own profile.

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Signable, Signature, Signed};

use crate::configuration::Configuration;
use crate::execution::kind::MachineKind;
use crate::types::{NodeId, Party};

/// The state machine of a learner, and how long it keeps the order. 0 is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub state_machine: MachineKind,
    pub order_bytes: u64,
    pub order_age_s: u64,
}

/// A profile as it travels. It is valid in one epoch. Its text is signed and parsed later, so a
/// profile of a newer release does not spoil the page around it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SignedProfile {
    text: String,
    signature: Signature,
}

struct ProfileText<'a>(&'a str);

impl Signable for ProfileText<'_> {
    const CONTEXT: Context = Context::Announcement;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // An announcement has an address from byte 16 on, and no address has a zero byte.
        out.extend_from_slice(&[0; 17]);
        out.extend_from_slice(self.0.as_bytes());
    }
}

impl SignedProfile {
    /// None unless this learner signed it.
    pub fn open(&self, present: &Configuration, node: NodeId) -> Option<Profile> {
        let learner = present.member(node).filter(|one| one.roles.learner)?;
        let signed = Signed {
            signer: Party::Node(node),
            content: ProfileText(&self.text),
            signature: self.signature,
        };
        signed.check(&present.scope(), &learner.public.sign).ok()?;
        serde_json::from_str(&self.text).ok()
    }
}

impl Profile {
    pub fn sign(self, present: &Configuration, me: NodeId, identity: &Identity) -> SignedProfile {
        let text = serde_json::to_string(&self).expect("a profile has a form in JSON");
        let signed = identity
            .signing()
            .sign(&present.scope(), Party::Node(me), ProfileText(&text));
        SignedProfile {
            signature: signed.signed().signature,
            text,
        }
    }
}
