//! A learner's word that it holds a certified snapshot of its epoch (epochs.md, "Late learners").
//!
//! The certificate itself would prove too little: a liar may be the only one that has it.

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, Signable, Signature, Signed};

use crate::configuration::Configuration;
use crate::types::{NodeId, Party};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct HeldSnapshot(Signature);

struct Statement;

impl Signable for Statement {
    const CONTEXT: Context = Context::Announcement;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // A profile has 17 zero bytes and then text. The signature of a backup's tail covers more bytes.
        out.extend_from_slice(&[0; 18]);
    }
}

impl HeldSnapshot {
    pub fn sign(present: &Configuration, me: NodeId, identity: &Identity) -> HeldSnapshot {
        let key = identity.signing();
        let signed = key.sign(&present.scope(), Party::Node(me), Statement);
        HeldSnapshot(signed.signed().signature)
    }

    /// Whether this learner has signed it in this epoch.
    pub fn is_of(self, present: &Configuration, node: NodeId) -> bool {
        let signed = Signed {
            signer: Party::Node(node),
            content: Statement,
            signature: self.0,
        };
        let learner = present.member(node).filter(|one| one.roles.learner);
        learner.is_some_and(|it| signed.check(&present.scope(), &it.public.sign).is_ok())
    }
}
