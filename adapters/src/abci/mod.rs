//! An application that speaks ABCI 2.0 (CometBFT 0.38) as the state machine of a learner.
//! `docs/abci.md` is the page for its users.
//!
//! ```text
//! gateway ─► CheckTx ─► mempool ─► PrepareProposal ─► ProcessProposal ─► f+1 signatures ─► the order
//! decree ─► session table ─► FinalizeBlock ─► block store ─► Commit ─► replies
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
mod connection;
pub(crate) mod consensus;
pub(crate) mod direct;
mod driver;
mod error;
mod fate;
pub(crate) mod genesis;
mod genesis_file;
mod image;
pub(crate) mod index;
mod machine;
pub(crate) mod mempool;
mod options;
mod origins;
pub(crate) mod proposal;
mod proposing;
pub(crate) mod query;
mod requests;
mod responder;
mod shared;
mod store;
mod unfinished;

pub use self::error::OptionsError;
pub use self::fate::{BlockFate, block_fate};
pub use self::machine::AbciMachine;
pub use self::options::AbciOptions;
