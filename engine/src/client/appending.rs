//! Appends: calls that return their place in the order, and that another process can repeat.

use thiserror::Error;
use twostep_crypto::{Context, digest_unscoped};
use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::pool::{PoolError, QUOTA_FULL, SessionPool, Unappended};
use super::service::CallKind;
use crate::execution::append_batch::{BatchHead, TAKES_NO_APPENDS, encode_call, members_bytes};
use crate::message::part::{Append, AppendFate, AppendReply};
use crate::platform;

/// An operation that the cluster has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Its decree and its index, as followers get them.
    pub cursor: Cursor,
    /// The answer of the state machine. None if it exceeds `reply_bytes_max`, or 256 bytes in a repeat.
    pub reply: Option<Vec<u8>>,
    /// Whether it was appended before, under the same key.
    pub is_repeat: bool,
}

/// Operations that the cluster has executed one after the other, in one decree.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppendedBatch {
    /// The place of the first one.
    pub first: Cursor,
    /// The place of the last one.
    pub last: Cursor,
    /// Whether they were appended before, under the same key.
    pub is_repeat: bool,
}

/// Why a batch has no places.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// It has no operation.
    #[error("a batch needs at least one operation")]
    Empty,
    /// It has more than 10,000 operations, or they and 25 bytes for each exceed this many bytes. Nothing was appended.
    #[error(
        "a batch has at most 10,000 operations, and {0} bytes with 25 for each; send less, or raise request_bytes_max"
    )]
    TooLarge(usize),
    /// The cluster has an earlier protocol version. Nothing was appended.
    #[error("batches need protocol version 3; switch with `twostep cluster set version=3`")]
    Unsupported,
    /// As for a single append.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The client's quota is full. Nothing was appended.
    #[error("{QUOTA_FULL}")]
    Quota,
}

/// Why an append has no place. An error covers this call: an earlier one with the same key may
/// have appended the operation.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// The key names another operation, at this place. Nothing was appended.
    #[error("this key was used for other bytes, at {0}; choose a new key for each operation")]
    KeyReused(Cursor),
    /// The operation exceeds this many bytes. Nothing was appended.
    #[error("an operation has at most {0} bytes; send less, or raise request_bytes_max")]
    TooLarge(usize),
    /// The cluster has protocol version 1, or is an ABCI chain with a genesis file. Nothing was appended.
    #[error(
        "appends need protocol version 2; switch with `twostep cluster set version=2`. A chain with a genesis file takes no appends at all: use its RPC"
    )]
    Unsupported,
    /// After [`PoolError::Unknown`], repeat it with the same key.
    #[error(transparent)]
    Pool(#[from] PoolError),
}

impl SessionPool {
    /// The longest operation that [`append`](Self::append) takes.
    pub fn append_bytes_max(&self) -> usize {
        self.client()
            .request_bytes_max()
            .saturating_sub(Append::HEADER_BYTES)
    }

    /// Lets the cluster execute an operation, unless any process of this client has appended it under
    /// the same `key`. The cluster remembers a key for a day, or for 250,000 later keys of the client.
    ///
    /// # Errors
    /// [`AppendError`]. A [full quota](super::Client::is_quota_full) shows as
    /// [`Rejection::SessionLapsed`](super::Rejection::SessionLapsed).
    ///
    /// # Cancel safety
    /// After a drop, the operation may still be appended. Repeat it with the same `key`.
    pub async fn append(
        &self,
        operation: &[u8],
        key: Option<&[u8]>,
    ) -> Result<Appended, AppendError> {
        let appended = append_or_quota(self, operation, key).await;
        appended.map_err(|error| match error {
            BatchError::Append(error) => error,
            BatchError::Quota => Unappended::Quota.into_pool_error().into(),
            other => unreachable!("a single append has no such error: {other}"),
        })
    }

