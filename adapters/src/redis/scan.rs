//! SCAN and KEYS. The store goes on after a key, and Redis clients expect a number. So the gateway
//! remembers the key of each recent cursor.

use std::collections::BTreeMap;
use std::time::SystemTime;

use tokio::sync::Mutex;
use twostep_engine::store::key_value::KEY_BYTES_MAX;
use twostep_engine::store::key_value::transaction::Step;

use super::glob;
use super::plan::{Plan, Shape};
use super::resp::{Reply, SYNTAX_ERROR, integer, word};
use super::store::Store;

const CURSORS_MAX: usize = 16_384;
/// The most memory for the reply of KEYS. Bytes.
const KEYS_BYTES_MAX: usize = 8 << 20;

/// Shared by all connections, because clients take any connection from their pool.
#[derive(Default)]
pub struct Cursors(Mutex<BTreeMap<i64, Vec<u8>>>);

impl Cursors {
    pub async fn scan(
        &self,
        store: &Store,
        cursor: &[u8],
        options: &[Vec<u8>],
    ) -> Result<Reply, Reply> {
        let after = match integer(cursor) {
            Ok(0) => Vec::new(),
            Ok(cursor) if let Some(key) = self.0.lock().await.get(&cursor) => key.clone(),
            _ => return Err(Reply::error("invalid cursor")),
        };
        let (mut pattern, mut count, mut wants_strings) = (&b"*"[..], 10, true);
        for option in options.chunks(2) {
            match (&*word(&option[0]), option.get(1)) {
                ("match", Some(wanted)) => pattern = wanted,
                ("count", Some(wanted)) if integer(wanted)? > 0 => {
                    count = integer(wanted)?.try_into().unwrap_or(u16::MAX);
                }
                ("type", Some(wanted)) => wants_strings = word(wanted) == "string",
                _ => return Err(Reply::error(SYNTAX_ERROR)),
            }
        }
        let (last, found) = page(store, &after, count, pattern).await?;
        let cursor = match last {
            Some(last) => self.remember(last).await,
            None => 0,
        };
        let found = found.into_iter().filter(|_| wants_strings).map(Reply::Bulk);
        Ok(Reply::Array(vec![
            Reply::bulk(cursor.to_string()),
            Reply::Array(found.collect()),
        ]))
    }

    /// Cursors begin at the clock, so one of an earlier run is invalid, and skips no keys.
    async fn remember(&self, key: Vec<u8>) -> i64 {
        let mut cursors = self.0.lock().await;
        let clock = || {
            SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_micros()
                .try_into()
                .unwrap_or(0)
        };
        let cursor = cursors
            .last_key_value()
            .map_or_else(clock, |(last, _)| *last)
            + 1;
        cursors.insert(cursor, key);
        if cursors.len() > CURSORS_MAX {
            cursors.pop_first();
        }
        cursor
    }
}

pub async fn keys(store: &Store, pattern: &[u8]) -> Result<Reply, Reply> {
    let (mut all, mut bytes, mut after) = (Vec::new(), 0, Vec::new());
    while let (Some(last), found) = page(store, &after, u16::MAX, pattern).await? {
        bytes += found
            .iter()
            .map(|key| key.len() + size_of::<Reply>())
            .sum::<usize>();
        if bytes > KEYS_BYTES_MAX {
            return Err(Reply::error("too many keys match; use SCAN"));
        }
        all.extend(found.into_iter().map(Reply::Bulk));
        after = last;
    }
    Ok(Reply::Array(all))
}

/// The last key of the next page, and those of its keys that match.
async fn page(
    store: &Store,
    after: &[u8],
    count: u16,
    pattern: &[u8],
) -> Result<(Option<Vec<u8>>, Vec<Vec<u8>>), Reply> {
    if pattern.len() > 2 * KEY_BYTES_MAX {
        return Err(Reply::error("the pattern is much longer than any key"));
    }
    let plan = Plan::new(Shape::First, [Step::scan(after, count)]);
    let mut keys = match store.strings(plan).await {
        // The store has passed only keys that have run out, up to this one.
        Err(Reply::Bulk(passed)) => return Ok((Some(passed), Vec::new())),
        keys => keys?,
    };
    let last = keys.last().cloned();
    keys.retain(|key| glob::matches(pattern, key));
    Ok((last, keys))
}
