//! Execution of decided batches: the session table, the state machine, and their snapshots.

pub(crate) mod append_batch;
pub(crate) mod append_keys;
pub(crate) mod changes;
pub(crate) mod cluster_request;
pub(crate) mod edits;
pub(crate) mod entries;
pub(crate) mod epoch_plan;
pub mod executor;
pub(crate) mod founding;
pub(crate) mod history;
pub(crate) mod key_question;
pub(crate) mod kind;
pub(crate) mod link;
mod management;
pub(crate) mod members;
pub(crate) mod meter;
pub mod notes;
pub mod null;
pub(crate) mod numbering;
pub(crate) mod offsets;
mod open_transactions;
pub(crate) mod producers;
pub mod recent;
pub(crate) mod records;
mod registry;
pub(crate) mod releases;
pub mod replicated;
pub mod responder;
pub(crate) mod retention;
pub mod safe_change;
pub mod session;
pub(crate) mod settings;
pub mod snapshot;
mod staging;
pub mod state_machine;
pub(crate) mod stream;
mod table_frame;
mod tentative_notes;
mod type_check;
pub(crate) mod usage;

#[cfg(feature = "store")]
pub use crate::store::key_value;
