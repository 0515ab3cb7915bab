//! What a node tells operators and their tools.

pub(crate) mod chain_progress;
pub(crate) mod consumers;
pub mod control;
pub mod findings;
pub(crate) mod gateway_links;
pub(crate) mod growing_lag;
pub(crate) mod memory;
#[cfg(feature = "ops")]
pub mod ops;
pub mod orders;
pub mod overview;
pub(crate) mod peer_reports;
pub mod public_pages;
pub mod refused_time;
pub(crate) mod safe_to_stop;
pub(crate) mod space;
pub mod stages;
pub mod stall;
pub mod status;
pub(crate) mod storage;
pub mod testing;
pub mod timeline;
pub(crate) mod usage;
pub(crate) mod verdict;
pub(crate) mod vote_ahead;
pub(crate) mod watchdog;
