//! Why a producer, or one of its requests, has failed.

use thiserror::Error;

use crate::client::appending::{NEEDS_COMPRESSION, NEEDS_RECORDS, above_limit};
use crate::client::pool::{PoolError, QUOTA_FULL, Unappended};
use crate::client::service::{CallError, SessionError};
use crate::client::{OpenError, Rejection};
use crate::execution::producers::wire::Refusal;
use crate::execution::records::answer::Flaw;

/// Why a producer did not open, or an operation has no place. After all errors but
/// [`Unknown`](Self::Unknown) and [`FencedInDoubt`](Self::FencedInDoubt), this
/// request has appended nothing, and never will.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "`next` is the next sequence of the name")]
pub enum ProducerError {
    /// The name was opened again or deleted, or the cluster was restored.
    #[error(
        "fenced: this producer's name was opened again, deleted or restored; stop, or open the name to take it over"
    )]
    Fenced,
    /// The same, but a try without an answer may have appended the operation before that.
    #[error(
        "fenced: this producer's name was opened again, deleted or restored; this operation may have been appended before that"
    )]
    FencedInDoubt,
    /// The request may have been executed. Open the name again to learn its next sequence.
    #[error(
        "no answer from the cluster: this may have been executed; open the producer again to learn its next sequence"
    )]
    Unknown,
    /// Operations before this sequence are missing.
    #[error("operations before this sequence are missing; the next sequence is {next}")]
    Gap { next: u64 },
    /// An earlier request has used this sequence, perhaps for the same operation.
    #[error("this sequence is taken; the next sequence is {next}")]
    Taken { next: u64 },
    /// A writer with the same generation has used this sequence for other operations.
    #[error("this sequence was used for other bytes; the next sequence is {next}")]
    Reused { next: u64 },
    /// The name is empty or too long, or has a control character.
    #[error("a producer's name needs 1 to 128 bytes of UTF-8, without control characters")]
    BadName,
    /// The client cannot have another name.
    #[error(
        "too many producer names: a client can have 4,096, or 8 once all clients have 65,536; delete one with `twostep producers delete NAME`, or with DELETE /order/producers/NAME"
    )]
    TooManyNames,
    /// The operation exceeds this many bytes.
    #[error(
        "an operation of this producer has at most {0} bytes; send less, or raise request_bytes_max"
    )]
    TooLarge(usize),
    /// The client may not write, or the cluster is an ABCI chain with a genesis file.
    #[error(
        "this client may not write: it is read-only or revoked; ask an admin. A chain with a genesis file takes no appends at all: use its RPC"
    )]
    Forbidden,
    /// The cluster has an earlier protocol version.
    #[error("named producers need protocol version 4; switch with `twostep cluster set version=4`")]
    Unsupported,
    /// The request did not reach the cluster in time. It is safe to try again.
    #[error(transparent)]
    Unavailable(PoolError),
    /// The client's quota is full. Open the name again once it has room, and continue at the next
    /// sequence.
    #[error("{QUOTA_FULL}")]
    Quota,
    /// The cluster has an earlier protocol version.
    #[error("{NEEDS_RECORDS}")]
    RecordsUnsupported,
    /// The operation with its key and headers exceeds this many bytes, which admins have set.
    #[error("{}", above_limit(*.0))]
    OperationTooLarge(usize),
    /// The batch has more than 65,532 operations, and compression is off.
    #[error("{NEEDS_COMPRESSION}")]
    NeedsCompression,
    /// The mark is too long.
    #[error("a mark has at most 128 bytes")]
    BadMark,
}

impl ProducerError {
    pub(super) fn of_refusal(refusal: Refusal) -> ProducerError {
        match refusal {
            Refusal::Fenced => ProducerError::Fenced,
            Refusal::Gap { next } => ProducerError::Gap { next },
            Refusal::Taken { next } => ProducerError::Taken { next },
            Refusal::Reused { next } => ProducerError::Reused { next },
            Refusal::TooManyNames => ProducerError::TooManyNames,
            Refusal::Forbidden => ProducerError::Forbidden,
            Refusal::Quota => ProducerError::Quota,
            Refusal::Malformed => ProducerError::BadName,
            // This library writes no such batch, so the nodes must be of another kind.
            Refusal::Flawed(Flaw::Malformed) => ProducerError::RecordsUnsupported,
            Refusal::Flawed(Flaw::Compressed) => ProducerError::NeedsCompression,
            Refusal::Flawed(Flaw::TooLarge { bytes_max }) => {
                ProducerError::OperationTooLarge(usize::try_from(bytes_max).unwrap_or(usize::MAX))
            }
        }
    }

    pub(super) fn of_unappended(error: Unappended) -> ProducerError {
        match error {
            Unappended::Quota => ProducerError::Quota,
            Unappended::Pool(error) => ProducerError::of_call(error),
        }
    }

    pub(super) fn of_call(error: impl Into<PoolError>) -> ProducerError {
        match error.into() {
            PoolError::Unknown | PoolError::Call(CallError::ReplyGone { .. }) => {
                ProducerError::Unknown
            }
            PoolError::Session(SessionError::Open(OpenError::Rejected(
                Rejection::SessionLapsed,
            ))) => ProducerError::Forbidden,
            error => ProducerError::Unavailable(error),
        }
    }
}
