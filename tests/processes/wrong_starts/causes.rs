//! Why a program cannot use a sound file, and how a test brings that about.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use tempfile::TempDir;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::support::{Ended, run};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    NewerFormat,
    NoPermission,
    ReadError,
}

pub const CAUSES: [Cause; 3] = [Cause::NewerFormat, Cause::NoPermission, Cause::ReadError];

/// Holds the library that makes reads fail.
pub struct Saboteur(TempDir);

impl Saboteur {
    /// From now on, the processes that this thread starts obey permissions, also those of root.
    pub fn new() -> Saboteur {
        if rustix::process::geteuid().is_root() {
            for right in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
                remove_capability_from_bounding_set(right).unwrap();
            }
        }
        let folder = TempDir::new().unwrap();
        fs::write(folder.path().join("a.c"), include_str!("read_error.c")).unwrap();
        let mut compile = Command::new("cc");
        compile.args(["-shared", "-fPIC", "-o", "a.so", "a.c"]);
        assert!(compile.current_dir(&folder).status().unwrap().success());
        Saboteur(folder)
    }

    /// Runs a command while it cannot use `file`. It must name the cause, and leave the file alone.
    pub fn refuses(&self, mut command: Command, file: &Path, cause: Cause) -> Ended {
        let (sound, mode) = (fs::read(file).unwrap(), fs::metadata(file).unwrap());
        let (mut shown, mut words) = (sound.clone(), "");
        match cause {
            Cause::NewerFormat => {
                words = make_newer(file, &mut shown);
                fs::write(file, &shown).unwrap();
            }
            Cause::NoPermission => fs::set_permissions(file, Permissions::from_mode(0o0)).unwrap(),
            Cause::ReadError => {
                command.env("LD_PRELOAD", "./a.so").current_dir(&self.0);
                command.env("UNREADABLE", file);
            }
        }
        println!("{cause:?}: {}", file.display());
        let ended = run(command);
        ended.refused(match cause {
            Cause::NewerFormat => words,
            Cause::NoPermission => "Permission denied",
            Cause::ReadError => "Input/output error",
        });
        fs::set_permissions(file, mode.permissions()).unwrap();
        assert!(fs::read(file).unwrap() == shown, "the start has changed it");
        fs::write(file, sound).unwrap();
        ended
    }
}

/// Whether a file of this name can have a newer format. The cluster file names the format of the
/// snapshots beside it, and the checksums of a database hold its header.
pub fn has_format(file: &Path) -> bool {
    let name = file.file_name().unwrap().to_str().unwrap();
    !name.starts_with("snapshot-") && name != "key-value.redb"
}

/// Changes a file as a later release might, with right checksums. Returns words of the refusal.
fn make_newer(file: &Path, bytes: &mut Vec<u8>) -> &'static str {
    let mut replace = |old: &str, new: &str| {
        let text = String::from_utf8(bytes.clone()).unwrap();
        assert!(text.contains(old), "{text}");
        *bytes = text.replacen(old, new, 1).into();
    };
    match file.file_name().unwrap().to_str().unwrap() {
        "cluster.toml" | "config.toml" => replace("# twostep format ", "# twostep format 9"),
        "state-machine.toml" => replace("format = 1", "format = 9"),
        "identity" => replace("identity v1", "identity v9"),
        "birth" => bytes.insert(0, u8::MAX),
        "snapshot" => {
            let length = u32::from_le_bytes(bytes[..4].try_into().unwrap()) as usize;
            bytes[12 + "twostep state ".len()] = b'9';
            let check = xxh3_64_with_seed(&bytes[12..12 + length], 0);
            bytes[4..12].copy_from_slice(&check.to_le_bytes());
        }
        "key-value.sums" => {
            // The version in both commit slots of the header of the database.
            (bytes[8 + 64], bytes[8 + 192]) = (9, 9);
            let (covered, check) = bytes.split_last_chunk_mut().unwrap();
            *check = xxh3_64_with_seed(covered, 0).to_le_bytes();
        }
        name if name.ends_with(".notes") => {
            bytes.extend(1_u32.to_le_bytes());
            bytes.extend(xxh3_64(&[9]).to_le_bytes());
            bytes.push(9);
        }
        _segment_or_manifest => {
            bytes[8] = 9;
            let check = xxh3_64(&bytes[..4088]);
            bytes[4088..4096].copy_from_slice(&check.to_le_bytes());
            return "format 9";
        }
    }
    "a newer release wrote this file"
}
