//! The errors of a journal: the file, the position in it, and the next step for the operator.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::format::VERSION;

#[derive(Debug, Error)]
pub enum JournalError {
    #[error("{path}: cannot {doing}: {source}", path = path.display())]
    Io {
        path: PathBuf,
        doing: &'static str,
        source: io::Error,
    },
    #[error(
        "{path}: damaged at byte {offset}: {what}. Nothing of the journal was used; {advice}",
        path = path.display(), advice = start_without(folder_of(path))
    )]
    Damaged {
        path: PathBuf,
        offset: u64,
        what: String,
    },
    #[error(
        "{path}: missing, though other parts of the journal exist; {advice}",
        path = path.display(), advice = start_without(folder_of(path))
    )]
    Missing { path: PathBuf },
    #[error(
        "{path}: the journal of {found}, but this is {expected}. Put back the journal of this node. If it is lost, {advice}",
        path = path.display(), advice = start_without(folder_of(path))
    )]
    Foreign {
        path: PathBuf,
        found: String,
        expected: String,
    },
    #[error(
        "{path}: format {found}, but this program reads format {VERSION}; {advice}",
        path = path.display(), advice = other_format(*found)
    )]
    Version { path: PathBuf, found: u32 },
    #[error("{path}: already holds a journal", path = path.display())]
    Exists { path: PathBuf },
    #[error("cannot start a thread for the journal: {0}")]
    Thread(io::Error),
}

/// The scan ends its error with these words if a damaged manifest names a pruned segment. A variant
/// for that case would break programs that match [`JournalError`].
pub(super) const SEGMENT_IS_GONE: &str = "which is gone";

impl JournalError {
    /// Names the file, if the journal lacks one that its manifest needs.
    pub(crate) fn incompleteness(&self) -> Option<String> {
        match self {
            JournalError::Missing { path } => Some(format!("{}: missing", path.display())),
            JournalError::Damaged { path, what, .. } if what.ends_with(SEGMENT_IS_GONE) => {
                Some(format!("{}: {what}", path.display()))
            }
            _ => None,
        }
    }
}

fn other_format(found: u32) -> &'static str {
    if found > VERSION {
        "a newer release wrote this file, so run the version that wrote it"
    } else {
        "run the version that wrote it, or for format 2 `twostep migrate`"
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// What to do if the journal in this folder cannot be used. An older copy is no help: it lacks the
/// node's last promises.
pub(crate) fn start_without(folder: &Path) -> String {
    format!(
        "move the directory {} away and start the node: it rejoins by itself, as one that lost its \
         disk. At most f nodes can do so at a time",
        folder.display()
    )
}
