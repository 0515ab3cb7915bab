//! The client: many sessions of one identity over one set of links (protocol.md sections 5.1 and
//! 5.2).
//!
//! ```text
//!  call ─► session ─┐                              ┌─► learners ─► matching ─┐
//!  call ─► session ─┼─► flush: a bundle ─► leader ─┘                         ├─► f+1 agree ─► done(outcome)
//!  call ─► session ─┘   time-out: signed, to all ───► learners ─► tally ─────┘
//! ```
//!
//! [`ClientCore`] computes: it takes calls, messages and the time, and returns messages and
//! outcomes through [`ClientEffects`]. It has no clock, socket or thread, so the simulator, the
//! load generator and the async client share it. [`host`] runs it over real links on one thread.
//! Programs use the [`facade`]: [`Client`], [`Session`] and futures.
//!
//! Reads need no order: all learners answer them directly ([`ClientCore::read`]).
//!
//! Every call ends in exactly one [`CallOutcome`]. f+1 distinct learners must agree on it, each
//! over its own link. So f liars cannot invent an outcome.

#![deny(missing_docs)]

pub(crate) mod appending;
pub(crate) mod backlog;
mod belief;
/// Has no items. Programs of earlier releases may name it.
pub mod bundling {}
pub mod call_history;
mod compressor;
pub(crate) mod consumers;
mod core;
mod cursor;
mod dates;
mod direct;
pub(crate) mod epochs;
mod extent;
pub mod facade;
mod fates;
mod follow_error;
mod follower;
pub(crate) mod following;
mod gathering;
mod handover;
mod held_question;
pub mod host;
mod hurry;
mod inbox;
mod late_replies;
mod learners;
mod lent_bundles;
mod long_wait;
mod matching;
mod notices;
mod offset_count;
pub(crate) mod offsets;
pub(crate) mod order_links;
mod order_questions;
mod order_timeout;
mod page_follower;
pub(crate) mod pipeline;
mod pipelines;
mod pool;
pub(crate) mod producer;
pub(crate) mod quota;
pub(crate) mod quota_watch;
mod read_ahead;
mod reads;
mod receipts;
pub(crate) mod records;
mod repeats;
pub(crate) mod revocation;
pub(crate) mod saved_state;
mod search;
mod sender;
mod sent_bundles;
mod service;
mod session;
mod setup;
mod silence;
mod skipping;
pub(crate) mod snapshot_fetch;
pub(crate) mod streams;
mod tally;
pub(crate) mod timer;
mod transaction;

use std::time::Duration;

use thiserror::Error;

use crate::message::Message;
use crate::types::{Decree, NodeSet, Seq, SessionId};

pub use self::core::{ClientCore, ClientCounters};
pub use self::epochs::Cluster;
pub use self::facade::{Client, Session};
pub use self::pool::{PoolError, SessionPool};
pub use self::reads::{Freshness, ReadOutcome};
pub use self::service::{
    AdminError, Answer, CallError, ClientOptions, Committed, ConnectError, ReadError, SessionError,
};
pub use self::setup::{AuthenticatorKeys, ClientSetup, ClientTuning};
pub use self::skipping::send_skip;
pub use self::transaction::Transaction;
pub use crate::execution::records::record::{OrderedRecord, Record};
pub use crate::execution::stream::OrderedOperation;
#[cfg(feature = "store")]
pub use crate::store::recipes;
pub use appending::{AppendError, Appended, AppendedBatch, BatchError};
pub use consumers::{ConsumerError, ConsumerPosition, OrderEnds};
pub use cursor::{BadCursor, Cursor};
pub use direct::DirectError;
pub use follow_error::FollowError;
pub use follower::{Follower, OrderedDecree, StreamStart};
pub use offsets::OffsetError;
pub use producer::{Delivery, Producer, ProducerError};
pub use saved_state::SavedState;

/// One session of a [`ClientCore`]. The core refuses the handle once the session is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionHandle {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

impl SessionHandle {
    /// A small number that no other open session of the same core has. Hosts can index their own
    /// tables with it.
    pub fn index(self) -> usize {
        self.index as usize
    }
}

