//! Makes a new cluster from the folders of one of format 2 (`docs/migrating.md`).
//!
//! ```text
//!  snapshots ──► the newest certified one ──► its state ─────────────────────────┐
//!                        └──► its sessions ─┐                                    ├──► first state of the new cluster
//!  journals ───► the decrees above it ──────┴──► each operation that was executed ┘
//! ```
//!
//! The new learners execute those operations at their start, so this works for every state machine.
//! It only reads the old folders, and f of them may hold lies.

#![expect(clippy::disallowed_methods, reason = "no migration is simulated")]

mod decided;
mod folders;
mod journal;
mod sessions;
mod snapshot;

use std::path::{Path, PathBuf};
use std::{fs, io};

use thiserror::Error;
use twostep_crypto::PublicIdentity;

use self::folders::OldFolders;
use self::sessions::Sessions;
use super::backup::BACKUP_FOLDER;
use super::first_state::{self, FirstStateWriter};
use super::format2_requests;
use super::role_layout::RoleLayout;
use super::testnet::{self, TestnetError, TestnetPlan};
use crate::configuration::{Configuration, PROTOCOL_VERSION};
use crate::node::lifecycle::heritage::Heritage;
use crate::node::setup::folder::{FolderError, cannot};
use crate::types::{Decree, Digest};

/// What [`migrate`] made.
#[derive(Debug)]
#[non_exhaustive]
pub struct Migrated {
    /// The new cluster.
    pub configuration: Configuration,
    /// The decree of the old snapshot, if there was one.
    pub snapshot: Option<Decree>,
    /// How many later operations only the journals had.
    pub operations: u64,
    /// The clients that the new cluster knows, but whose folders were not there.
    pub absent_clients: Vec<PublicIdentity>,
}

/// Why no cluster was made.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum MigrationError {
    #[error("{0}: {1}")]
    Old(PathBuf, String),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    New(#[from] TestnetError),
}

/// Reads the cluster below `old`, and makes that of `plan` in `new`. The new one gets the old clients
/// and sizes. `warn` hears of each folder or snapshot that is left out.
pub fn migrate(
    old: &Path,
    new: &Path,
    plan: &mut TestnetPlan,
    warn: &mut dyn FnMut(String),
) -> Result<Migrated, MigrationError> {
    let unusable = |why: String| MigrationError::Old(old.to_owned(), why);
    if lies_within(new, old) {
        let why = format!(
            "{} lies within it; choose a new directory elsewhere",
            new.display()
        );
        return Err(unusable(why));
    }
    testnet::check_unused(new)?;
    let folders = OldFolders::open(old, warn).map_err(unusable)?;
    let snapshot = snapshot::newest(&folders, warn);
    let base = snapshot.as_ref().map(|snapshot| snapshot.decree);
    let decided = decided::above(&folders, base.unwrap_or_default()).map_err(unusable)?;

    fs::create_dir_all(new).map_err(cannot(new, "make"))?;
    let part = new.join("migration.part");
    let write = || -> io::Result<(Digest, u64)> {
        let mut writer = FirstStateWriter::create(&part)?;
        let mut sessions = Sessions::new(&folders.cluster.limits);
        if let Some(snapshot) = &snapshot {
            snapshot.read(&mut sessions, &mut writer)?;
        }
        let mut operations = 0;
        for (decree, body) in &decided {
            let body = body.read()?;
            let requests = format2_requests::all(&body).ok_or(io::ErrorKind::InvalidData)?;
            for request in sessions.execute(*decree, requests, folders.executes_duplicates) {
                writer.operation(*decree, &request)?;
                operations += 1;
            }
        }
        Ok((writer.finish()?, operations))
    };
    let mut make = || {
        let (root, operations) = write().map_err(cannot(&part, "copy the old state into"))?;
        plan.keep_sizes(&folders.cluster.limits);
        plan.backup = Some(root);
        let heritage = Heritage::at_version(PROTOCOL_VERSION);
        let cluster = (&*plan, RoleLayout::Shared, &heritage);
        let configuration = testnet::create_for(new, cluster, &folders.clients)?;
        for node in configuration.learners().iter() {
            let copy = testnet::node_folder(new, node).join(BACKUP_FOLDER);
            first_state::copy(&part, &copy).map_err(cannot(&copy, "write"))?;
        }
        let absent = folders.clients.iter().filter(|(_, keys)| keys.is_none());
        Ok(Migrated {
            configuration,
            snapshot: base,
            operations,
            absent_clients: absent.map(|(public, _)| *public).collect(),
        })
    };
    let made = make();
    let _ = fs::remove_file(&part);
    made
}

/// Whether `inner`, which need not exist yet, is `outer` or below it.
fn lies_within(inner: &Path, outer: &Path) -> bool {
    let inner = std::path::absolute(inner).unwrap_or_default();
    let existing = inner.ancestors().find_map(|path| path.canonicalize().ok());
    let both = existing.zip(outer.canonicalize().ok());
    both.is_some_and(|(inner, outer)| inner.starts_with(outer))
}
