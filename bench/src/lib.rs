//! The load generator and the benchmarks of `twostep`.
//!
//! [`run`] drives a cluster through real links, with one loop in the calling thread. It runs any
//! number of sessions, each with a pipeline of calls. In a closed loop a call begins when another
//! one ends. In an open loop calls begin at a rate, whatever the cluster does; latency counts from
//! the *intended* time, so that a stall shows in the percentiles.
//!
//! It checks the cluster. Every call increments its session's own key, so the replies of a session
//! are 1, 2, 3, … exactly if each operation was executed once; [`exactly_once`] checks the values.
//! A `get` at the end finds executions that no reply told of. [`run_on_keys`] puts and reads
//! many keys instead, and checks only each reply. [`run_many`] plays many clients on the one thread.
//!
//! | file | what |
//! |---|---|
//! | [`config`] | the load to make |
//! | `driver` | opens sessions, makes the calls of any workload, drains, reads back |
//! | [`load`] | the loads of `twostep bench` |
//! | `producing`, `following` | appends through the public `Producer`; the follower that times and checks them |
//! | `payload` | what those appends contain: zeros, random bytes or JSON events |
//! | [`keys`] | puts and reads on many keys, for [`fill`] and [`run_on_keys`] |
//! | [`exactly_once`] | gaps and duplicates of one session |
//! | [`mixed_load`] | a load for `chaos`: many kinds of operations on few keys |
//! | [`pending_calls`], [`history`] | the calls that have not ended, and the history of all |
//! | [`report`] | the results, field by field |
//! | [`page`] | a report as one page of HTML |
//! | [`baseline`] | what the message pattern alone costs, over the same links |
//! | [`in_memory`] | a cluster in one thread, for benchmarks, the baseline and the count of allocations |
//! | `launcher` | child processes and free ports, for the lab, the tests and the test network |
//!
//! The benchmarks in `benches/` measure the parts one by one, and a cluster over loopback
//! (`cluster`). `cargo test --benches` runs each of them once.

#[doc(hidden)]
pub mod __private;
pub mod baseline;
pub mod config;
mod driver;
pub mod exactly_once;
mod following;
pub mod history;
pub mod in_memory;
pub mod keys;
mod launcher;
pub mod load;
mod load_error;
pub mod mixed_load;
pub mod page;
mod payload;
pub mod pending_calls;
mod producing;
pub mod report;
mod stages;

pub use config::LoadConfig;
pub use keys::KeySpace;
pub use load::{fill, run, run_as, run_many, run_on_keys};
pub use load_error::LoadError;
pub use report::{LoadReport, Sample};
