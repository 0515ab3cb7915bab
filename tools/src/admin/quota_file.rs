//! A change of a client and its quota on its way from admin to admin.

use std::path::Path;
use std::process::ExitCode;
use std::str::FromStr;
use std::{fmt, fs};

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, PublicIdentity, Signature};
use twostep_engine::__private::parse_generated;
use twostep_engine::__private::quotas::{ClusterChange, ClusterRequest, Edit};
use twostep_engine::__private::retention::{AdminSignature, Retention};
use twostep_engine::clients::ClientEntry;
use twostep_engine::message::admin::Change;
use twostep_engine::node::{ClientFolder, file, units};

use super::change_file::{
    SignatureEntry, add_signature, check_cluster, cluster_id, on_the_wire, say_next_step,
};

/// In bytes. Its text is a size, or `none`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Quota(pub Option<u64>);

#[derive(Clone, Copy)]
pub struct ClientWithQuota {
    pub entry: ClientEntry,
    pub reads_order: bool,
    pub quota: Quota,
}

pub struct SignedQuota {
    pub number: u64,
    pub wanted: ClientWithQuota,
    pub signatures: Vec<(ClientId, Signature)>,
}

/// Earlier releases refuse the key `quota`, so they cannot sign or submit the rights alone.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct QuotaFile {
    cluster: String,
    number: u64,
    quota: String,
    client: ClientRights,
    signature: Vec<SignatureEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientRights {
    keys: PublicIdentity,
    trusted: bool,
    read_only: bool,
    no_order: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    sessions: Option<u32>,
}

impl FromStr for Quota {
    type Err = String;

    fn from_str(text: &str) -> Result<Quota, String> {
        match units::size(text) {
            _ if text == "none" => Ok(Quota(None)),
            Ok(0) => Err(
                "this quota would allow nothing; use `none` to remove a quota, or --read-only to forbid appends"
                    .to_owned(),
            ),
            Ok(bytes) => Ok(Quota(Some(bytes))),
            Err(_) => Err(format!(
                "expected a size such as 500MB or 10GiB, or `none`, found {text:?}"
            )),
        }
    }
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => Retention::Bytes(bytes).fmt(f),
            None => f.write_str("none"),
        }
    }
}

impl ClientWithQuota {
    pub fn id(&self) -> ClientId {
        self.entry.public.client_id()
    }

    /// The same change without the quota.
    pub fn rights(&self) -> Change {
        if self.reads_order {
            Change::SetClient(Box::new(self.entry))
        } else {
            Change::SetClientWithoutOrder(Box::new(self.entry))
        }
    }
}

impl SignedQuota {
    /// None if the file holds another kind of change.
    pub fn read(path: &Path, folder: &ClientFolder) -> Result<Option<SignedQuota>> {
        let text = file::read(path)?;
        let table = text.parse::<toml::Table>();
        if !table.is_ok_and(|table| table.contains_key("quota")) {
            return Ok(None);
        }
        let file: QuotaFile = parse_generated(path, &text)?;
        check_cluster(path, &file.cluster, folder)?;
        let quota = file.quota.parse();
        let wanted = ClientWithQuota {
            entry: ClientEntry {
                public: file.client.keys,
                trusted: file.client.trusted,
                read_only: file.client.read_only,
                sessions_max: file.client.sessions,
            },
            reads_order: !file.client.no_order,
            quota: quota.map_err(|why| anyhow!("{}: quota: {why}", path.display()))?,
        };
        Ok(Some(SignedQuota {
            number: file.number,
            wanted,
            signatures: SignatureEntry::decode_all(path, file.signature)?,
        }))
    }

    pub fn write(&self, path: &Path, folder: &ClientFolder) -> Result<ExitCode> {
        let entry = self.wanted.entry;
        let file = QuotaFile {
            cluster: cluster_id(folder),
            number: self.number,
            quota: self.wanted.quota.to_string(),
            client: ClientRights {
                keys: entry.public,
                trusted: entry.trusted,
                read_only: entry.read_only,
                no_order: !self.wanted.reads_order,
                sessions: entry.sessions_max,
            },
            signature: SignatureEntry::encode_all(&self.signatures),
        };
        fs::write(path, toml::to_string(&file)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(say_next_step(path, file.signature.len(), folder))
    }

    pub fn sign(&mut self, admin: &ClientFolder) {
        let scope = admin.cluster.configuration.shared_scope();
        let own = AdminSignature::new(self.change(), &scope, &admin.identity);
        add_signature(&mut self.signatures, own);
    }

    pub fn request(&self) -> ClusterRequest {
        ClusterRequest::Change {
            change: self.change(),
            signatures: on_the_wire(&self.signatures),
        }
    }

    fn change(&self) -> ClusterChange {
        let wanted = &self.wanted;
        let quota = Edit::SetQuota {
            client: wanted.id().0,
            bytes: wanted.quota.0,
        };
        ClusterChange {
            number: self.number,
            edits: vec![Edit::set_client(&wanted.entry, wanted.reads_order), quota],
        }
    }
}
