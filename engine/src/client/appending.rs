//! Appends: calls that return their place in the order, and that another process can repeat.

use thiserror::Error;
use twostep_crypto::{Context, digest_unscoped};
use twostep_protocol::__private::Rule;

use super::consumers::requests::in_time;
use super::cursor::Cursor;
use super::facade::Client;
use super::pool::{PoolError, QUOTA_FULL, SessionPool, Unappended};
use super::reads::Freshness;
use super::records::content::Content;
use super::records::draft::{COMPRESSED_BYTES_MIN, Draft, Head};
use super::service::CallKind;
use crate::execution::append_batch::{BatchHead, TAKES_NO_APPENDS, encode_single};
use crate::execution::cluster_request::{ClusterAnswer, ClusterRequest};
use crate::execution::records::PLAIN_RECORDS_MAX;
use crate::execution::records::answer::{Details, Flaw};
use crate::execution::records::record::Record;
use crate::message::part::{Append, AppendFate};
use crate::platform;
use crate::types::Decree;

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
    /// That of the first one. None if it was ordered before protocol version 5, and on an ABCI chain.
    pub offset: Option<u64>,
}

/// Why a batch has no places.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// It has no operation.
    #[error("a batch needs at least one operation")]
    Empty,
    /// It has more than 65,536 operations, or they, their keys, their headers and 25 bytes for each exceed this many bytes. Nothing was appended.
    #[error(
        "a batch has at most 65,536 operations, and {0} bytes with 25 for each; send less, or raise request_bytes_max"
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
    /// The cluster has an earlier protocol version. Nothing was appended.
    #[error("{NEEDS_RECORDS}")]
    RecordsUnsupported,
    /// An operation with its key and headers exceeds this many bytes, which admins have set. Nothing was appended.
    #[error("{}", above_limit(*.0))]
    OperationTooLarge(usize),
    /// It has more than 65,532 operations, and compression is off. Nothing was appended.
    #[error("{NEEDS_COMPRESSION}")]
    NeedsCompression,
}

pub(super) const NEEDS_RECORDS: &str = "keys, headers, null values, marks and batches of more than 65,532 operations need protocol version 5; switch with `twostep cluster set version=5`";
pub(super) const NEEDS_COMPRESSION: &str = "without compression a batch has at most 65,532 operations; send fewer, or ask the admins for `twostep cluster set compression=on`";

pub(super) fn above_limit(bytes_max: usize) -> String {
    format!(
        "an operation with its key and headers has at most {bytes_max} bytes; send less, or ask the admins to raise operation_bytes_max"
    )
}

