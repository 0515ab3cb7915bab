//! Paxos on storage that only stores: no server of ours runs anywhere.
//!
//! ```text
//! Lock ─► Log, whose last entry is a register ─► Leader ─► 2f+1 × Memory
//!                                                             ├─ with conditional writes: a folder, an object store
//!                                                             └─ Leased: plain reads and writes under a lease
//! ```
//!
//! Each user is a leader, and carries out the steps of the acceptors itself, with one conditional
//! write each. Any number of leaders may run, and stop between any two calls. f memories may be
//! gone. None may lie, or lose a part of what it holds.
//!
//! *Cost.* Twelve calls to each memory for an entry, one after the other. Nothing is ever deleted.
//!
//! *Source.* Lampson, *Consensus*: "Compare-and-swap agents" and "Leases". We deviate twice. A query
//! needs `next < n`, so only one leader wins a round, and rounds need no names of leaders. A command
//! needs only `next ≤ n`, as in mode `crash`, so an agent that missed the query can still vote.

#![deny(missing_docs)]
#![expect(
    async_fn_in_trait,
    reason = "callers know the types, and so whether the futures are Send"
)]

mod agent;
mod clock;
mod folder;
mod leader;
mod leased;
mod lock;
mod log;
mod memory;

pub use self::agent::AgentState;
pub use self::clock::{Clock, SystemClock};
pub use self::folder::FolderMemory;
pub use self::leader::{Leader, PassiveError};
pub use self::leased::{Leased, PlainMemory};
pub use self::lock::Lock;
pub use self::log::Log;
pub use self::memory::{Memory, Versioned, in_time};

#[cfg(test)]
mod leader_tests;
