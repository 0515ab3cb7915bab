//! `twostep cluster set repair_rate=…`. The change ends no epoch.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, Signature};
use twostep_engine::__private::parse_generated;
use twostep_engine::__private::quotas::{
    ClusterAnswer, ClusterChange, ClusterRequest, Edit, call_cluster,
};
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::client::{Client, Session};
use twostep_engine::node::{ClientFolder, file};

use super::change_file::{
    SignatureEntry, add_signature, check_cluster, cluster_id, lacks_signatures, on_the_wire,
    say_next_step,
};
use super::how::How;
use super::members::confirm;
use super::ordering::page;
use super::quota::{self, refusal_as_error, refused};
use super::repair_rate::{KEY, RepairRate};
use crate::connection::Connection;

pub struct SignedRepairRate {
    number: u64,
    rate: RepairRate,
    signatures: Vec<(ClientId, Signature)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RepairRateFile {
    cluster: String,
    number: u64,
    repair_rate: String,
    signature: Vec<SignatureEntry>,
}

pub fn propose(connection: &Connection, rate: RepairRate, how: &How) -> Result<ExitCode> {
    quota::check_cluster(connection, KEY)?;
    let folder = connection.folder()?;
    connection.with_session(async |client, session| {
        let (changes, _) = page(session, ClientId([u8::MAX; 16])).await?;
        if holds(session, rate).await? {
            return Ok(ExitCode::SUCCESS);
        }
        let mut signed = SignedRepairRate {
            number: changes + 1,
            rate,
            signatures: Vec::new(),
        };
        signed.add_signature(&folder);
        match &how.out {
            Some(path) => signed.write(path, &folder),
            None => signed.order(client, session).await,
        }
    })
}

/// Whether the cluster has this rate. Says so if it has.
async fn holds(session: &Session, rate: RepairRate) -> Result<bool> {
    let holds = RepairRate::ask(session).await? == rate;
    if holds {
        print_notice!("this change is done already");
        print_line!("{KEY} = {rate}");
    }
    Ok(holds)
}

impl SignedRepairRate {
    /// None if the file holds another kind of change.
    pub fn read(path: &Path, folder: &ClientFolder) -> Result<Option<SignedRepairRate>> {
        let text = file::read(path)?;
        let table = text.parse::<toml::Table>();
        if !table.is_ok_and(|table| table.contains_key(KEY)) {
            return Ok(None);
        }
        let file: RepairRateFile = parse_generated(path, &text)?;
        check_cluster(path, &file.cluster, folder)?;
        let rate = file.repair_rate.parse();
        Ok(Some(SignedRepairRate {
            number: file.number,
            rate: rate.map_err(|why| anyhow!("{}: {KEY}: {why}", path.display()))?,
            signatures: SignatureEntry::decode_all(path, file.signature)?,
        }))
    }

    pub fn sign(mut self, path: &Path, folder: &ClientFolder) -> Result<ExitCode> {
        print_notice!("you sign change {}: {KEY} = {}", self.number, self.rate);
        if io::stdin().is_terminal() {
            confirm()?;
        }
        self.add_signature(folder);
        self.write(path, folder)
    }

    pub fn submit(&self, connection: &Connection, path: &Path) -> Result<ExitCode> {
        quota::check_cluster(connection, KEY)?;
        let found = self.signatures.len();
        let needed = connection.configuration()?.admins().needed;
        ensure!(
            found >= needed,
            refused(&lacks_signatures(path, found, needed))
        );
        connection.with_session(async |client, session| {
            if holds(session, self.rate).await? {
                return Ok(ExitCode::SUCCESS);
            }
            self.order(client, session).await
        })
    }

    fn write(&self, path: &Path, folder: &ClientFolder) -> Result<ExitCode> {
        let file = RepairRateFile {
            cluster: cluster_id(folder),
            number: self.number,
            repair_rate: self.rate.to_string(),
            signature: SignatureEntry::encode_all(&self.signatures),
        };
        fs::write(path, toml::to_string(&file)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(say_next_step(path, file.signature.len(), folder))
    }

    fn add_signature(&mut self, admin: &ClientFolder) {
        let scope = admin.cluster.configuration.shared_scope();
        let own = AdminSignature::new(self.change(), &scope, &admin.identity);
        add_signature(&mut self.signatures, own);
    }

    async fn order(&self, client: &Client, session: &Session) -> Result<ExitCode> {
        let request = ClusterRequest::Change {
            change: self.change(),
            signatures: on_the_wire(&self.signatures),
        };
        match call_cluster(session, &request).await? {
            ClusterAnswer::Done => {
                print_line!("{KEY} = {}", self.rate);
                Ok(ExitCode::SUCCESS)
            }
            ClusterAnswer::Refused(refusal) => {
                Err(refusal_as_error(client, refusal, self.signatures.len()))
            }
            other => bail!("the cluster answered {other:?} to the change"),
        }
    }

    fn change(&self) -> ClusterChange {
        let bytes_per_s = self.rate.0;
        ClusterChange {
            number: self.number,
            edits: vec![Edit::SetRepairRate { bytes_per_s }],
        }
    }
}
