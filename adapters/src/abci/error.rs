//! What can go wrong with an application.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// Why a node cannot start with an application.
#[derive(Debug, Error)]
pub enum OptionsError {
    /// The option `abci` is no address.
    #[error("abci: expected tcp://HOST:PORT or unix:///PATH, found {0:?}")]
    Address(String),
    /// `genesis.json` or `app_state.json` exists, and cannot be read or is malformed.
    #[error("cannot read {0}: {1}")]
    AppState(PathBuf, io::Error),
}

/// The node tries again after each of these, except the last two.
#[derive(Debug, Error)]
pub enum AbciError {
    #[error("{0}; check that it runs")]
    Connection(#[from] io::Error),
    #[error("no answer in time; check whether it hangs")]
    Timeout,
    #[error("{0}; check that it speaks ABCI 2.0")]
    Nonsense(String),
    #[error("it reports {0:?}")]
    Exception(String),
    #[error("{0}")]
    NeedsRestart(String),
    #[error("it refuses InitChain: {0:?}")]
    RefusedGenesis(String),
    #[error("other nodes have signed the next block, and {0} and its application")]
    OtherGenesis(&'static str),
    #[error(
        "neither its answer to InitChain nor genesis.json names a validator with an Ed25519 key"
    )]
    NoValidator,
    #[error("{0}; delete the data of the application, and restart the application")]
    OtherState(String),
    #[error(
        "DIVERGED: {0}. To fix it, move away or delete the data of the application, and start the \
         right release"
    )]
    Diverged(String),
    #[error(transparent)]
    Store(#[from] redb::Error),
    #[error("the node ends")]
    Interrupted,
}

impl AbciError {
    pub fn diverged(height: i64) -> AbciError {
        AbciError::Diverged(format!(
            "its results after block {height} differ from those that the other nodes have certified"
        ))
    }

    pub fn ahead(height: i64) -> AbciError {
        AbciError::OtherState(format!(
            "it is at height {height}, but this node lacks these results"
        ))
    }

    pub fn closed() -> AbciError {
        io::Error::other("it closed the connection").into()
    }

    /// Whether nothing listens at the application's address.
    pub fn is_refused_connection(&self) -> bool {
        matches!(self, AbciError::Connection(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}