    /// The most bytes of a batch, with 25 for each operation.
    pub fn batch_bytes_max(&self) -> usize {
        self.client()
            .request_bytes_max()
            .saturating_sub(BatchHead::BYTES_MAX)
    }

    /// Appends all operations or none, at consecutive places. Followers get them one by one. The answers of
    /// the state machine are dropped. One `key` stands for all of them, as in [`append`](Self::append).
    ///
    /// # Errors
    /// [`BatchError`].
    ///
    /// # Cancel safety
    /// After a drop, the whole batch may still be appended. Repeat it with the same `key`.
    pub async fn append_batch(
        &self,
        operations: &[impl AsRef<[u8]>],
        key: Option<&[u8]>,
    ) -> Result<AppendedBatch, BatchError> {
        if !self
            .has_rule(Rule::BatchedAppends)
            .await
            .map_err(AppendError::from)?
        {
            return Err(BatchError::Unsupported);
        }
        let bytes_max = self.batch_bytes_max();
        if operations.len() > BatchHead::MEMBERS_MAX || members_bytes(operations) > bytes_max {
            return Err(BatchError::TooLarge(bytes_max));
        }
        let others = operations.len().checked_sub(1).ok_or(BatchError::Empty)?;
        let request = encode_call(key.map(short_key), operations);
        let Appended {
            cursor: first,
            is_repeat,
            ..
        } = self.send_append(&request).await?;
        let mut last = first;
        last.index += u32::try_from(others).expect("they fit a request");
        Ok(AppendedBatch {
            first,
            last,
            is_repeat,
        })
    }

    /// Orders a call, unless it is one of many repeats.
    async fn reply_to(&self, request: &[u8]) -> Result<Vec<u8>, BatchError> {
        let client = self.client();
        if self.repeats.are_frequent(platform::now())
            && Rule::AgreedRetention.holds_in(client.version())
            && let Some(reply) = Box::pin(client.look_up_key(request)).await
        {
            return Ok(reply);
        }
        match self.request_to_append(&[], CallKind::Part, request).await {
            Ok(committed) => Ok(committed.reply),
            Err(Unappended::Quota) => Err(BatchError::Quota),
            Err(Unappended::Pool(error)) => Err(AppendError::Pool(error).into()),
        }
    }

    async fn send_append(&self, request: &[u8]) -> Result<Appended, BatchError> {
        let reply = self.reply_to(request).await?;
        if reply == TAKES_NO_APPENDS {
            return Err(AppendError::Unsupported.into());
        }
        let reply = AppendReply::parse(&reply).ok_or(AppendError::Pool(PoolError::Unknown))?;
        if reply.fate != AppendFate::Appended {
            self.repeats.add(request.len(), platform::now());
        }
        let cursor = self.client().cursor(reply.decree, reply.index);
        if reply.fate == AppendFate::KeyReused {
            return Err(AppendError::KeyReused(cursor).into());
        }
        let is_repeat = reply.fate == AppendFate::Repeated;
        Ok(Appended {
            cursor,
            reply: reply.reply.map(<[u8]>::to_vec),
            is_repeat,
        })
    }
}

/// As [`SessionPool::append`], but with an error that can name the quota. It is
/// [`BatchError::Quota`] or [`BatchError::Append`].
pub async fn append_or_quota(
    pool: &SessionPool,
    operation: &[u8],
    key: Option<&[u8]>,
) -> Result<Appended, BatchError> {
    let has_rule = pool.has_rule(Rule::Appends).await;
    if !has_rule.map_err(AppendError::from)? {
        return Err(AppendError::Unsupported.into());
    }
    if operation.len() > pool.append_bytes_max() {
        return Err(AppendError::TooLarge(pool.append_bytes_max()).into());
    }
    let key = key.map(short_key);
    pool.send_append(&Append { key, operation }.to_bytes())
        .await
}

fn short_key(key: &[u8]) -> [u8; 16] {
    let digest = digest_unscoped(Context::Request, key);
    *digest.0.first_chunk().expect("a digest is longer")
}
