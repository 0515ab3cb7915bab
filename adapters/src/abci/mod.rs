//! An application that speaks ABCI 2.0 (CometBFT 0.38) as the state machine of a learner.
//! `docs/abci.md` is the page for its users.
//!
//! ```text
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

mod application;
pub(crate) mod block;
mod connection;
mod error;
mod fate;
pub(crate) mod genesis;
mod image;
mod machine;
mod store;

pub use self::error::OptionsError;
pub use self::fate::{BlockFate, block_fate};
pub use self::machine::{AbciMachine, AbciOptions};
