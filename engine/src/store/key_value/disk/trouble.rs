//! The first failure of a store on disk.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use crate::disk::newer;
use crate::execution::state_machine::{StateTrouble, TroubleKind};

/// The first failure, shared by the store and its threads.
#[derive(Clone)]
pub(super) struct Trouble {
    path: Arc<PathBuf>,
    first: Arc<OnceLock<StateTrouble>>,
    /// The error of the disk behind all later ones.
    pub cause: Arc<OnceLock<io::Error>>,
}

impl Trouble {
    pub fn of(path: PathBuf) -> Trouble {
        Trouble {
            path: Arc::new(path),
            first: Arc::default(),
            cause: Arc::default(),
        }
    }

    pub fn get(&self) -> Option<StateTrouble> {
        self.first.get().cloned()
    }

    /// Notes a failure and returns the first one.
    pub fn note(&self, doing: &str, why: &io::Error) -> StateTrouble {
        let why = self.cause.get().unwrap_or(why);
        let new = || StateTrouble {
            kind: match why.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => TroubleKind::Full,
                io::ErrorKind::InvalidData => TroubleKind::Damaged,
                _ => TroubleKind::Failing,
            },
            what: format!("{}: cannot {doing}", self.path.display()),
            why: why.to_string(),
        };
        self.first.get_or_init(new).clone()
    }
}

/// The I/O error behind an error of the database.
pub(super) fn io_error(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        // The database also calls a file of a newer format corrupted.
        redb::Error::Corrupted(why) if why.contains("format version") => newer::error(),
        error @ redb::Error::Corrupted(_) => io::Error::new(io::ErrorKind::InvalidData, error),
        error => io::Error::other(error),
    }
}
