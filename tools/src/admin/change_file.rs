//! A change on its way from admin to admin.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, PublicIdentity, Signature};
use twostep_engine::clients::ClientEntry;
use twostep_engine::configuration::Successor;
use twostep_engine::message::admin::{Change, NumberedChange, SignedChange};
use twostep_engine::node::ClientFolder;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeFile {
    /// The cluster that it is for.
    cluster: String,
    number: u64,
    change: ChangeEntry,
    #[serde(default)]
    signature: Vec<SignatureEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ChangeEntry {
    AddClient {
        keys: PublicIdentity,
        trusted: bool,
        #[serde(default)]
        read_only: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        sessions: Option<u32>,
    },
    RevokeClient(ClientId),
    Nodes(Successor),
    Withdraw,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SignatureEntry {
    admin: ClientId,
    signature: String,
}

pub fn read(path: &Path, folder: &ClientFolder) -> Result<SignedChange> {
    let name = path.display();
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
    let file: ChangeFile = toml::from_str(&text).with_context(|| name.to_string())?;
    let cluster = folder
        .cluster
        .configuration
        .shared_scope()
        .cluster()
        .to_string();
    if file.cluster != cluster {
        bail!(
            "{name}: is for cluster {}, and the folder belongs to {cluster}",
            file.cluster
        );
    }
    let change = match file.change {
        ChangeEntry::AddClient {
            keys,
            trusted,
            read_only,
            sessions,
        } => Change::SetClient(Box::new(ClientEntry {
            public: keys,
            trusted,
            read_only,
            sessions_max: sessions,
        })),
        ChangeEntry::RevokeClient(client) => Change::RevokeClient(client),
        ChangeEntry::Nodes(successor) => Change::NextEpoch(successor.to_bytes()),
        ChangeEntry::Withdraw => Change::Withdraw,
    };
    let signature = |entry: SignatureEntry| {
        let mut bytes = [0; 64];
        hex::decode_to_slice(&entry.signature, &mut bytes)
            .with_context(|| format!("{name}: the signature of {}", entry.admin))?;
        Ok((entry.admin, Signature(bytes)))
    };
    Ok(SignedChange {
        numbered: NumberedChange {
            number: file.number,
            change,
        },
        signatures: file
            .signature
            .into_iter()
            .map(signature)
            .collect::<Result<_>>()?,
    })
}

pub fn write(path: &Path, signed: &SignedChange, folder: &ClientFolder) -> Result<ExitCode> {
    let configuration = &folder.cluster.configuration;
    let change = match &signed.numbered.change {
        Change::SetClient(entry) => ChangeEntry::AddClient {
            keys: entry.public,
            trusted: entry.trusted,
            read_only: entry.read_only,
            sessions: entry.sessions_max,
        },
        Change::RevokeClient(client) => ChangeEntry::RevokeClient(*client),
        Change::NextEpoch(successor) => {
            ChangeEntry::Nodes(Successor::parse(successor).map_err(|why| anyhow!(why))?)
        }
        Change::Withdraw => ChangeEntry::Withdraw,
    };
    let signatures = signed.signatures.iter();
    let file = ChangeFile {
        cluster: configuration.shared_scope().cluster().to_string(),
        number: signed.numbered.number,
        change,
        signature: signatures
            .map(|(admin, signature)| SignatureEntry {
                admin: *admin,
                signature: hex::encode(signature.0),
            })
            .collect(),
    };
    let name = path.display();
    fs::write(path, toml::to_string(&file)?).with_context(|| format!("cannot write {name}"))?;
    let (found, needed) = (file.signature.len(), configuration.admins().needed);
    if found < needed {
        print_notice!(
            "{name} has {found} of {needed} signatures. The next admin signs it:\n  twostep cluster sign {name} --cluster ADMIN-FOLDER"
        );
    } else {
        print_notice!(
            "{name} has all signatures:\n  twostep cluster submit {name} --cluster ADMIN-FOLDER"
        );
    }
    Ok(ExitCode::SUCCESS)
}
