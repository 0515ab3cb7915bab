//! What a node tells operators and their tools.

pub mod control;
pub mod public_pages;
pub mod refused_time;
pub mod stages;
pub mod stall;
pub mod status;
pub mod timeline;
