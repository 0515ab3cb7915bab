//! Serves the order to Kafka's clients, as one topic with one partition. `docs/kafka.md` is the manual,
//! and `engine/docs/groups.md` has the replicated state.
//!
//! ```text
//!                                    ┌─► producing ─► the sequencer of named producers
//! socket ─► sasl ─► connection ─► api ┼─► fetching ──► the shared tail, or a follower of its own
//!                                    ├─► groups ────► lease
//!                                    └─► metadata, topics
//! ```
//!
//! All connections run on the gateway's one thread, because the sequencer and the shared tail rely on
//! tasks that take turns.

mod address;
mod api;
mod broker;
mod connection;
mod coordinator;
mod fetching;
mod groups;
mod lease;
mod memory;
mod metadata;
mod metrics;
mod offsets;
mod producing;
mod records;
mod requirements;
mod sasl;
mod service;
mod socket;
mod tls;
mod topics;
mod turn;

pub use self::address::Address;
pub use self::service::{KafkaOptions, KafkaService};
pub use self::tls::Tls;
