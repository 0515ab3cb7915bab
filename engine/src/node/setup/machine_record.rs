//! The file in which a node, a mirror or a backup records what it runs.
//!
//! ```toml
//! format = 1
//! state_machine = "null"     # or key-value, abci, embedded
//! order_bytes = 268435456    # the retention, which a restored cluster inherits
//! order_age_s = 0
//! binds_after = 0            # until the node has executed a later request, another program may start
//! ```
//!
//! Releases before 0.3.0 neither write nor read it.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twostep_protocol::__private::Rule;

use super::file::{self, FileError};
use super::folder::{FolderError, write_atomically};
use super::settings::StateMachineKind;
use super::tunables::NodeOptions;
use crate::discovery::profile::Profile;
use crate::disk::file_system;
use crate::disk::newer::other_format;
use crate::execution::kind::MachineKind;

pub(crate) const MACHINE_FILE: &str = "state-machine.toml";
pub(crate) const BACKUP_FOLDER: &str = "backup";
const FORMAT: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MachineRecord {
    #[serde(default = "format")]
    format: u32,
    pub state_machine: MachineKind,
    order_bytes: Option<u64>,
    order_age_s: Option<u64>,
    pub binds_after: Option<u64>,
}

#[derive(Deserialize)]
struct Format {
    format: Option<u32>,
}

fn format() -> u32 {
    FORMAT
}

impl MachineRecord {
    pub fn new(profile: Profile, binds_after: Option<u64>) -> MachineRecord {
        MachineRecord {
            format: FORMAT,
            state_machine: profile.state_machine,
            order_bytes: Some(profile.order_bytes),
            order_age_s: Some(profile.order_age_s),
            binds_after,
        }
    }

    pub fn path(folder: &Path) -> PathBuf {
        folder.join(MACHINE_FILE)
    }

    /// None only if there is no such file.
    pub fn load(folder: &Path) -> Result<Option<MachineRecord>, FileError> {
        let path = MachineRecord::path(folder);
        if matches!(file_system::try_exists(&path), Ok(false))
            && file_system::link_target(&path).is_none()
        {
            return Ok(None);
        }
        let with_advice = |mut error: FileError| {
            error.what += ". Correct this file, or remove it: a good start writes it again";
            error
        };
        let text = file::read(&path).map_err(with_advice)?;
        if let Format {
            format: Some(found),
        } = file::parse(&path, &text).map_err(with_advice)?
            && found != FORMAT
        {
            return Err(FileError::whole(&path, other_format(found, FORMAT)));
        }
        file::parse(&path, &text).map(Some).map_err(with_advice)
    }

    pub fn save(&self, folder: &Path) -> Result<(), FolderError> {
        let text = toml::to_string(self).expect("a record has a form in TOML");
        write_atomically(folder, MACHINE_FILE, text.as_bytes())
    }

    pub fn profile(&self) -> Profile {
        let usual = NodeOptions::default();
        Profile {
            state_machine: self.state_machine,
            order_bytes: self.order_bytes.unwrap_or(usual.order_bytes),
            order_age_s: self.order_age_s.unwrap_or(usual.order_age_s),
        }
    }
}

impl NodeOptions {
    /// The state machine that `twostep node` runs with these options.
    pub(crate) fn machine_kind(&self) -> MachineKind {
        match self.state_machine {
            StateMachineKind::KeyValue => MachineKind::KeyValue,
            StateMachineKind::Null => MachineKind::Null,
            StateMachineKind::Abci => MachineKind::Abci,
        }
    }

    pub(crate) fn profile(&self, state_machine: MachineKind) -> Profile {
        Profile {
            state_machine,
            order_bytes: self.order_bytes,
            order_age_s: self.order_age_s,
        }
    }

    /// The node in `folder` belongs to a cluster that began with a backup, at this protocol version. It
    /// takes the state machine and the retention of that backup, except the options in `chosen`.
    pub(crate) fn inherit_from_backup(&mut self, folder: &Path, version: u32, chosen: &[&str]) {
        // The start reports a record that it cannot read.
        let load = |folder: &Path| Some(MachineRecord::load(folder).ok()??.profile());
        // Earlier releases may have run older clusters, whose nodes keep the options of that time.
        let is_new = Rule::AgreedRetention.holds_in(version);
        match (load(&folder.join(BACKUP_FOLDER)), load(folder)) {
            (Some(backup), own) => {
                let own = own.filter(|_| !is_new).unwrap_or(backup);
                let mut kept = chosen.to_vec();
                kept.extend((own.state_machine != backup.state_machine).then_some("state_machine"));
                kept.extend((own.order_bytes != backup.order_bytes).then_some("order_bytes"));
                kept.extend((own.order_age_s != backup.order_age_s).then_some("order_age_s"));
                self.inherit(backup, &kept);
            }
            // Removing the copy of the backup must not shorten the retention.
            (None, Some(own)) if is_new && !(1..=self.order_bytes).contains(&own.order_bytes) => {
                self.inherit(own, chosen);
            }
            _ => {}
        }
    }

    /// Takes the state machine and the retention of a cluster, except the options in `chosen`.
    pub(crate) fn inherit(&mut self, profile: Profile, chosen: &[&str]) {
        let built_in = match profile.state_machine {
            MachineKind::KeyValue => StateMachineKind::KeyValue,
            MachineKind::Null => StateMachineKind::Null,
            MachineKind::Abci => StateMachineKind::Abci,
            MachineKind::Embedded => self.state_machine,
        };
        if !chosen.contains(&"state_machine") {
            self.state_machine = built_in;
        }
        if !chosen.contains(&"order_bytes") {
            self.order_bytes = profile.order_bytes;
        }
        if !chosen.contains(&"order_age_s") {
            self.order_age_s = profile.order_age_s;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_record_reads_back_and_one_that_cannot_be_read_does_not_count_as_absent() {
        let folder = tempfile::tempdir().unwrap();
        let (load, path) = (
            || MachineRecord::load(folder.path()),
            MachineRecord::path(folder.path()),
        );
        assert_eq!(load().unwrap(), None);
        let options = NodeOptions {
            order_bytes: u64::MAX,
            ..NodeOptions::default()
        };
        let record = MachineRecord::new(options.profile(MachineKind::Null), Some(7));
        record.save(folder.path()).unwrap();
        assert_eq!(load().unwrap(), Some(record));
        fs::write(&path, "\u{feff}state_machine = \"abci\"\r\n").unwrap();
        assert_eq!(load().unwrap().unwrap().state_machine, MachineKind::Abci);
        for (text, why) in [
            ("format = 2\nstate_machine = \"sql\"", "format 2, but"),
            ("", "the file is empty"),
        ] {
            fs::write(&path, text).unwrap();
            let error = load().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
