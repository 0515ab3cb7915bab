//! New keys for a node that stays, so that it can destroy those of the epoch that ends
//! (protocol.md section 9).

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, PublicIdentity, Scope, Signable, Signature, Signed};

use crate::types::{NodeId, Party};

/// A node's keys for the next epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renewal {
    /// Its number, in both epochs.
    pub node: NodeId,
    /// The new keys.
    pub public: PublicIdentity,
    /// Without this signature, one admin could slip its own keys into a change that others sign.
    by_old: Signature,
    /// Without this one, a node could name the keys of somebody else.
    by_new: Signature,
}

struct NewKeys(PublicIdentity);

impl Signable for NewKeys {
    const CONTEXT: Context = Context::Renewal;

    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.to_bytes());
    }
}

impl Renewal {
    /// Offers the keys that follow `identity`. `scope`: that of the epoch that ends.
    pub fn new(scope: &Scope, node: NodeId, identity: &Identity) -> Renewal {
        let next = identity.renewed();
        Renewal::sign(scope, node, next.public(), [identity, &next])
    }

    fn sign(scope: &Scope, node: NodeId, public: PublicIdentity, by: [&Identity; 2]) -> Renewal {
        let [by_old, by_new] = by.map(|signer| {
            let signed = signer
                .signing()
                .sign(scope, Party::Node(node), NewKeys(public));
            signed.signed().signature
        });
        Renewal {
            node,
            public,
            by_old,
            by_new,
        }
    }

    /// Whether the owner of the keys `old` offers usable keys of its own.
    pub fn is_valid(&self, scope: &Scope, old: &PublicIdentity) -> bool {
        let holds = |signature, by: &PublicIdentity| {
            let (signer, content) = (Party::Node(self.node), NewKeys(self.public));
            Signed {
                signer,
                content,
                signature,
            }
            .check(scope, &by.sign)
            .is_ok()
        };
        holds(self.by_old, old) && holds(self.by_new, &self.public) && self.public.can_agree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::identity;
    use crate::types::{ClusterId, Epoch};

    #[test]
    fn only_a_node_itself_renews_its_keys_and_only_with_its_own() {
        let scope = |epoch| Scope::new(ClusterId([1; 32]), Epoch(epoch));
        let (old, new, other) = (identity(1), identity(2), identity(3));
        let valid = |epoch, public, by| {
            Renewal::sign(&scope(epoch), NodeId(1), public, by).is_valid(&scope(0), &old.public())
        };
        assert!(valid(0, new.public(), [&old, &new]));
        assert!(!valid(1, new.public(), [&old, &new]));
        assert!(!valid(0, new.public(), [&other, &new]));
        assert!(!valid(0, other.public(), [&old, &new]));
        let weak = PublicIdentity {
            agree: [0; 32],
            ..new.public()
        };
        assert!(!valid(0, weak, [&old, &new]));
    }
}
