//! Hosts a replica: its startup, its turns, its control requests and its changes of epoch.
//!
//! ```text
//!  bytes ──► decode ──► step ──► effects ─┬─ send ────► Links
//!                        ▲                ├─ store ───► journal ────► Stored, in a later turn (at once without a journal)
//!                        │                ├─ deliver ─► Execution ──► Executed, at once or later
//!                        └── fed back ◄───┴─ ask ─────► Execution ──► Found, at once or later
//! ```
//!
//! A loop passes the host what its [`Links`](ports::Links) receive, and then ends the turn. The
//! host gets clocks and background work from [`crate::platform`], and files from [`crate::disk`].
//! So a node with one lane, one with several and one in the simulator run the same code.

mod archive_questions;
mod base_snapshot;
mod change_log;
mod client_pauses;
pub mod control;
mod crowd_watch;
mod effects;
pub mod execution;
mod gating;
mod hindrances;
pub mod hosted;
mod journaling;
mod list_watch;
mod messages;
mod outcome;
mod peer_watch;
pub mod ports;
mod progress;
pub mod replica_host;
pub mod report;
mod settled_decree;
mod sleep;
mod snapshots;
pub mod start;
pub mod status_collector;
mod succession;
mod tasks;
mod turn;
