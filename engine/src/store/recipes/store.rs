//! A client of the key-value store whose writes wait for caches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::client::Freshness;
use crate::client::facade::Client;
use crate::client::timer;
use crate::client::{Answer, Committed, ReadError};
use crate::client::{PoolError, SessionPool};
use crate::execution::changes::Keys;
use crate::store::key_value::lease::{KeyRange, LeaseReply, LeaseRequest};
use crate::store::key_value::transaction::{self, Action, Condition, Step, StepReply};
use crate::store::key_value::{BadReply, KeyValueError, KeyValueReply, Operation};
use crate::types::Decree;

/// If the learners hold no questions, recipes ask again after this time or a multiple.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(10);

/// Where all recipes begin. Clones share the client.
#[derive(Clone, Debug)]
pub struct Store(pub Arc<SessionPool>);

/// How much of the order a waiter has seen. An answer may lack changes up to its own decree: it may be from the
/// middle of that one, or a liar may have named it. But each later read has them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seen {
    /// A read that begins now shows all changes up to this decree.
    since: Decree,
    /// The decree of such a read, once it has an answer.
    pub answered: Option<Decree>,
}

/// Keys with the checksums of their values, and the decree of the last answer.
pub(super) type Listing = (BTreeMap<Vec<u8>, u128>, Decree);

/// Why a recipe failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum RecipeError {
    #[error("the lease has run out or was revoked; stop the work that it guards")]
    Lost,
    #[error(
        "expected a time to live from {0:?}, which is three times the cluster's clock_error_max_us, to 49 days"
    )]
    Ttl(Duration),
    #[error(transparent)]
    Refused(#[from] KeyValueError),
    #[error(transparent)]
    Call(#[from] PoolError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("{0}; does the cluster run it?")]
    Reply(#[from] BadReply),
}

impl Store {
    /// A write waits at most `timeout` for caches. Choose it above their time to live. For a busy cluster
    /// it waits as long, or until the deadline of the client if that is later.
    pub fn new(client: Client, timeout: Duration) -> Store {
        Store(Arc::new(SessionPool::new(client, timeout)))
    }

    /// Executes any encoded operation of the store, at most once.
    ///
    /// # Errors
    /// [`RecipeError::Refused`] if the store changed nothing, or [`RecipeError::Call`].
    ///
    /// # Cancel safety
    /// After a drop, the operation may still be executed, at most once. A new call could execute it
    /// again.
    pub async fn call(&self, operation: &[u8]) -> Result<Committed, RecipeError> {
        self.call_behind(&[], operation).await
    }

    /// The first try follows the operations `before`.
    pub(crate) async fn call_behind(
        &self,
        mut before: &[Vec<u8>],
        operation: &[u8],
    ) -> Result<Committed, RecipeError> {
        let (deadline, mut pause) = (self.0.deadline(), POLL_EVERY);
        loop {
            let committed = self
                .0
                .call_behind(std::mem::take(&mut before), operation)
                .await?;
            match KeyValueReply::decode(&committed.reply) {
                Ok(KeyValueReply::Error(KeyValueError::Cached)) if Instant::now() < deadline => {}
                Ok(KeyValueReply::Error(error)) => return Err(error.into()),
                _ => return Ok(committed),
            }
            timer::sleep(pause).await;
            pause = (pause + POLL_EVERY / 2).min(3 * POLL_EVERY);
        }
    }

    /// Sets a value. The errors are those of [`call`](Self::call).
    ///
    /// # Cancel safety
    /// As for [`call`](Self::call).
    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<(), RecipeError> {
        let mut operation = Vec::new();
        Operation::Put { key, value }.encode(&mut operation);
        self.call(&operation).await.map(drop)
    }

    /// The newest value, read without an order.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RecipeError> {
        let mut question = Vec::new();
        Operation::Get { key }.encode(&mut question);
        match KeyValueReply::decode(&self.read(question).await?.reply)? {
            KeyValueReply::Value(value) => Ok(Some(value.to_vec())),
            KeyValueReply::Error(error) => Err(error.into()),
            _ => Ok(None),
        }
    }

    /// The keys in a range, ascending. A key that is there all the time is among them.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn keys(&self, range: &KeyRange) -> Result<Vec<Vec<u8>>, RecipeError> {
        Ok(self.list(range).await?.0.into_keys().collect())
    }

    /// Removes keys, in as many transactions as that needs. Returns how many of them had a value.
    ///
    /// # Errors
    /// Those of [`call`](Self::call). Once it has removed a key, each of them becomes
    /// [`PoolError::Unknown`].
    ///
    /// # Cancel safety
    /// After a drop, some of the keys may be removed, or may still be.
    pub async fn delete_all(
        &self,
        keys: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<usize, RecipeError> {
        let steps_max = transaction::steps_max(
            self.0.client().configuration().limits().reply_bytes_max as usize,
        );
        let (mut keys, mut removed) = (keys.into_iter().peekable(), 0);
        while keys.peek().is_some() {
            let mut operation = transaction::begin(false);
            for key in keys.by_ref().take(steps_max) {
                Step::new(&key, Action::Delete)
                    .only_if(Condition::Present)
                    .encode(&mut operation);
            }
            let reply = match self.call(&operation).await {
                // The other errors say that nothing has changed.
                Err(_) if removed > 0 => return Err(PoolError::Unknown.into()),
                committed => committed?.reply,
            };
            removed += transaction::replies(&reply)?
                .iter()
                .filter(|one| **one == StepReply::Done)
                .count();
        }
        Ok(removed)
    }

    pub(super) async fn read(&self, question: Vec<u8>) -> Result<Answer, ReadError> {
        self.0.client().read(question, Freshness::Fresh).await
    }

    /// Waits until these keys may have changed since the last read, or else for one `poll`.
    pub(super) async fn await_change(&self, keys: Keys, seen: Seen, poll: Duration) -> Seen {
        let Some(answered) = seen.answered else {
            return seen;
        };
        let covered = self.0.client().await_change(keys, seen.since).await;
        if covered.is_none() {
            timer::sleep(poll).await;
        }
        Seen {
            since: seen.since.max(answered).max(covered.unwrap_or(answered)),
            answered: None,
        }
    }

    /// Also returns the decree of the answer.
    pub(super) async fn request(
        &self,
        request: LeaseRequest<'_>,
    ) -> Result<(LeaseReply, Decree), RecipeError> {
        let (reply, decree) = match request {
            LeaseRequest::Show(_) | LeaseRequest::List { .. } => {
                let answer = self.read(request.to_bytes()).await?;
                (answer.reply, answer.decree)
            }
            _ => {
                let committed = self.call(&request.to_bytes()).await?;
                (committed.reply, committed.decree)
            }
        };
        Ok((LeaseReply::decode(&reply)?, decree))
    }

    /// A key that is there all the time is in the list.
    pub(super) async fn list(&self, range: &KeyRange) -> Result<Listing, RecipeError> {
        let mut all = BTreeMap::new();
        loop {
            let (range, after) = (
                range.clone(),
                all.keys().next_back().map_or(&[][..], Vec::as_slice),
            );
            let (LeaseReply::Keys { keys, has_more }, decree) =
                self.request(LeaseRequest::List { range, after }).await?
            else {
                return Err(BadReply.into());
            };
            if has_more && keys.is_empty() {
                timer::sleep(5 * POLL_EVERY).await;
            }
            all.extend(keys);
            if !has_more {
                return Ok((all, decree));
            }
        }
    }
}
