//! The node: a replica with its state machine over real links.
//!
//! ```text
//!  config.toml, TWOSTEP_*, flags ──► NodeConfig ──► Node::builder(config).build(state machine) ──► run()
//!
//!  links ◄──► event loop { replica, session table, state machine } ◄── queue ◄── control.sock
//! ```
//!
//! With one lane, one loop has the links, orders and executes. With `--lanes N`, N loops share the
//! links, one orders and one executes.
//!
//! The sources are in `setup/`, `observe/`, `order/`, `lifecycle/`, `links/`, `host/`, `lanes/` and `program/`. Each uses only those before it.
//!
//! | module | what |
//! |---|---|
//! | [`cluster`] | the cluster file, which all nodes and clients share |
//! | [`client_folder`] | the folder of a client |
//! | [`tunables`] | the options of one node: key, variable and flag from one table |
//! | [`config`] | reads a node's file, then the variables, then the flags |
//! | [`testnet`] | makes the folders of a new cluster |
//! | [`folder`] | locks the node's folder; tells a first start from a lost disk without a journal |
//! | [`durable`] | opens the journal and restores the replica from it |
//! | [`backup`] | copies and checks a snapshot; begins a new cluster with it |
//! | [`control`] | the control socket, and how to ask it |
//! | [`status`] | the answer to `status` |
//! | [`mod@file`] | reads TOML; its errors name the line and the nearest key |
//!
//! ```no_run
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use twostep_engine::store::key_value::KeyValue;
//! use twostep_engine::node::{Node, NodeConfig};
//!
//! let config = NodeConfig::load("demo/node-0/config.toml".as_ref(), &[])?;
//! let node = Node::builder(config).first_start(true).build(KeyValue::new())?;
//! let stopper = node.stopper(); // ends the node from any thread
//! node.run()?;
//! # Ok(())
//! # }
//! ```
//!
//! With `durability = "sync"`, the default, the node syncs its [journal](crate::journal) before it
//! sends anything that depends on it. All nodes may crash at any instruction and recover by
//! themselves. With `memory` the node writes nothing to disk. A node that starts again has lost its
//! disk, and a power cut of more than f nodes loses the order.

#![deny(missing_docs)]
#![expect(
    clippy::disallowed_types,
    reason = "the node is a host: clocks, threads and sockets are its business"
)]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use thiserror::Error;
use tracing::info;
use twostep_crypto::{KeyError, WeakKey};
use twostep_net::{NetError, WakeUp};

use crate::configuration::Outdated;
use crate::execution::state_machine::StateTrouble;
use crate::journal::{JournalError, start_without};
use crate::protocol::RestoreError;

mod builder;
pub(crate) mod host;
mod lanes;
pub(crate) mod lifecycle;
pub(crate) mod links;
pub(crate) mod observe;
pub(crate) mod order;
#[cfg(feature = "program")]
pub mod program;
pub(crate) mod setup;

pub use builder::NodeBuilder;
pub use host::hosted::Hosted;
pub use host::report::cpu_seconds;
pub(crate) use host::report::resident_bytes;
pub use lifecycle::durable::StatePlace;
#[cfg(feature = "program")]
pub(crate) use lifecycle::inheritance::Program;
pub use lifecycle::newcomer::Newcomer;
pub use lifecycle::{backup, durable, migration, testnet};
pub use links::descriptors::raise_limit as raise_descriptor_limit;
pub use observe::control::OPS_CONNECTIONS_MAX;
#[cfg(feature = "ops")]
pub use observe::ops;
pub use observe::stall::Stall;
pub use observe::status::NodeStatus;
pub use observe::{control, orders, overview, status, testing};
pub use setup::client_folder::ClientFolder;
pub use setup::cluster::{ClusterFile, check_format, roles_in_words};
pub use setup::config::NodeConfig;
pub(crate) use setup::machine_record;
pub use setup::remote_cluster::{FetchError, RemoteCluster};
pub use setup::tunables::NodeOptions;
pub use setup::{client_folder, cluster, config, file, folder, tunables, units};

/// Why a node cannot start or go on.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum NodeError {
    #[error(transparent)]
    Folder(#[from] setup::folder::FolderError),
    #[error(transparent)]
    Control(#[from] observe::control::ControlError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(
        "{journal}: {why}; the node must not start from it; {advice}",
        journal = journal.display(), advice = start_without(journal)
    )]
    Restore { journal: PathBuf, why: RestoreError },
    #[error(transparent)]
    Address(#[from] setup::file::FileError),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(transparent)]
    Backup(#[from] lifecycle::backup::BackupError),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    State(#[from] StateTrouble),
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    #[error("{cluster}: a client's public key cannot be used: {source}", cluster = cluster.display())]
    Client { cluster: PathBuf, source: WeakKey },
    #[error(transparent)]
    Newcomer(setup::client_folder::ClientFolderError),
    #[error("cannot join the cluster: {0}")]
    Join(String),
}

impl NodeError {
    /// Whether another process has the node's address. A launcher that chose the address may then
    /// choose another one.
    pub fn is_address_in_use(&self) -> bool {
        matches!(self, NodeError::Net(NetError::AddressInUse(_)))
    }
}

/// A node that listens. It takes part in the protocol once it [runs](Node::run).
pub struct Node {
    work: Box<dyn FnOnce() -> Result<(), NodeError>>,
    identification: host::replica_host::Identification,
    stopper: Stopper,
    _control: observe::control::Server,
    _lock: setup::folder::FolderLock,
}

impl Node {
    /// Begins with a configuration.
    pub fn builder(config: NodeConfig) -> NodeBuilder {
        NodeBuilder::new(config)
    }

    /// The address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.identification.listen
    }

    /// A handle that ends the node from any thread.
    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Takes part until it is stopped, or until a loop or the state machine fails.
    pub fn run(self) -> Result<(), NodeError> {
        (self.work)()?;
        info!("node {} ends", self.identification.node);
        Ok(())
    }
}

/// Ends a node, from any thread.
#[derive(Clone, Debug)]
pub struct Stopper {
    stopping: Arc<AtomicBool>,
    waker: WakeUp,
}

impl Stopper {
    /// Makes [`Node::run`] return after its turn.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.waker.wake();
    }
}
