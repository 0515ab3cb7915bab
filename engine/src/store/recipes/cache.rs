//! Linearizable reads from the client's own memory.
//!
//! The store refuses writes to the range while the cache's lease lasts. So a value that was read
//! after the grant is the newest one whenever that lease is valid. Keys with a deadline can vanish
//! without a write, so the cache never keeps them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::lease::Lease;
use super::resumable::Resumable;
use super::store::{POLL_EVERY, RecipeError, Store};
use crate::client::{Answer, ReadError};
use crate::store::key_value::KeyValueError;
use crate::store::key_value::lease::KeyRange;
use crate::store::key_value::transaction::{self, Action, Step, StepReply};

/// A cache that has grown to this size begins anew.
const BYTES_MAX: usize = 64 << 20;
/// What an entry costs beside its key and value.
const ENTRY_BYTES: usize = 128;

/// For keys that are read often and written seldom: each write empties the cache, and waits for it.
#[derive(Debug)]
pub struct Cache {
    store: Store,
    range: KeyRange,
    ttl: Duration,
    lease: Option<Lease>,
    next_grant: Instant,
    values: BTreeMap<Vec<u8>, Option<Arc<[u8]>>>,
    bytes: usize,
    granting: Resumable<Result<Lease, RecipeError>>,
    /// The read of a key that began under the present lease.
    reading: Resumable<(Vec<u8>, Result<Answer, ReadError>)>,
}

impl Store {
    /// If the program dies, writers of `range` wait for up to `ttl`. It may be at most a minute.
    pub fn cache(&self, range: KeyRange, ttl: Duration) -> Cache {
        Cache {
            store: self.clone(),
            range,
            ttl,
            lease: None,
            next_grant: Instant::now(),
            values: BTreeMap::new(),
            bytes: 0,
            granting: Resumable::default(),
            reading: Resumable::default(),
        }
    }
}

impl Cache {
    /// The newest value of any key. It asks the cluster if it has to.
    ///
    /// # Errors
    /// Those of [`Store::lease`] and [`Store::get`]. It is safe to read again.
    ///
    /// # Cancel safety
    /// A drop loses nothing. The next call continues to get the lease and the value. Only a read
    /// that the cache cannot keep starts over, because its answer could be stale: that of a key
    /// outside the range or with a deadline, and each read while the store refuses the lease.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Arc<[u8]>>, RecipeError> {
        // A loop of hits must let the task of the lease run.
        tokio::task::coop::consume_budget().await;
        if !self.lease.as_ref().is_some_and(Lease::is_valid) || self.bytes > BYTES_MAX {
            self.begin_anew().await?;
        }
        if let Some(value) = self.values.get(key) {
            return Ok(value.clone());
        }
        if self.lease.is_some() && self.range.contains(key) {
            self.fill(key).await?;
            if let Some(value) = self.values.get(key) {
                return Ok(value.clone());
            }
        }
        Ok(self.store.get(key).await?.map(Arc::from))
    }

    /// Call this before the program ends, so that no writer waits for the lease to run out.
    ///
    /// # Cancel safety
    /// As for [`Lease::release`].
    pub async fn release(mut self) -> Result<(), RecipeError> {
        let granted = self.granting.resume().await.and_then(Result::ok);
        match self.lease.or(granted) {
            Some(lease) => lease.release().await,
            None => Ok(()),
        }
    }

    /// Reads a key into the cache, unless the key has a deadline.
    async fn fill(&mut self, key: &[u8]) -> Result<(), RecipeError> {
        // A dropped call may have left the read of any key.
        match self.reading.resume().await {
            Some((earlier, answer)) if earlier == key => return self.keep(earlier, &answer?),
            Some((other, Ok(answer))) => drop(self.keep(other, &answer)),
            _ => {}
        }
        // This question has no reply for a key with a deadline.
        let mut question = transaction::begin(true);
        Step::new(key, Action::Look)
            .returning_value()
            .encode(&mut question);
        let (store, key) = (self.store.clone(), key.to_vec());
        let read = async move { (key, store.read(question).await) };
        let (key, answer) = self.reading.resume_or(read).await;
        self.keep(key, &answer?)
    }

    fn keep(&mut self, key: Vec<u8>, answer: &Answer) -> Result<(), RecipeError> {
        if let [StepReply::Value(value)] = transaction::replies(&answer.reply)?[..] {
            self.bytes += ENTRY_BYTES + key.len() + value.map_or(0, <[u8]>::len);
            self.values.insert(key, value.map(Arc::from));
        }
        Ok(())
    }

    async fn begin_anew(&mut self) -> Result<(), RecipeError> {
        (self.lease, self.values, self.bytes) = Default::default();
        self.reading.cancel();
        if self.granting.is_begun() || Instant::now() >= self.next_grant {
            self.next_grant = Instant::now() + 2 * POLL_EVERY;
            let (store, ttl, range) = (self.store.clone(), self.ttl, self.range.clone());
            let grant = async move { store.grant(ttl, Some(range)).await };
            match self.granting.resume_or(grant).await {
                Err(RecipeError::Refused(KeyValueError::WriterWaits)) => {}
                // Other caches have taken all places, so this one asks the cluster for now.
                Err(RecipeError::Refused(KeyValueError::LeaseLimit))
                    if self.range.may_be_cached_for(self.ttl) => {}
                granted => self.lease = Some(granted?),
            }
        }
        Ok(())
    }
}
