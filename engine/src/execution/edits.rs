//! What one signed change of protocol version 5 may do to the cluster.
//!
//! The position of a variant is its number on the wire, and its name is its key in a change file.

use serde::{Deserialize, Serialize};
use twostep_crypto::{
    Context, Identity, Party, PublicIdentity, Scope, Signable, Signature, Signed,
};

use super::members::Owner;
use crate::clients::ClientEntry;
use crate::types::ClientId;

/// Keys are text here, because decoding them is work that only an admin may cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Edit {
    /// Adds a client, or gives it other rights.
    SetClient(Rights),
    /// Sets or removes the quota of a listed client.
    SetQuota {
        client: ClientId,
        bytes: Option<u64>,
    },
    /// Sets or removes the bound on the repair of each node.
    SetRepairRate {
        bytes_per_s: Option<u64>,
    },
    /// Does nothing if the member exists.
    AddMember {
        name: String,
    },
    AssignClient {
        client: ClientId,
        owner: Owner,
    },
    AssignNode {
        node: u16,
        member: String,
    },
    /// Plans the next epoch. The text is an encoded successor.
    NextEpoch {
        successor: String,
    },
    /// Revokes a member's clients. Its admins and nodes must leave with the planned epoch.
    Expel {
        member: String,
    },
    Rekey {
        client: ClientId,
        new: NewKeys,
    },
    /// Deletes one consumer of a client, or all, and holds nothing for them any more.
    Release {
        client: ClientId,
        consumer: Option<String>,
    },
    SetCompression {
        is_on: bool,
    },
    /// Sets or removes `operation_bytes_max`.
    SetOperationLimit {
        bytes: Option<u64>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rights {
    /// While this client is listed, its present keys get the rights in place of `keys`.
    pub client: Option<ClientId>,
    pub keys: String,
    pub trusted: bool,
    pub read_only: bool,
    pub no_order: bool,
    pub sessions: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewKeys {
    pub keys: String,
    /// Their signature of the client's id, in hex. Without it they need the admins' signatures.
    pub proof: Option<String>,
}

/// "These keys are for this client."
struct Possession(ClientId, PublicIdentity);

impl Edit {
    pub fn set_client(entry: &ClientEntry, reads_order: bool) -> Edit {
        Edit::SetClient(Rights {
            client: None,
            keys: entry.public.to_string(),
            trusted: entry.trusted,
            read_only: entry.read_only,
            no_order: !reads_order,
            sessions: entry.sessions_max,
        })
    }
}

impl Rights {
    /// None if they are malformed.
    pub fn entry(&self) -> Option<ClientEntry> {
        let entry = ClientEntry {
            public: self.keys.parse().ok()?,
            trusted: self.trusted,
            read_only: self.read_only,
            sessions_max: self.sessions,
        };
        (self.sessions != Some(0)).then_some(entry)
    }
}

impl NewKeys {
    /// `scope` is the one that all epochs share.
    pub fn proved(identity: &Identity, client: ClientId, scope: &Scope) -> NewKeys {
        let public = identity.public();
        let claim = Possession(client, public);
        let signed = identity.signing().sign(scope, Party::Client(client), claim);
        NewKeys {
            keys: public.to_string(),
            proof: Some(hex::encode(signed.signed().signature.0)),
        }
    }

    /// None if they are malformed.
    pub fn public(&self) -> Option<PublicIdentity> {
        self.keys.parse().ok()
    }

    /// Whether their holder has signed that they are for this client.
    pub fn are_proved(&self, client: ClientId, scope: &Scope) -> bool {
        let check = || {
            let public = self.public()?;
            let bytes = hex::decode(self.proof.as_ref()?).ok()?;
            let signed = Signed {
                signer: Party::Client(client),
                content: Possession(client, public),
                signature: Signature(bytes.try_into().ok()?),
            };
            signed.check(scope, &public.sign).ok()
        };
        check().is_some()
    }
}

impl Signable for Possession {
    const CONTEXT: Context = Context::Change;

    fn write_signable(&self, out: &mut Vec<u8>) {
        // No change of the clients has the number 0, and other changes have other tags.
        out.extend_from_slice(&0_u64.to_le_bytes());
        out.push(b'k');
        out.extend_from_slice(&self.0.0);
        out.extend_from_slice(&self.1.to_bytes());
    }
}
