//! SCAN, KEYS and FLUSHDB. The store goes on after a key, and Redis clients expect a number. So the gateway
//! remembers the key of each recent cursor.

use std::collections::BTreeMap;
use std::time::SystemTime;

use tokio::sync::Mutex;
use twostep_engine::store::key_value::transaction::{Action, Step};

use super::collection::type_of;
use super::glob;
use super::numbers::integer;
use super::plan::{Plan, Shape};
use super::reply::{Reply, SYNTAX_ERROR};
use super::resp::word;
use super::store::{Store, is_unknown};
use crate::budget::{Account, USED_UP};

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
        let (mut pattern, mut count, mut kind) = (&b"*"[..], 10, None);
        for option in options.chunks(2) {
            match (&*word(&option[0]), option.get(1)) {
                ("match", Some(wanted)) => pattern = wanted,
                ("count", Some(wanted)) if integer(wanted)? > 0 => {
                    count = integer(wanted)?.try_into().unwrap_or(u16::MAX);
                }
                ("type", Some(wanted)) => kind = Some(word(wanted)),
                _ => return Err(Reply::error(SYNTAX_ERROR)),
            }
        }
        let (last, mut found) = page(store, &after, count, pattern).await?;
        if let Some(kind) = kind {
            found = of_type(store, found, &kind).await?;
        }
        let cursor = match last {
            Some(last) => self.remember(last).await,
            None => 0,
        };
        let found = found.into_iter().map(Reply::Bulk);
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
    let mut account = Account::default();
    while let (Some(last), found) = page(store, &after, u16::MAX, pattern).await? {
        bytes += found
            .iter()
            .map(|key| key.len() + size_of::<Reply>())
            .sum::<usize>();
        if bytes > KEYS_BYTES_MAX {
            return Err(Reply::error("too many keys match; use SCAN"));
        } else if !account.hold(bytes) {
            return Err(Reply::coded("OOM", USED_UP));
        }
        all.extend(found.into_iter().map(Reply::Bulk));
        after = last;
    }
    Ok(Reply::Array(all))
}

/// Removes the keys page by page.
pub async fn remove_all(store: &Store) -> Result<(), Reply> {
    let count = store.rules().steps_max.try_into().unwrap_or(u16::MAX);
    let mut removed = 0;
    let pages = async {
        let mut after = Vec::new();
        while let (Some(last), keys) = page(store, &after, count, b"*").await? {
            let steps = keys.iter().map(|key| Step::new(key, Action::Delete));
            store
                .execute_all(&[&Plan::new(Shape::Count, steps)])
                .await?;
            removed += keys.len();
            after = last;
        }
        Ok(())
    };
    pages.await.map_err(|error: Reply| match &error {
        // The code of that error says that nothing has changed.
        Reply::Error(why) if removed > 0 && !is_unknown(&error) => Reply::error(format!(
            "done in part: {removed} keys are removed, and the next ones got: {why}"
        )),
        _ => error,
    })
}

async fn of_type(store: &Store, keys: Vec<Vec<u8>>, kind: &str) -> Result<Vec<Vec<u8>>, Reply> {
    // Only a string has a length.
    let length = |key: &Vec<u8>| Plan::new(Shape::First, [Step::new(key, Action::Length)]);
    let (plans, mut lengths) = (Vec::from_iter(keys.iter().map(length)), Vec::new());
    while lengths.len() < plans.len() {
        lengths.extend(
            store
                .execute_some(&Vec::from_iter(&plans[lengths.len()..]))
                .await,
        );
    }
    let mut found = Vec::new();
    for (key, length) in keys.into_iter().zip(lengths) {
        let has_it = match length {
            Reply::Integer(_) => kind == "string",
            error if error != Reply::wrong_type() => return Err(error),
            _ => {
                kind != "string"
                    && store
                        .get(&key)
                        .await?
                        .is_some_and(|value| type_of(&value) == kind)
            }
        };
        found.extend(has_it.then_some(key));
    }
    Ok(found)
}

/// The last key of the next page, and those of its keys that match.
async fn page(
    store: &Store,
    after: &[u8],
    count: u16,
    pattern: &[u8],
) -> Result<(Option<Vec<u8>>, Vec<Vec<u8>>), Reply> {
    glob::check(pattern)?;
    let plan = Plan::new(Shape::First, [Step::scan(after, count)]);
    let mut keys = match store.strings(&plan).await {
        // The store has passed only keys that have run out, up to this one.
        Err(Reply::Bulk(passed)) => return Ok((Some(passed), Vec::new())),
        keys => keys?,
    };
    let last = keys.last().cloned();
    keys.retain(|key| glob::matches(pattern, key));
    Ok((last, keys))
}
