//! A change on its way from admin to admin.

use std::fmt::Display;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, PublicIdentity, Signature};
use twostep_engine::__private::parse_generated;
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::clients::ClientEntry;
use twostep_engine::configuration::Successor;
use twostep_engine::message::admin::{Change, ChangeRefused, NumberedChange, SignedChange};
use twostep_engine::node::ClientFolder;
use twostep_engine::types::Timestamp;

pub const NUMBER_TAKEN: &str = "this change is done, or another one has taken its number; from protocol version 5 on, `twostep cluster history` tells which. Finish each change before you make the next";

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
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        no_order: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        sessions: Option<u32>,
    },
    RevokeClient(ClientId),
    Nodes(Successor),
    TimeSetBack {
        time_ns: u64,
        nodes: Successor,
    },
    Withdraw,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignatureEntry {
    admin: ClientId,
    signature: String,
}

impl SignatureEntry {
    pub fn encode_all(signatures: &[(ClientId, Signature)]) -> Vec<SignatureEntry> {
        let encode = |(admin, signature): &(ClientId, Signature)| SignatureEntry {
            admin: *admin,
            signature: hex::encode(signature.0),
        };
        signatures.iter().map(encode).collect()
    }

    pub fn decode_all(
        path: &Path,
        entries: Vec<SignatureEntry>,
    ) -> Result<Vec<(ClientId, Signature)>> {
        let decode = |entry: SignatureEntry| {
            let mut bytes = [0; 64];
            hex::decode_to_slice(&entry.signature, &mut bytes)
                .with_context(|| format!("{}: the signature of {}", path.display(), entry.admin))?;
            Ok((entry.admin, Signature(bytes)))
        };
        entries.into_iter().map(decode).collect()
    }
}

pub fn read(path: &Path, folder: &ClientFolder) -> Result<SignedChange> {
    let text = twostep_engine::node::file::read(path)?;
    let file: ChangeFile = parse_generated(path, &text)?;
    check_cluster(path, &file.cluster, folder)?;
    let change = match file.change {
        ChangeEntry::AddClient {
            keys,
            trusted,
            read_only,
            no_order,
            sessions,
        } => {
            let change = if no_order {
                Change::SetClientWithoutOrder
            } else {
                Change::SetClient
            };
            change(Box::new(ClientEntry {
                public: keys,
                trusted,
                read_only,
                sessions_max: sessions,
            }))
        }
        ChangeEntry::RevokeClient(client) => Change::RevokeClient(client),
        ChangeEntry::Nodes(successor) => Change::NextEpoch(successor.to_bytes()),
        ChangeEntry::TimeSetBack { time_ns, nodes } => {
            Change::NextEpoch(nodes.to_bytes_setting_back(Timestamp(time_ns)))
        }
        ChangeEntry::Withdraw => Change::Withdraw,
    };
    Ok(SignedChange {
        numbered: NumberedChange {
            number: file.number,
            change,
        },
        signatures: SignatureEntry::decode_all(path, file.signature)?,
    })
}

pub fn write(path: &Path, signed: &SignedChange, folder: &ClientFolder) -> Result<ExitCode> {
    let change = match &signed.numbered.change {
        change @ (Change::SetClient(entry) | Change::SetClientWithoutOrder(entry)) => {
            ChangeEntry::AddClient {
                no_order: matches!(change, Change::SetClientWithoutOrder(_)),
                keys: entry.public,
                trusted: entry.trusted,
                read_only: entry.read_only,
                sessions: entry.sessions_max,
            }
        }
        Change::RevokeClient(client) => ChangeEntry::RevokeClient(*client),
        Change::NextEpoch(successor) => {
            let nodes = Successor::parse(successor).map_err(|why| anyhow!(why))?;
            match Successor::time_set_back(successor) {
                Some(Timestamp(time_ns)) => ChangeEntry::TimeSetBack { time_ns, nodes },
                None => ChangeEntry::Nodes(nodes),
            }
        }
        Change::Withdraw => ChangeEntry::Withdraw,
    };
    let file = ChangeFile {
        cluster: cluster_id(folder),
        number: signed.numbered.number,
        change,
        signature: SignatureEntry::encode_all(&signed.signatures),
    };
    let name = path.display();
    fs::write(path, toml::to_string(&file)?).with_context(|| format!("cannot write {name}"))?;
    Ok(say_next_step(path, file.signature.len(), folder))
}

pub fn cluster_id(folder: &ClientFolder) -> String {
    folder
        .cluster
        .configuration
        .shared_scope()
        .cluster()
        .to_string()
}

pub fn check_cluster(path: &Path, named: &str, folder: &ClientFolder) -> Result<()> {
    let (name, cluster) = (path.display(), cluster_id(folder));
    if named != cluster {
        bail!("{name}: is for cluster {named}, and the directory belongs to {cluster}");
    }
    Ok(())
}

/// The signature of another client would spoil the file.
pub fn check_is_admin(folder: &ClientFolder) -> Result<()> {
    let admins = folder.cluster.configuration.admins();
    match admins.get(folder.identity.public().client_id()) {
        Some(_) => Ok(()),
        None => Err(ChangeRefused::NotAdmin.into()),
    }
}

/// Why a file with `found` signatures cannot be submitted.
pub fn lacks_signatures(path: &Path, found: usize, needed: impl Display) -> String {
    let name = crate::output::quoted(path);
    format!(
        "{name} has {found} of {needed} signatures. The next admin signs it:\n  twostep cluster \
         sign {name} --cluster ADMIN-DIR"
    )
}

/// Says what to do with a file that has `found` signatures.
pub fn say_next_step(path: &Path, found: usize, folder: &ClientFolder) -> ExitCode {
    let (name, needed) = (
        crate::output::quoted(path),
        folder.cluster.configuration.admins().needed,
    );
    let own = crate::output::quoted(folder.cluster.path.parent().unwrap_or(Path::new(".")));
    if found < needed {
        print_notice!("{}", lacks_signatures(path, found, needed));
    } else {
        print_notice!(
            "{name} has all signatures:\n  twostep cluster submit {name} --cluster {own}"
        );
    }
    ExitCode::SUCCESS
}

/// Replaces an earlier signature of the same admin.
pub fn add_signature(all: &mut Vec<(ClientId, Signature)>, own: AdminSignature) {
    let bytes = own.signature.try_into();
    let signature = Signature(bytes.expect("a signature has one length"));
    all.retain(|(admin, _)| admin.0 != own.admin);
    all.push((ClientId(own.admin), signature));
}

pub fn on_the_wire(all: &[(ClientId, Signature)]) -> Vec<AdminSignature> {
    let encode = |(admin, signature): &(ClientId, Signature)| AdminSignature {
        admin: admin.0,
        signature: signature.0.to_vec(),
    };
    all.iter().map(encode).collect()
}
