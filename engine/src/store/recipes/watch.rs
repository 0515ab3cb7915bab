//! Waits for changes of keys.

use std::collections::BTreeMap;

use super::store::{POLL_EVERY, RecipeError, Store};
use crate::store::key_value::lease::{KeyRange, checksum};

/// Compares a range with what it saw last, 20 times a second. So it reports the newest values and
/// may skip short-lived ones, as a watch of Consul does. Each look costs the learners one pass over
/// the range. [`Client::follow`](crate::client::Client::follow) gives every operation.
#[derive(Debug)]
pub struct Watch {
    store: Store,
    range: KeyRange,
    seen: BTreeMap<Vec<u8>, u128>,
}

/// A key and its new value. None if it was deleted or has run out.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

impl Store {
    /// The first changes of a watch are the keys that are there already.
    pub fn watch(&self, range: KeyRange) -> Watch {
        Watch {
            store: self.clone(),
            range,
            seen: BTreeMap::new(),
        }
    }
}

impl Watch {
    /// Waits for at least one change. An error or a dropped future loses none.
    pub async fn next(&mut self) -> Result<Vec<Change>, RecipeError> {
        loop {
            let mut now = self.store.list(&self.range).await?;
            let gone = self.seen.keys().filter(|key| !now.contains_key(*key));
            let mut changes: Vec<Change> = gone.map(|key| (key.clone(), None)).collect();
            now.retain(|key, sum| self.seen.get(key) != Some(sum));
            for key in now.into_keys() {
                let value = self.store.get(&key).await?;
                changes.push((key, value));
            }
            for (key, value) in &changes {
                match value {
                    Some(value) => self.seen.insert(key.clone(), checksum(value)),
                    None => self.seen.remove(key),
                };
            }
            if !changes.is_empty() {
                return Ok(changes);
            }
            tokio::time::sleep(5 * POLL_EVERY).await;
        }
    }
}
