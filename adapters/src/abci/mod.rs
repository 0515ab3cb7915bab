//! An application that speaks ABCI 2.0 (CometBFT 0.38) as the state machine of a learner.
//! `docs/abci.md` is the page for its users.
//!
//! ```text
//! gateway ─► CheckTx ─► the mempool of each learner
//! the maker ─► PrepareProposal ─► ProcessProposal at each learner ─► a quorum's approvals ─► the order
//! decree ─► FinalizeBlock ─► on another thread: block store ─► Commit ─► gateways
//! ```
//!
//! The learner's state is its block store: the newest snapshot of the application, and all blocks
//! since then with their results. The application follows the store.
//!
//! | who restarts | what happens |
//! |---|---|
//! | the application | Info tells its height, and it gets the blocks above that |
//! | the node | it repeats its journal, and takes the results of known blocks from the store |
//!
//! The store has a block before the application commits it. So the application is never ahead of the store.

#![cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "the gateway uses it")
)]

mod application;
pub(crate) mod block;
mod checker;
mod connection;
pub(crate) mod consensus;
mod desk;
pub(crate) mod direct;
mod driver;
mod envelope;
mod error;
mod executing;
mod fate;
mod gateway_blocks;
pub(crate) mod genesis;
mod genesis_file;
mod health;
mod image;
pub(crate) mod index;
mod locks;
mod machine;
mod maker;
pub(crate) mod mempool;
mod options;
mod origins;
mod progress;
pub(crate) mod proposal;
mod proposing;
pub(crate) mod query;
mod reads;
mod requests;
mod responder;
mod response;
mod room;
pub(crate) mod round;
mod shared;
mod store;
mod submitting;
mod turns;
mod unfinished;

pub use self::error::OptionsError;
pub use self::fate::{BlockFate, block_fate};
pub use self::machine::AbciMachine;
pub use self::options::AbciOptions;
