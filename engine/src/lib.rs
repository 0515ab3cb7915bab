//! Replicated state machines that bear lying nodes, in two message delays.
//!
//! # Use it
//!
//! To replicate a state machine implement [`StateMachine`](execution::state_machine::StateMachine) and give it to a
//! [`Node`](node::Node):
//!
//! ```no_run
//! use twostep_engine::execution::key_value::KeyValue;
//! use twostep_engine::node::{Node, NodeConfig};
//!
//! let config = NodeConfig::load("net/node-0/config.toml".as_ref(), &[])?;
//! Node::builder(config).build(KeyValue::default())?.run()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! To call it connect a [`Client`](client::Client):
//!
//! ```no_run
//! # async fn call() -> Result<(), Box<dyn std::error::Error>> {
//! use twostep_engine::client::Client;
//! use twostep_engine::node::ClientFolder;
//!
//! let folder = ClientFolder::load("net/client-0".as_ref())?;
//! let client = Client::connect(folder.options()?).await?;
//! let committed = client.session().await?.call("an operation").await?;
//! # Ok(()) }
//! ```
//!
//! # Read it
//!
//! [`guide::protocol`] is the specification, [`guide::leader_change`] a tour, and [`guide::glossary`] translates from PBFT and Raft.
//! The five rules of the protocol:
//!
//! | rule | where | in one sentence |
//! |---|---|---|
//! | propose | [`protocol::ordering::proposer`] | the leader puts waiting bundles into the next decree |
//! | vote | [`protocol::ordering::acceptor`] | one value per regency and decree: open, planned and authentic |
//! | learn | [`protocol::ordering::learner`] | enough equal votes (decree, regency, value) decide |
//! | report | [`protocol::regency_change`] | an acceptor tells every vote, and never votes in a lower regency again |
//! | select | [`quorum`] | a new leader proposes again what the reports may hide |
//!
//! [`quorum`] has the thresholds of all fault models: the one place in which the modes differ.
//!
//! # Change it
//!
//! ```text
//! types → quorum → configuration → message → machine → protocol → execution, journal → client, node
//! ```
//!
//! [`protocol`] is pure: a host steps it through [`machine::Machine`]. [`node`] hosts it over real links and disks, and the simulator
//! hosts the same code over virtual ones.

pub mod client;
pub mod discovery;
pub mod disk;
mod encoder;
pub mod execution;
pub mod guide;
pub mod journal;
pub mod node;
#[cfg(feature = "passive")]
pub mod passive;
#[cfg(feature = "store")]
pub mod store;
mod wall_clock;

pub use twostep_protocol::{
    clients, configuration, machine, message, protocol, quorum, timing, types,
};