/// Why f+1 learners, or the client itself, refused a request. The request was not executed and
/// never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Rejection {
    /// It belongs to a session that the cluster dropped long ago.
    #[error("the cluster dropped the request's session long ago; open another one")]
    Stale,
    /// Its number is more than 64 above the session's largest executed number.
    #[error("the request's number is too far above what its session has executed")]
    TooFar,
    /// The session has executed another operation under this number.
    #[error("the session has executed another operation under this number")]
    SeqReused,
    /// The cluster has dropped the session. It also does that to refuse an operation of a client that
    /// is read-only, or whose [quota is full](Client::is_quota_full). A [`Client`] also gives this for
    /// what it has not sent, while f+1 nodes say that its keys are revoked or replaced.
    #[error(
        "this client is read-only or revoked, or its quota is full, or the cluster dropped the session by age or to make room. If a new session fails too, ask an admin whether this client may write"
    )]
    SessionLapsed,
    /// The session was closed before the client sent the request.
    #[error("the session was closed before the client sent the request")]
    NeverSent,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum CallOutcome<'a> {
    /// The call was executed, exactly once.
    Committed {
        /// The decree that ordered the call.
        decree: Decree,
        /// The answer of the state machine. `None` if no learner has it any more.
        reply: Option<&'a [u8]>,
    },
    /// The call was not executed and never will be.
    Rejected(Rejection),
    /// The client never sent the call: there was no room on the links, or its deadline passed before it
    /// reached a node or the leader had time.
    Busy { retry_after: Duration },
    /// The client sent the call, and f+1 learners did not agree on an answer before the deadline.
    /// The call may have been executed, or may still be. It is safe to repeat it under the same
    /// number ([`ClientCore::call_again`]), but not under a new one.
    Unknown { session: SessionId, seq: Seq },
}

/// Why a session did not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OpenError {
    /// f+1 learners refused to open it.
    #[error("the cluster refused to open a session: {0}")]
    Rejected(#[from] Rejection),
    /// The client reached no node before the deadline.
    #[error(
        "no session: the client reached no node in time; check that the cluster runs and that its addresses are right"
    )]
    Busy,
    /// f+1 learners did not agree on an answer before the deadline. It is safe to try again: the
    /// cluster drops unused sessions.
    #[error(
        "no session: f+1 equal answers did not come in time; check that enough nodes run, have room on their disks and know this client"
    )]
    Unknown,
}

/// Why the client refused a call. It has sent nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum CallRefused {
    #[error("the session has too many unresolved calls; wait for one to end")]
    WouldBlock,
    #[error("the session is not open yet; wait for it")]
    Opening,
    /// The cluster has dropped the session.
    #[error("the cluster dropped the session, by age or to make room; open another one")]
    SessionLapsed,
    /// 64 calls in a row ended as unknown, so the learners could refuse the next number.
    #[error("64 calls in a row ended as unknown; call one of them again, or open another session")]
    Exhausted,
    #[error("an operation of {found} bytes is above the cluster's limit of {limit}")]
    TooLarge { found: usize, limit: usize },
    #[error("the session was closed")]
    Closed,
    #[error("the client has too many sessions; close one, or raise sessions_max")]
    TooManySessions,
    #[error(
        "request {0} cannot be called again: it is unresolved, too old, or was never called. If it was called, it may have been executed"
    )]
    NotAgain(Seq),
}

/// What a [`ClientCore`] does. It cannot fail: if a link drops a message, the client retransmits
/// it.
pub trait ClientEffects {
    /// Sends a message to these nodes.
    fn send(&mut self, to: NodeSet, message: &Message<'_>);
    /// A session has opened, or failed to open. After a failure its handle is void.
    fn opened(&mut self, session: SessionHandle, token: u64, result: Result<SessionId, OpenError>);
    /// A call has ended. `token` is the one that the host passed with the call.
    fn done(&mut self, session: SessionHandle, token: u64, outcome: CallOutcome<'_>);
    /// A [read](ClientCore::read) has ended. Hosts that do not read need not care.
    fn answered(&mut self, _token: u64, _outcome: ReadOutcome<'_>) {}
}
