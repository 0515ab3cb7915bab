//! Locks a node's folder, and records the first start of a node that has no journal.
//!
//! A node that writes nothing to disk has forgotten its promises when it starts again, so it must
//! not vote (protocol.md section 5.5). The file `started` tells it that it has run. The node syncs
//! that file before its first vote. An emptied folder looks like a new one, so the launcher must
//! say that this is the first start.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::disk::file_system;
use crate::disk::folder::close_to_others;
use crate::protocol::DiskHistory;

/// The file that exists once the node has run.
pub const STARTED_FILE: &str = "started";
/// The file that a running node keeps locked.
pub const LOCK_FILE: &str = "lock";

/// Why a node cannot run from its folder.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum FolderError {
    #[error(
        "{0}: another process runs this node; stop it first (two nodes with one identity are a Byzantine node)"
    )]
    Running(PathBuf),
    #[error("{path}: cannot {doing}: {source}", path = path.display())]
    Io {
        path: PathBuf,
        doing: &'static str,
        source: io::Error,
    },
}

/// The lock of a folder, held until this is dropped or the process ends.
#[derive(Debug)]
pub struct FolderLock(#[expect(dead_code, reason = "the lock is held by the open file")] File);

/// Locks a node's folder, unless another process holds the lock.
#[expect(clippy::disallowed_methods, reason = "it locks real processes out")]
pub fn lock(folder: &Path) -> Result<FolderLock, FolderError> {
    let path = folder.join(LOCK_FILE);
    // Whoever can open the file can lock it, and keep the node from starting.
    let file = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(&path);
    let file = file.and_then(|file| close_to_others(&path).map(|()| file));
    let file = file.map_err(cannot(&path, "open"))?;
    match file.try_lock() {
        Ok(()) => Ok(FolderLock(file)),
        Err(TryLockError::WouldBlock) => Err(FolderError::Running(path)),
        Err(TryLockError::Error(source)) => Err(FolderError::Io {
            path,
            doing: "lock",
            source,
        }),
    }
}

/// What a node that starts now knows of its promises. On a first start, this syncs the file
/// `started` before it returns. If that fails, the node must not vote.
pub fn disk_history(
    folder: &Path,
    first_start: bool,
    words: &str,
) -> Result<DiskHistory, FolderError> {
    let path = folder.join(STARTED_FILE);
    if !first_start || file_system::try_exists(&path).map_err(cannot(&path, "look for"))? {
        return Ok(DiskHistory::LostDisk);
    }
    write_atomically(folder, STARTED_FILE, format!("{words}\n").as_bytes())?;
    Ok(DiskHistory::Fresh)
}

/// Shows that a new node was no member when it said that it is ready, and has not run since. A
/// member without this file and without a journal may have voted, and lost its disk.
const NEVER_RAN_FILE: &str = "never-ran";

pub(crate) fn never_ran(folder: &Path) -> bool {
    file_system::exists(&folder.join(NEVER_RAN_FILE))
}

pub(crate) fn mark_never_ran(folder: &Path) -> Result<(), FolderError> {
    write_atomically(folder, NEVER_RAN_FILE, &[])
}

/// Call this before the node takes its first step.
pub(crate) fn unmark_never_ran(folder: &Path) -> Result<(), FolderError> {
    if !never_ran(folder) {
        return Ok(());
    }
    let path = folder.join(NEVER_RAN_FILE);
    let removed = file_system::remove_file(&path).and_then(|()| file_system::sync_folder(folder));
    removed.map_err(cannot(&path, "remove"))
}

/// After a power cut the file is there in full, or not at all. It is on disk when this returns.
pub(crate) fn write_atomically(folder: &Path, name: &str, bytes: &[u8]) -> Result<(), FolderError> {
    file_system::replace_shared(folder, name, bytes).map_err(cannot(&folder.join(name), "write"))
}

pub(crate) fn cannot(path: &Path, doing: &'static str) -> impl FnOnce(io::Error) -> FolderError {
    let path = path.to_owned();
    move |source| FolderError::Io {
        path,
        doing,
        source,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_node_starts_for_the_first_time_once_and_only_if_its_launcher_says_so() {
        let folder = tempfile::tempdir().unwrap();
        let start = |first| disk_history(folder.path(), first, "node 0").unwrap();
        // An empty folder may be a lost one.
        assert_eq!(start(false), DiskHistory::LostDisk);
        assert_eq!(start(true), DiskHistory::Fresh);
        assert_eq!(start(true), DiskHistory::LostDisk, "it has run");
        assert_eq!(start(false), DiskHistory::LostDisk);
        disk_history(&folder.path().join("none"), true, "")
            .expect_err("without a synced file there is no first start");
    }

    #[test]
    fn only_one_process_can_lock_a_directory() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(LOCK_FILE);
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let held = lock(folder.path()).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "others cannot lock it");
        let error = lock(folder.path()).expect_err("locked").to_string();
        assert!(error.contains("another process runs this node"), "{error}");
        drop(held);
        lock(folder.path()).unwrap();
    }
}
