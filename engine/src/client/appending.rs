//! Appends: calls that return their place in the order, and that another process can repeat.

use thiserror::Error;
use twostep_crypto::{Context, digest_unscoped};
use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::pool::{PoolError, SessionPool};
use super::service::CallKind;
use crate::message::part::{Append, AppendFate, AppendReply};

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

/// Why an append has no place.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendError {
    /// The key names another operation, at this place. Nothing was appended.
    #[error("this key was used for other bytes, at {0}; choose a new key for each operation")]
    KeyReused(Cursor),
    /// The operation exceeds this many bytes. Nothing was appended.
    #[error("an operation has at most {0} bytes; send less, or raise request_bytes_max")]
    TooLarge(usize),
    /// The cluster has protocol version 1. Nothing was appended.
    #[error("appends need protocol version 2; switch with `twostep cluster set version=2`")]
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
    /// [`AppendError`].
    pub async fn append(
        &self,
        operation: &[u8],
        key: Option<&[u8]>,
    ) -> Result<Appended, AppendError> {
        if !Rule::Appends.holds_in(self.client().epoch_and_leader().0.version()) {
            return Err(AppendError::Unsupported);
        }
        if operation.len() > self.append_bytes_max() {
            return Err(AppendError::TooLarge(self.append_bytes_max()));
        }
        let key = key.and_then(|key| {
            digest_unscoped(Context::Request, key)
                .0
                .first_chunk()
                .copied()
        });
        let committed = self
            .request(CallKind::Part, &Append { key, operation }.to_bytes())
            .await?;
        let reply = AppendReply::parse(&committed.reply).ok_or(PoolError::Unknown)?;
        let cursor = self.client().cursor(reply.decree, reply.index);
        if reply.fate == AppendFate::KeyReused {
            return Err(AppendError::KeyReused(cursor));
        }
        let is_repeat = reply.fate == AppendFate::Repeated;
        Ok(Appended {
            cursor,
            reply: reply.reply.map(<[u8]>::to_vec),
            is_repeat,
        })
    }
}
