//! What a node says about itself. It is signed, so anybody may pass it on.

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Signable, Signature, Signed};
use twostep_net::Address;

use crate::configuration::Configuration;
use crate::types::{NodeId, Party};

/// Where a node is, and what its program can do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Who says it.
    pub node: NodeId,
    /// Of two announcements, the one with the higher number counts.
    pub number: u64,
    /// Where to dial it, if not at the address that the epoch names. The link proves who is there.
    pub address: Option<String>,
    /// The newest protocol version that it speaks.
    pub version: u32,
    /// The newest release that its state machine knows.
    pub release: u32,
}

/// An announcement as it travels. It is valid in one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedAnnouncement {
    /// What the node says.
    pub content: Announcement,
    signature: Signature,
}

impl Signable for &Announcement {
    const CONTEXT: Context = Context::Announcement;

    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&self.release.to_le_bytes());
        out.extend_from_slice(self.address.as_deref().unwrap_or_default().as_bytes());
    }
}

impl Announcement {
    pub(crate) fn sign(self, present: &Configuration, identity: &Identity) -> SignedAnnouncement {
        let signed = identity
            .signing()
            .sign(&present.scope(), Party::Node(self.node), &self);
        SignedAnnouncement {
            signature: signed.signed().signature,
            content: self,
        }
    }

    /// The address, if it names one.
    pub fn moved_to(&self) -> Option<Address> {
        self.address.as_ref()?.parse().ok()
    }
}

impl SignedAnnouncement {
    /// Whether a member of this epoch signed it, and its address is well formed.
    pub(crate) fn is_valid(&self, present: &Configuration) -> bool {
        let (content, signature) = (&self.content, self.signature);
        let signed = Signed {
            signer: Party::Node(content.node),
            content,
            signature,
        };
        // This also bounds its length.
        let is_address = content.address == content.moved_to().map(|address| address.to_string());
        let member = present.member(content.node).filter(|_| is_address);
        member.is_some_and(|member| signed.check(&present.scope(), &member.public.sign).is_ok())
    }
}
