//! Real nodes and clients, as threads of one process.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the tests host nodes on threads, and choose free ports"
)]

mod cancelling;
mod changed_files;
mod client;
#[path = "../cluster/mod.rs"]
mod cluster;
mod late_answers;
mod producer;
mod programs;
mod shared_identity;
