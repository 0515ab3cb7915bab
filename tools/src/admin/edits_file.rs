//! A change of protocol version 5 on its way from admin to admin.

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};
use twostep_crypto::{ClientId, Signature};
use twostep_engine::__private::parse_generated;
use twostep_engine::__private::quotas::{ClusterChange, ClusterRequest, Edit};
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::node::{ClientFolder, file};

use super::change_file::{
    SignatureEntry, add_signature, check_cluster, cluster_id, on_the_wire, say_next_step,
};

/// From the first signature on.
const VALID_FOR: Duration = Duration::from_hours(30 * 24);
/// The end of the year 9999, after which a time has no text.
const LATEST: u64 = 253_402_300_799;

pub struct SignedEdits {
    /// Its number is 0 until the first admin signs.
    pub change: ClusterChange,
    pub signatures: Vec<(ClientId, Signature)>,
}

/// Earlier releases refuse the key `edit` as newer.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EditsFile {
    cluster: String,
    number: Option<u64>,
    expires: Option<String>,
    edit: Vec<Edit>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    signature: Vec<SignatureEntry>,
}

impl SignedEdits {
    pub fn unsigned(edits: Vec<Edit>) -> SignedEdits {
        SignedEdits {
            change: ClusterChange {
                number: 0,
                expires: 0,
                edits,
            },
            signatures: Vec::new(),
        }
    }

    pub fn is_numbered(&self) -> bool {
        self.change.number > 0
    }

    /// Makes it the change after this many.
    pub fn follow(&mut self, changes: u64) {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        self.change.number = changes + 1;
        self.change.expires = (now + VALID_FOR).as_secs();
    }

    pub fn expires(&self) -> String {
        let time = UNIX_EPOCH + Duration::from_secs(self.change.expires.min(LATEST));
        humantime::format_rfc3339_seconds(time).to_string()
    }

    /// None if the file holds another kind of change.
    pub fn read(path: &Path, folder: &ClientFolder) -> Result<Option<SignedEdits>> {
        let text = file::read(path)?;
        let table = text.parse::<toml::Table>();
        if !table.is_ok_and(|table| table.contains_key("edit")) {
            return Ok(None);
        }
        let file: EditsFile = parse_generated(path, &text)?;
        check_cluster(path, &file.cluster, folder)?;
        let expires = file
            .expires
            .as_deref()
            .map_or(Ok(UNIX_EPOCH), humantime::parse_rfc3339);
        let expires = expires.map_err(|why| anyhow!("{}: expires: {why}", path.display()))?;
        Ok(Some(SignedEdits {
            change: ClusterChange {
                number: file.number.unwrap_or(0),
                expires: expires.duration_since(UNIX_EPOCH)?.as_secs(),
                edits: file.edit,
            },
            signatures: SignatureEntry::decode_all(path, file.signature)?,
        }))
    }

    /// Also says what to do next.
    pub fn write(&self, path: &Path, folder: &ClientFolder) -> Result<ExitCode> {
        self.write_for(cluster_id(folder), path)?;
        Ok(say_next_step(path, self.signatures.len(), folder))
    }

    pub fn write_for(&self, cluster: String, path: &Path) -> Result<()> {
        let file = EditsFile {
            cluster,
            number: self.is_numbered().then_some(self.change.number),
            expires: self.is_numbered().then(|| self.expires()),
            edit: self.change.edits.clone(),
            signature: SignatureEntry::encode_all(&self.signatures),
        };
        fs::write(path, toml::to_string(&file)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub fn sign(&mut self, admin: &ClientFolder) {
        let scope = admin.cluster.configuration.shared_scope();
        let own = AdminSignature::new(self.change.clone(), &scope, &admin.identity);
        add_signature(&mut self.signatures, own);
    }

    pub fn request(&self) -> ClusterRequest {
        ClusterRequest::Change {
            change: self.change.clone(),
            signatures: on_the_wire(&self.signatures),
        }
    }
}
