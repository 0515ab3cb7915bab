//! Why a file proves nothing.

use std::io;

use thiserror::Error;
use twostep_crypto::ClusterId;

use crate::types::Decree;

/// Why a file proves nothing.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum Refuted {
    #[error("this file is not a proof")]
    NoProof,
    #[error("the proof is cut short")]
    Cut,
    #[error(
        "the proof belongs to the cluster {0}, not to the one with the given id; or that id is the \
         anchor of an epoch that the proof does not reach"
    )]
    OtherCluster(ClusterId),
    #[error("the proof was altered: {0}")]
    Altered(&'static str),
    #[error(
        "decree {0} has a compressed batch, and the proof does not say whether that was appended; ask for a proof with marks, which release 0.5.0 writes"
    )]
    Unmarked(Decree),
    /// The kind `Unsupported` means that the proof has a newer format than this release reads.
    #[error("cannot read the proof: {0}")]
    Io(io::Error),
}

impl From<io::Error> for Refuted {
    fn from(error: io::Error) -> Refuted {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Refuted::Cut,
            _ => Refuted::Io(error),
        }
    }
}