/// Why an append has no place. An error covers this call: an earlier one with the same key may
/// have appended the operation.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// The key names another operation, at this place. Nothing was appended.
    #[error("this key was used for other bytes, at {0}; choose a new key for each operation")]
    KeyReused(Cursor),
    /// The operation exceeds this many bytes. Nothing was appended.
    #[error(
        "an operation has at most {0} bytes; send less, or raise request_bytes_max or operation_bytes_max"
    )]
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
        appended
            .map(|(appended, _)| appended)
            .map_err(|error| match error {
                BatchError::OperationTooLarge(bytes_max) => AppendError::TooLarge(bytes_max),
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
        self.append_content(&Content::of_operations(operations), key)
            .await
    }

    /// As [`append_batch`](Self::append_batch), for operations with keys, headers or null values. Those
    /// need protocol version 5. The batch's idempotency `key` has nothing to do with the keys of its records.
    ///
    /// # Errors
    /// [`BatchError`].
    ///
    /// # Cancel safety
    /// After a drop, the whole batch may still be appended. Repeat it with the same `key`.
    pub async fn append_records(
        &self,
        records: &[Record],
        key: Option<&[u8]>,
    ) -> Result<AppendedBatch, BatchError> {
        self.append_content(&Content::of_records(records), key)
            .await
    }

    async fn append_content(
        &self,
        content: &Content<'_>,
        key: Option<&[u8]>,
    ) -> Result<AppendedBatch, BatchError> {
        Ok(self.append_with_details(content, key).await?.0)
    }

    async fn append_with_details(
        &self,
        content: &Content<'_>,
        key: Option<&[u8]>,
    ) -> Result<(AppendedBatch, Details), BatchError> {
        let (rule, refusal) = match content.needs_annex() {
            true => (Rule::Records, BatchError::RecordsUnsupported),
            false => (Rule::BatchedAppends, BatchError::Unsupported),
        };
        let bytes_max = self.batch_bytes_max();
        if !self.has_rule(rule).await.map_err(AppendError::from)? {
            return Err(refusal);
        }
        if !content.fits(bytes_max) {
            return Err(BatchError::TooLarge(bytes_max));
        }
        let others = content.count().checked_sub(1).ok_or(BatchError::Empty)?;
        let draft = Draft::of(Head::Batch(key.map(short_key)), content);
        let tries = self
            .client()
            .tries_compression(content.count(), content.bytes())
            .await;
        let (appended, details) = match self.send_compressed(tries.then_some(&draft)).await {
            Some(ended) => ended?,
            None if content.count() > PLAIN_RECORDS_MAX => {
                return Err(BatchError::NeedsCompression);
            }
            None => {
                self.send_append(&draft.into_plain(self.has_details()))
                    .await?
            }
        };
        let mut last = appended.cursor;
        last.index += u32::try_from(others).expect("they fit a request");
        let batch = AppendedBatch {
            first: appended.cursor,
            last,
            is_repeat: appended.is_repeat,
            offset: details.offset,
        };
        Ok((batch, details))
    }

    fn has_details(&self) -> bool {
        Rule::Records.holds_in(self.client().version())
    }

    /// None if the caller must send the draft as it is.
    async fn send_compressed(&self, draft: Option<&Draft>) -> Option<Result<Placed, BatchError>> {
        let call = draft?.compressed()?;
        let ended = Box::pin(self.send_append(&call)).await;
        Some(ended).filter(|ended| !matches!(ended, Err(BatchError::NeedsCompression)))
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

    async fn send_append(&self, request: &[u8]) -> Result<Placed, BatchError> {
        let reply = self.reply_to(request).await?;
        if reply == TAKES_NO_APPENDS {
            return Err(AppendError::Unsupported.into());
        }
        match Flaw::in_answer(&reply) {
            Some(Flaw::Compressed) => {
                self.client().compression.set(false);
                return Err(BatchError::NeedsCompression);
            }
            Some(Flaw::TooLarge { bytes_max }) => {
                let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
                return Err(BatchError::OperationTooLarge(bytes_max));
            }
            // Of all that makes a batch malformed, only its length depends on the cluster.
            Some(Flaw::Malformed) => {
                return Err(AppendError::TooLarge(self.append_bytes_max()).into());
            }
            None => {}
        }
        let answer = Details::parse_answer(&reply);
        let (reply, details) = answer.ok_or(AppendError::Pool(PoolError::Unknown))?;
        if let Some(details) = details {
            self.client().compression.set(details.may_compress);
        }
        if reply.fate != AppendFate::Appended {
            self.repeats.add(request.len(), platform::now());
        }
        let cursor = self.client().cursor(reply.decree, reply.index);
        if reply.fate == AppendFate::KeyReused {
            return Err(AppendError::KeyReused(cursor).into());
        }
        let is_repeat = reply.fate == AppendFate::Repeated;
        let appended = Appended {
            cursor,
            reply: reply.reply.map(<[u8]>::to_vec),
            is_repeat,
        };
        let offset = match details {
            Some(details) => details.offset,
            None if self.has_details() => Box::pin(self.look_up_offset(cursor)).await,
            None => None,
        };
        let details = details.unwrap_or_default();
        Ok((appended, Details { offset, ..details }))
    }

    /// For an append that was encoded before the client knew of protocol version 5.
    async fn look_up_offset(&self, cursor: Cursor) -> Option<u64> {
        let (decree, index) = match cursor.index.checked_sub(1) {
            Some(index) => (cursor.decree, index),
            None => (Decree(cursor.decree.0 - 1), Cursor::END),
        };
        let found = in_time(self, self.client().offset_after(decree, index)).await;
        found.ok()?.ok()??.offset
    }
}

impl Client {
    /// Whether to try compression for a batch of this size. For one that has no other form, the learners decide.
    pub(super) async fn tries_compression(&self, count: usize, bytes: usize) -> bool {
        if bytes < COMPRESSED_BYTES_MIN || !Rule::Records.holds_in(self.version()) {
            return false;
        }
        if self.compression.take_unknown() {
            let question = ClusterRequest::ShowSettings.to_question();
            if let Ok(Some(read)) = Box::pin(self.try_read(question, Freshness::Stale)).await
                && let Some(ClusterAnswer::Settings(settings)) = ClusterAnswer::parse(&read.reply)
            {
                self.compression.set(settings.has_compression);
            }
        }
        self.compression.is_given() || count > PLAIN_RECORDS_MAX
    }
}

/// The details are empty before protocol version 5.
type Placed = (Appended, Details);

/// As [`SessionPool::append_records`] without a key. It also returns the offset and the time.
pub async fn append_content(
    pool: &SessionPool,
    content: &Content<'_>,
) -> Result<Details, BatchError> {
    Ok(pool.append_with_details(content, None).await?.1)
}

/// As [`SessionPool::append`], but with the offset, and with an error that can name its cause:
/// [`BatchError::Quota`], [`BatchError::OperationTooLarge`] or [`BatchError::Append`].
pub async fn append_or_quota(
    pool: &SessionPool,
    operation: &[u8],
    key: Option<&[u8]>,
) -> Result<(Appended, Option<u64>), BatchError> {
    let with_offset = |(appended, details): Placed| (appended, details.offset);
    let has_rule = pool.has_rule(Rule::Appends).await;
    if !has_rule.map_err(AppendError::from)? {
        return Err(AppendError::Unsupported.into());
    }
    if operation.len() > pool.append_bytes_max() {
        return Err(AppendError::TooLarge(pool.append_bytes_max()).into());
    }
    let key = key.map(short_key);
    let fits = BatchHead::MEMBER_BYTES + operation.len() <= pool.batch_bytes_max();
    let tries = fits && pool.client().tries_compression(1, operation.len()).await;
    let draft = tries.then(|| Draft::of(Head::Single(key), &Content::of_operations(&[operation])));
    if let Some(ended) = pool.send_compressed(draft.as_ref()).await {
        return ended.map(with_offset);
    }
    drop(draft);
    let append = Append { key, operation };
    let call = match pool.has_details() {
        true => encode_single(append),
        false => append.to_bytes(),
    };
    pool.send_append(&call).await.map(with_offset)
}

fn short_key(key: &[u8]) -> [u8; 16] {
    let digest = digest_unscoped(Context::Request, key);
    *digest.0.first_chunk().expect("a digest is longer")
}
