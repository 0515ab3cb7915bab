//! Waits for changes of keys.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::resumable::Resumable;
use super::store::{Listing, RecipeError, Seen, Store};
use crate::client::timer;
use crate::store::key_value::changes::keys_of;
use crate::store::key_value::lease::{KeyRange, checksum};

/// So many values are read at the same time.
const READS_MAX: usize = 64;
/// The shortest time between two passes.
const PAUSE: Duration = Duration::from_millis(50);

/// Compares a range with what it saw last, when the learners tell of a change, and at most 20 times a second.
/// So it reports the newest values and may skip short-lived ones, as a watch of Consul does. Each look costs
/// the learners one pass over the range. [`Client::follow`](crate::client::Client::follow) gives every operation.
#[derive(Debug)]
pub struct Watch {
    store: Store,
    range: KeyRange,
    watched: Watched,
    /// What it has read, and not returned yet.
    changes: Vec<Change>,
    seen: Seen,
    /// When the last pass ended.
    passed_at: Option<Instant>,
    /// The three steps of a pass. At most one of them is in flight.
    waiting: Resumable<Seen>,
    listing: Resumable<Result<Listing, RecipeError>>,
    reading: Resumable<Result<Values, RecipeError>>,
}

type Values = Vec<Option<Vec<u8>>>;

/// A key and its new value. None if it was deleted or has run out.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// What a watch knows of its range.
#[derive(Debug, Default)]
pub struct Watched {
    /// The checksums of the values.
    seen: BTreeMap<Vec<u8>, u128>,
    /// The keys that the last pass found changed, and whose values are not read yet.
    unread: VecDeque<Vec<u8>>,
}

impl Watched {
    /// Takes a pass over the range.
    pub fn on_list(&mut self, mut now: BTreeMap<Vec<u8>, u128>) {
        let gone = self.seen.keys().filter(|key| !now.contains_key(*key));
        self.unread.extend(gone.cloned());
        now.retain(|key, sum| self.seen.get(key) != Some(sum));
        self.unread.extend(now.into_keys());
    }

    /// The keys to read next.
    pub fn wanted(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.unread.iter().take(READS_MAX)
    }

    /// Takes the values of the first of these keys.
    pub fn on_values(&mut self, values: Vec<Option<Vec<u8>>>) -> Vec<Change> {
        let changes: Vec<Change> = self.unread.drain(..values.len()).zip(values).collect();
        for (key, value) in &changes {
            match value {
                Some(value) => self.seen.insert(key.clone(), checksum(value)),
                None => self.seen.remove(key),
            };
        }
        changes
    }
}

impl Store {
    /// The first changes of a watch are the keys that are there already.
    pub fn watch(&self, range: KeyRange) -> Watch {
        Watch {
            store: self.clone(),
            range,
            watched: Watched::default(),
            changes: Vec::new(),
            seen: Seen::default(),
            passed_at: None,
            waiting: Resumable::default(),
            listing: Resumable::default(),
            reading: Resumable::default(),
        }
    }
}

impl Watch {
    /// Waits for at least one change. An error loses none.
    ///
    /// # Cancel safety
    /// A drop loses nothing. The next call continues where this one stopped.
    pub async fn next(&mut self) -> Result<Vec<Change>, RecipeError> {
        while self.changes.is_empty() || self.has_more() {
            self.wait().await;
            self.collect().await?;
        }
        Ok(std::mem::take(&mut self.changes))
    }

    /// Waits until [`look`](Self::look) may find something.
    pub(crate) async fn wait(&mut self) {
        let is_in_pass = self.has_more() || self.listing.is_begun();
        if let Some(at) = self.passed_at.filter(|_| !is_in_pass) {
            let (store, keys, seen) = (self.store.clone(), keys_of(&self.range), self.seen);
            let wait = async move { store.await_change(keys, seen, Duration::ZERO).await };
            self.seen = self.waiting.resume_or(wait).await;
            timer::sleep(PAUSE.saturating_sub(at.elapsed())).await;
        }
    }

    /// The next few changes, perhaps none. It does not wait for any, and loses none.
    ///
    /// # Cancel safety
    /// A drop loses nothing. The next call continues the same pass over the range, so newer changes
    /// may come only with the pass after it.
    pub async fn look(&mut self) -> Result<Vec<Change>, RecipeError> {
        self.waiting.cancel();
        self.collect().await?;
        Ok(std::mem::take(&mut self.changes))
    }

    /// Whether the last pass over the range has found more changes than [`look`](Self::look) has given.
    pub fn has_more(&self) -> bool {
        self.watched.wanted().next().is_some()
    }

    /// Waits as long as a watch does at least between two passes.
    ///
    /// # Cancel safety
    /// A drop changes nothing. The next call starts over.
    pub async fn pause() {
        timer::sleep(PAUSE).await;
    }

    /// Reads the next few changes of this pass, or of a new one.
    async fn collect(&mut self) -> Result<(), RecipeError> {
        if !self.has_more() {
            let (store, range) = (self.store.clone(), self.range.clone());
            let list = async move { store.list(&range).await };
            let (keys, decree) = self.listing.resume_or(list).await?;
            self.watched.on_list(keys);
            (self.seen.answered, self.passed_at) = (Some(decree), Some(Instant::now()));
        }
        let store = self.store.clone();
        let keys = Vec::from_iter(self.watched.wanted().cloned());
        let read = async move { try_join_all(keys.iter().map(|key| store.get(key))).await };
        let values = self.reading.resume_or(read).await?;
        self.changes.extend(self.watched.on_values(values));
        Ok(())
    }
}
