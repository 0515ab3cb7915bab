//! Which release wrote a file. This is checked before anything else in it.
//!
//! The first line of `cluster.toml` and `config.toml` names the format, in a comment, so that older
//! programs can still read them. That of the cluster file also covers the births and snapshots in its
//! folder. Journals, identities and images of the store name their formats themselves. Without that
//! line, a cluster file is of format 2 if its id follows the formula of that format, and else of format 4.

use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use twostep_crypto::{ClusterId, Context, PublicIdentity, digest_unscoped};

use super::file::{self, FileError};
use crate::configuration::{Admission, Limits, PROTOCOL_VERSION};
use crate::disk::newer::{NEWER_FILE, other_format};
use crate::journal::format::VERSION;
use crate::quorum::FaultModel;

const LINE_BEGINS: &str = "# twostep format ";

/// The first line of a file of this program.
pub(crate) fn line() -> String {
    format!("{LINE_BEGINS}{VERSION}\n")
}

/// Refuses the text of a file that another format has.
pub(crate) fn check(path: &Path, text: &str) -> Result<(), FileError> {
    let first = text.trim_start_matches('\u{feff}').lines().next();
    let named = first.and_then(|line| line.strip_prefix(LINE_BEGINS)?.trim().parse::<u32>().ok());
    let what = match named {
        Some(found) if found != VERSION => other_format(found, VERSION),
        None if Format2Cluster::parse(text).is_some() => {
            "an older version of twostep made this directory (format 2). Stop all nodes, put their \
             directories and those of the clients into one directory OLD, and run `twostep migrate \
             --from OLD --dir NEW`"
                .to_owned()
        }
        _ => return Ok(()),
    };
    Err(FileError::whole(path, what))
}

/// Parses a file that a command wrote. A name that this release does not know is no sign of damage.
pub fn parse_generated<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, FileError> {
    check(path, text)?;
    file::parse(path, text).map_err(|mut error| {
        if error.what.starts_with("unknown ") || error.what.starts_with("unexpected keys") {
            error.what = format!("{}. Unless it was edited, {NEWER_FILE}", error.what);
        }
        error
    })
}

/// Why a file of this protocol version may be unreadable. None if this program speaks that version.
pub(crate) fn newer_version(path: &Path, version: u32) -> Option<FileError> {
    (version > PROTOCOL_VERSION).then(|| {
        let what = format!(
            "protocol version {version}, but this program speaks at most version {PROTOCOL_VERSION}; {NEWER_FILE}"
        );
        FileError::whole(path, what)
    })
}

/// The same for the version that the text of a cluster file names.
pub(crate) fn newer_cluster(path: &Path, text: &str) -> Option<FileError> {
    #[derive(Deserialize)]
    struct Named {
        version: u32,
    }
    newer_version(path, toml::from_str::<Named>(text).ok()?.version)
}

/// Whether a file was refused as one of a newer release.
pub(crate) fn is_newer(error: &FileError) -> bool {
    error.what.ends_with(NEWER_FILE)
}

/// A cluster file of format 2.
#[derive(Debug, Deserialize)]
pub(crate) struct Format2Cluster {
    cluster: String,
    pub mode: FaultModel,
    pub f: usize,
    #[serde(default)]
    admission: Admission,
    nonce: String,
    #[serde(default)]
    pub clients: Vec<PublicIdentity>,
    /// The limits that both formats have, have the same defaults.
    #[serde(default)]
    pub limits: Limits,
    #[serde(rename = "node")]
    pub nodes: Vec<Format2Node>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Format2Node {
    roles: Vec<String>,
    pub public: PublicIdentity,
}

impl Format2Node {
    pub fn has(&self, role: &str) -> bool {
        self.roles.iter().any(|held| held == role)
    }
}

impl Format2Cluster {
    /// None if this is no such file, or was changed.
    pub fn parse(text: &str) -> Option<Format2Cluster> {
        let file: Format2Cluster = toml::from_str(text).ok()?;
        (file.id().to_string() == file.cluster).then_some(file)
    }

    pub fn id(&self) -> ClusterId {
        let limits = &self.limits;
        let mode = match self.mode {
            FaultModel::Fab => b'F',
            FaultModel::Lean => b'L',
            FaultModel::Crash => b'C',
        };
        let admission = match self.admission {
            Admission::Mac => b'm',
            Admission::Signed => b's',
            Admission::Link => b'l',
        };
        let mut bytes = vec![mode, admission];
        bytes.extend(hex::decode(&self.nonce).unwrap_or_default());
        let epoch = 0;
        let numbers = [
            self.f as u64,
            epoch,
            self.nodes.len() as u64,
            limits.window,
            limits.checkpoint_every,
            limits.snapshot_every,
            limits.session_decrees,
            limits.sessions_max.into(),
            limits.sessions_per_client_max.into(),
            limits.body_bytes_max.into(),
            limits.request_bytes_max.into(),
            limits.reply_bytes_max.into(),
            limits.decree_reply_bytes_max.into(),
            limits.session_reply_bytes_max.into(),
            limits.reply_bytes_total_max,
        ];
        bytes.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
        for node in &self.nodes {
            bytes.extend(["proposer", "acceptor", "learner"].map(|role| u8::from(node.has(role))));
            bytes.extend(node.public.to_bytes());
        }
        ClusterId(digest_unscoped(Context::Configuration, &bytes).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_format_is_refused_whatever_follows() {
        let check = |text: &str| check(Path::new("config.toml"), text).map_err(|error| error.what);
        assert_eq!(check(&format!("{}[", line())), Ok(()));
        assert_eq!(check("node = 1"), Ok(()));
        let refused = check("\u{feff}# twostep format 77\r\n[").unwrap_err();
        assert!(refused.starts_with("format 77, but"), "{refused}");
    }
}
