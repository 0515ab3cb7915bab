//! A change of the retention on its way from admin to admin.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, Signature};
use twostep_engine::__private::parse_generated;
use twostep_engine::__private::retention::{
    AdminSignature, RetentionChange, RetentionRequest, RetentionSetting,
};
use twostep_engine::node::{ClientFolder, file, units};

use super::change_file::{SignatureEntry, check_cluster, cluster_id, say_next_step};

pub struct SignedRetention {
    pub change: RetentionChange,
    pub signatures: Vec<(ClientId, Signature)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RetentionFile {
    cluster: String,
    number: u64,
    retention: String,
    consumer_hold: String,
    signature: Vec<SignatureEntry>,
}

impl SignedRetention {
    /// None if the file holds another kind of change.
    pub fn read(path: &Path, folder: &ClientFolder) -> Result<Option<SignedRetention>> {
        let text = file::read(path)?;
        if !text
            .parse::<toml::Table>()
            .is_ok_and(|table| table.contains_key("retention"))
        {
            return Ok(None);
        }
        let file: RetentionFile = parse_generated(path, &text)?;
        check_cluster(path, &file.cluster, folder)?;
        let wrong = |why: String| anyhow!("{}: {why}", path.display());
        let setting = RetentionSetting {
            retention: file.retention.parse().map_err(wrong)?,
            consumer_hold: units::size(&file.consumer_hold).map_err(wrong)?,
        };
        let number = file.number;
        Ok(Some(SignedRetention {
            change: RetentionChange { number, setting },
            signatures: SignatureEntry::decode_all(path, file.signature)?,
        }))
    }

    pub fn write(&self, path: &Path, folder: &ClientFolder) -> Result<ExitCode> {
        let file = RetentionFile {
            cluster: cluster_id(folder),
            number: self.change.number,
            retention: self.change.setting.retention.to_string(),
            consumer_hold: self.change.setting.consumer_hold.to_string(),
            signature: SignatureEntry::encode_all(&self.signatures),
        };
        fs::write(path, toml::to_string(&file)?)
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(say_next_step(path, file.signature.len(), folder))
    }

    pub fn sign(&mut self, admin: &ClientFolder) {
        let scope = admin.cluster.configuration.shared_scope();
        let own = self.change.sign(&scope, &admin.identity);
        let bytes = own
            .signature
            .try_into()
            .expect("a signature has one length");
        self.signatures.retain(|(admin, _)| admin.0 != own.admin);
        self.signatures
            .push((ClientId(own.admin), Signature(bytes)));
    }

    pub fn request(&self) -> RetentionRequest {
        let signatures = self
            .signatures
            .iter()
            .map(|(admin, signature)| AdminSignature {
                admin: admin.0,
                signature: signature.0.to_vec(),
            });
        RetentionRequest::Set {
            change: self.change,
            signatures: signatures.collect(),
        }
    }
}
