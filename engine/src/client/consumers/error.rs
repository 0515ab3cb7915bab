//! Why a request about named consumers has failed.

use thiserror::Error;

use crate::client::cursor::Cursor;
use crate::client::follow_error::FollowError;
use crate::client::pool::PoolError;
use crate::client::service::{CallError, SessionError};
use crate::client::{OpenError, Rejection};

/// Why a request about named consumers has failed. After all errors but [`Unknown`](Self::Unknown),
/// this request has changed nothing, and never will.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConsumerError {
    /// The request may have been executed. It is safe to repeat it.
    #[error("no answer from the cluster in time: this may have been executed; repeat the request")]
    Unknown,
    /// The consumer stands at this later cursor.
    #[error(
        "the consumer is at {0}, and only moves forwards; to go back, ask for a rewind: \
         `--rewind`, or `\"rewind\":true` over HTTP"
    )]
    Behind(Cursor),
    /// A follower would get this error: the cursor is gone, beyond the end or of another cluster.
    #[error(transparent)]
    Order(#[from] FollowError),
    /// The name is empty or too long, or has a control character.
    #[error("a consumer's name needs 1 to 128 bytes of UTF-8, without control characters")]
    BadName,
    /// The same for the digest.
    #[error("a digest needs 1 to 128 bytes of UTF-8, without control characters")]
    BadDigest,
    /// The client cannot have another consumer.
    #[error(
        "too many consumers: a client can have 256, and all clients 16,384; delete one with `twostep consumers delete NAME`"
    )]
    TooManyNames,
    /// The client has committed too often. Try again in a second.
    #[error("a client can commit 1,000 cursors a second; commit less often")]
    TooOften,
    /// The client lacks the right.
    #[error(
        "the cluster refuses this client: admins have revoked or replaced its keys, it may not read the order, or the consumer is not its own. If the consumer is a group of Kafka's clients, only Kafka's tools can move it"
    )]
    Forbidden,
    /// The cluster has an earlier protocol version.
    #[error(
        "named consumers and the agreed retention need protocol version 4; switch with `twostep cluster set version=4`. A rewind, or a deletion at once, needs version 5"
    )]
    Unsupported,
    /// The request did not reach the cluster in time. It is safe to try again.
    #[error(transparent)]
    Unavailable(PoolError),
}

impl ConsumerError {
    pub(super) fn of_call(error: impl Into<PoolError>) -> ConsumerError {
        match error.into() {
            PoolError::Unknown | PoolError::Call(CallError::ReplyGone { .. }) => {
                ConsumerError::Unknown
            }
            PoolError::Session(SessionError::Open(OpenError::Rejected(
                Rejection::SessionLapsed,
            ))) => ConsumerError::Forbidden,
            error => ConsumerError::Unavailable(error),
        }
    }
}
