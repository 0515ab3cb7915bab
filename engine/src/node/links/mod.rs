//! The sockets of a node: where it listens, whom it lets in, and how it finds the others.

pub mod client_links;
pub mod descriptors;
pub mod faults;
pub mod line_limit;
pub mod link_change;
pub mod listening;
pub mod node_discovery;
pub mod own_name;
mod prober;
pub mod report;
