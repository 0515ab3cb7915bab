//! Replicated state machines that tolerate lying nodes, and commit in two message delays.
//!
//! - All correct replicas execute the same operations in the same order, whatever f nodes do. Four nodes tolerate one.
//! - A committed call was executed exactly once. It survives a power cut of all nodes.
//! - A client believes a reply only if f+1 replicas give it.
//! - Calls and fresh reads are linearizable.
//! - The cluster makes progress while at most f nodes are down or lie, and the others reach each other in time.
//!
//! # A counter
//!
//! This is `src/main.rs` of a whole program. It needs Linux, `twostep-engine`, `serde` with the feature `derive`, and
//! `tokio` with `rt`.
//!
//! ```no_run
//! use std::{env, error::Error, process::ExitCode};
//!
//! use serde::{Deserialize, Serialize};
//! use twostep_engine::{Application, Client, ClientFolder, Context, Node, Replicated, decode, encode};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter(i64);
//!
//! impl Application for Counter {
//!     type Operation = i64;
//!     type Question = ();
//!     type Reply = i64;
//!
//!     fn execute(&mut self, _: &Context, by: i64) -> i64 {
//!         self.0 = self.0.wrapping_add(by);
//!         self.0
//!     }
//!
//!     fn query(&self, (): ()) -> i64 {
//!         self.0
//!     }
//! }
//!
//! async fn add(folder: &str, by: i64) -> Result<i64, Box<dyn Error>> {
//!     let client = Client::connect(ClientFolder::load(folder.as_ref())?.options()?).await?;
//!     let committed = client.session().await?.call(encode(&by)).await?;
//!     Ok(decode::<Counter>(&committed.reply)?)
//! }
//!
//! fn main() -> Result<ExitCode, Box<dyn Error>> {
//!     let words: Vec<String> = env::args().skip(1).collect();
//!     match &words[..] {
//!         [command, folder, by] if command == "add" => {
//!             let runtime = tokio::runtime::Builder::new_current_thread().build()?;
//!             println!("{}", runtime.block_on(add(folder, by.parse()?))?);
//!             Ok(ExitCode::SUCCESS)
//!         }
//!         flags => Ok(Node::main(flags, Replicated(Counter::default()))),
//!     }
//! }
//! ```
//!
//! [`Node::main`] gives it the flags, the log, the signals and the metrics of `twostep node`. The command
//! `twostep` of the package `twostep-tools` makes the keys and folders; the next steps that it prints are for its own store.
//! If your package is called `counter`:
//!
//! ```sh
//! cargo build
//! twostep testnet --f 1 --dir demo --clients 1
//! for k in 0 1 2 3; do target/debug/counter --config demo/node-$k/config.toml --ops 127.0.0.1:910$k & done
//! target/debug/counter add demo/client-0 5                          # 5
//! curl -s http://127.0.0.1:9100/metrics | grep twostep_executed     # also /readyz, and a live page at /
//! kill $(jobs -p); wait
//! ```
//!
//! For a large state, or one with an encoding of its own, implement [`StateMachine`] in place of [`Application`].
//! [`Client::read`] reads without an order, and [`Client::follow`] streams the order.
//!
//! # How a call can end
//!
//! | [`Session::call`] returns | executed? | then |
//! |---|---|---|
//! | [`Committed`] | once | use the reply |
//! | [`CallError::ReplyGone`] | once | the replicas do not have the reply any more: read the state |
//! | [`CallError::Refused`], [`CallError::Rejected`] | never | remove the cause that the error names |
//! | [`CallError::Busy`] | never | it found no room on the links before its deadline: call less, or again |
//! | [`CallError::Unknown`] | perhaps | [`Session::call_again`] repeats it under its number. A new call could execute it twice |
//! | [`CallError::Stopped`] | perhaps | the client has ended, or the session of a repeat: connect again, and read the state |
//!
//! # Test a state machine
//!
//! It must be deterministic: no clock, no randomness, no iteration over a hash map. The package `twostep-sim` runs it in
//! simulated clusters with crashes and snapshots. It names the seed and the operation after which two replicas differ.
//!
//! ```text
//! #[test]
//! fn all_replicas_agree() -> Result<(), twostep_sim::Finding> {
//!     let draw = |random: &mut twostep_sim::Random| encode(random.pick(&[1, -7, i64::MAX]));
//!     twostep_sim::simulate(0..10, Replicated::<Counter>::default, draw)
//! }
//! ```
//!
//! # Features
//!
//! All are on by default.
//!
//! | feature | adds |
//! |---|---|
//! | `program` | [`Node::main`] and [`NodeArgs`]. Without it, [`Node::builder`] runs a node that leaves signals and log to you |
//! | `ops` | the flag `--ops`: `/metrics`, `/healthz`, `/readyz` and the live page |
//! | `store` | [`store`]: a key-value store with leases, locks and caches |
//! | `passive` | [`passive`]: a log and locks on three folders or buckets, without nodes |
//!
//! [`guide`] has the specification, and a glossary for readers who know PBFT or Raft. A *decree* is their slot.

#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        reason = "unit tests run outside the simulator"
    )
)]

#[doc(hidden)]
pub mod __private;
mod body_coding;
#[doc(hidden)]
pub mod client;
mod crowding;
#[doc(hidden)]
pub mod discovery;
#[doc(hidden)]
pub mod disk;
mod encoder;
mod equal_answers;
#[doc(hidden)]
pub mod execution;
mod first_release;
pub mod guide;
mod hindrance;
#[doc(hidden)]
pub mod journal;
mod mirror;
#[doc(hidden)]
pub mod node;
#[doc(hidden)]
pub mod order;
#[cfg(feature = "passive")]
pub mod passive;
mod platform;
pub mod proof;
mod serialization;
#[cfg(feature = "store")]
pub mod store;
mod wall_clock;

#[doc(inline)]
pub use twostep_protocol::types::{ClientId, Decree, Digest, NodeId, Seq, SessionId, Timestamp};
#[doc(hidden)]
pub use twostep_protocol::{
    clients, configuration, machine, message, protocol, quorum, timing, types,
};

#[doc(inline)]
pub use self::client::{
    Answer, AppendError, Appended, AppendedBatch, BadCursor, BatchError, CallError, CallRefused,
    Client, ClientOptions, ClientSetup, ClientTuning, Committed, ConnectError, ConsumerError,
    ConsumerPosition, Cursor, Delivery, FollowError, Follower, Freshness, OffsetError, OpenError,
    OrderEnds, OrderedDecree, OrderedOperation, OrderedRecord, PoolError, Producer, ProducerError,
    ReadError, Record, Rejection, SavedState, Session, SessionError, SessionPool, StreamStart,
    Transaction,
};
#[doc(inline)]
pub use self::execution::{
    releases::Releases,
    replicated::{Application, OtherTypes, Replicated, decode, encode},
    state_machine::{
        ChunkSource, Context, Invocation, SnapshotReader, StateMachine, StateTrouble, TroubleKind,
        Undo, Unsupported,
    },
};
#[doc(hidden)]
pub use self::first_release::*;
pub use self::mirror::{Mirror, MirrorError, MirrorHandle, MirrorStatus};
#[cfg(feature = "program")]
#[doc(inline)]
pub use self::node::program::NodeArgs;
#[doc(inline)]
pub use self::node::{
    ClientFolder, Node, NodeBuilder, NodeConfig, NodeError, NodeOptions, StatePlace, Stopper,
    client_folder::ClientFolderError,
    config::{ConfigError, Override},
};
#[doc(inline)]
pub use self::order::replay::ReplayError;
