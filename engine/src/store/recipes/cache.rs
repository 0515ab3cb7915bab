//! Linearizable reads from the client's own memory.
//!
//! The store refuses writes to the range while the cache's lease lasts. So a value that was read
//! after the grant is the newest one whenever that lease is valid. Keys with a deadline can vanish
//! without a write, so the cache never keeps them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::lease::Lease;
use super::store::{POLL_EVERY, RecipeError, Store};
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
        }
    }
}

impl Cache {
    /// The newest value of any key. It asks the cluster if it has to.
    ///
    /// # Errors
    /// Those of [`Store::lease`] and [`Store::get`]. It is safe to read again.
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
            // This question has no reply for a key with a deadline.
            let mut question = transaction::begin(true);
            Step::new(key, Action::Look)
                .returning_value()
                .encode(&mut question);
            if let [StepReply::Value(value)] =
                transaction::replies(&self.store.read(question).await?.reply)?[..]
            {
                self.bytes += ENTRY_BYTES + key.len() + value.map_or(0, <[u8]>::len);
                return Ok(self
                    .values
                    .entry(key.to_vec())
                    .or_insert(value.map(Arc::from))
                    .clone());
            }
        }
        Ok(self.store.get(key).await?.map(Arc::from))
    }

    /// Call this before the program ends, so that no writer waits for the lease to run out.
    pub async fn release(self) -> Result<(), RecipeError> {
        match self.lease {
            Some(lease) => lease.release().await,
            None => Ok(()),
        }
    }

    async fn begin_anew(&mut self) -> Result<(), RecipeError> {
        (self.lease, self.values, self.bytes) = Default::default();
        if Instant::now() >= self.next_grant {
            self.next_grant = Instant::now() + 2 * POLL_EVERY;
            match self.store.grant(self.ttl, Some(self.range.clone())).await {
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
