//! Why a mirror ends.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::client::{ConnectError, FollowError};
use crate::node::client_folder::ClientFolderError;
use crate::node::folder::FolderError;
use crate::order::replay::ReplayError;

/// Why a [`Mirror`](super::Mirror) cannot go on.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum MirrorError {
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Client(#[from] ClientFolderError),
    #[error("{}: {why}{}", .path.display(), advice(.why))]
    File { path: PathBuf, why: io::Error },
    #[error("{}: another mirror or a node runs in this directory", .0.display())]
    Running(PathBuf),
    #[error(
        "{}: this is the state of another cluster; one that was restored from a backup has a new \
         order. Choose an empty directory",
        .0.display()
    )]
    OtherCluster(PathBuf),
}

fn advice(why: &io::Error) -> &'static str {
    match why.kind() {
        io::ErrorKind::InvalidData => {
            ". Check that this is the state machine of the nodes. If you delete the file, the mirror fetches a snapshot"
        }
        _ => "",
    }
}

impl MirrorError {
    pub(super) fn file(path: &Path) -> impl FnOnce(io::Error) -> MirrorError + use<> {
        let path = path.to_owned();
        |why| MirrorError::File { path, why }
    }

    pub(super) fn of_lock(folder: &Path) -> impl FnOnce(FolderError) -> MirrorError {
        |error| match error {
            FolderError::Running(_) => MirrorError::Running(folder.to_owned()),
            error => MirrorError::Client(error.into()),
        }
    }
}
