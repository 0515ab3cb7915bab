//! The decision of admins that a block goes to the application without its transactions
//! (protocol.md section 10).
//!
//! ```text
//! request   128 | height u64 | count u8 | { admin [16] | signature } …
//! ```
//!
//! It travels as a request of an admin, but learners read it when they learn its decree: their
//! execution stands still at the block. For the same reason it needs no session and no number.

use twostep_crypto::{Context, Identity, Scope, Signable, Signature, Signed};

use super::reader::Reader;
use crate::configuration::Configuration;
use crate::types::{ClientId, Party};

/// No [`AdminRequest`](super::admin::AdminRequest) and no change begins with it.
const SKIP: u8 = 128;

/// Admins want the block at this height to be skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkipDecision {
    /// As the state machine counts its blocks.
    pub height: u64,
    /// In any order. Each admin counts once.
    pub signatures: Vec<(ClientId, Signature)>,
}

struct Height(u64);

impl Signable for Height {
    const CONTEXT: Context = Context::Change;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // In the place of a change's number, which is never 0.
        out.extend_from_slice(&0_u64.to_le_bytes());
        out.push(SKIP);
        out.extend_from_slice(&self.0.to_le_bytes());
    }
}

impl SkipDecision {
    /// Adds the signature of an admin. `scope`: the one that all epochs share.
    pub fn sign(&mut self, scope: &Scope, admin: &Identity) {
        let client = admin.public().client_id();
        let signed = admin
            .signing()
            .sign(scope, Party::Client(client), Height(self.height));
        self.signatures.retain(|(other, _)| *other != client);
        self.signatures.push((client, signed.signed().signature));
    }

    /// Whether enough admins of this epoch have signed it.
    pub fn is_signed(&self, now: &Configuration) -> bool {
        let (admins, scope) = (now.admins(), now.shared_scope());
        let signers = admins.identities.iter().filter(|admin| {
            let found = self
                .signatures
                .iter()
                .find(|(one, _)| *one == admin.client_id());
            found.is_some_and(|&(client, signature)| {
                let (signer, content) = (Party::Client(client), Height(self.height));
                let signed = Signed {
                    signer,
                    content,
                    signature,
                };
                signed.check(&scope, &admin.sign).is_ok()
            })
        });
        signers.count() >= admins.needed.max(1)
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let count = u8::try_from(self.signatures.len()).unwrap_or(u8::MAX);
        let mut out = [&[SKIP][..], &self.height.to_le_bytes(), &[count]].concat();
        for (admin, signature) in self.signatures.iter().take(usize::from(count)) {
            out.extend_from_slice(&admin.0);
            out.extend_from_slice(&signature.0);
        }
        out
    }

    /// None if the bytes are anything else.
    pub fn parse(bytes: &[u8]) -> Option<SkipDecision> {
        const WHAT: &str = "a decision to skip a block";
        let mut reader = Reader::new(bytes.strip_prefix(&[SKIP])?);
        let (height, count) = (reader.u64(WHAT).ok()?, reader.u8(WHAT).ok()?);
        let signatures =
            (0..count).map(|_| reader.client(WHAT).ok().zip(reader.signature(WHAT).ok()));
        let signatures = signatures.collect::<Option<_>>()?;
        reader.end().ok()?;
        Some(SkipDecision { height, signatures })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::{Admins, ClientDirectory};
    use crate::configuration::testing::{cluster, identity};
    use crate::configuration::{Admission, Limits};
    use crate::quorum::FaultModel;

    #[test]
    fn it_needs_enough_admins_who_signed_this_height() {
        let admins = Admins {
            identities: [50, 51, 52].map(|seed| identity(seed).public()).to_vec(),
            needed: 2,
        };
        let now = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let now = now.with_clients(ClientDirectory::new([]), admins).unwrap();
        let signed = |seeds: [u8; 2]| {
            let (height, signatures) = (7, Vec::new());
            let mut decision = SkipDecision { height, signatures };
            for seed in seeds {
                decision.sign(&now.shared_scope(), &identity(seed));
            }
            SkipDecision::parse(&decision.to_bytes()).unwrap()
        };
        assert!(signed([50, 52]).is_signed(&now));
        assert!(!signed([50, 60]).is_signed(&now));
        let mut twice = signed([50, 50]);
        twice.signatures.extend_from_within(..);
        assert!(!twice.is_signed(&now));
        assert!(
            !SkipDecision {
                height: 8,
                ..signed([50, 52])
            }
            .is_signed(&now)
        );
    }
}
