//! The loop that hosts a replica: its links, its effects, its way from epoch to epoch.

pub mod client_pauses;
pub mod descriptors;
pub mod effects;
pub mod epoch_resources;
pub mod faults;
mod journaling;
pub(super) mod line_limit;
pub mod link_change;
pub mod links;
pub mod node_discovery;
pub mod prober;
pub mod replica_host;
pub mod report;
pub mod single_loop;
pub mod sleep;
pub mod snapshots;
pub mod succession;
