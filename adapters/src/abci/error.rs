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
    /// The file with the first state exists, and cannot be read.
    #[error("cannot read {0}: {1}")]
    AppState(PathBuf, io::Error),
}

/// The node tries again after each of these, except the last two.
#[derive(Debug, Error)]
pub(super) enum AbciError {
    #[error("{0}; check that it runs")]
    Connection(#[from] io::Error),
    #[error("no answer in time; check whether it hangs")]
    Timeout,
    #[error("{0}; check that it speaks ABCI 2.0")]
    Nonsense(String),
    #[error("it reports {0:?}")]
    Exception(String),
    #[error("it failed in a block ({0}); restart it, with a program that takes the block")]
    NeedsRestart(String),
    #[error("{0}; delete the data of the application, and restart the application")]
    OtherState(String),
    #[error(transparent)]
    Store(#[from] redb::Error),
    #[error("the node ends")]
    Interrupted,
}
