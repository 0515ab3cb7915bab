//! Brings what a [`View`] misses from the store: each key with its fingerprint and deadline.

use std::time::UNIX_EPOCH;

use twostep_engine::store::key_value::transaction::{Action, Condition, Expiry, Step, StepReply};

use super::reply::Reply;
use super::store::{Store, decode, no_store};
use super::view::{Entry, Fetched, View};

const STEPS_OF_KEY: usize = 3;
/// So many keys with short values fit a short reply.
const KEYS_MAX: usize = 512;

/// How a transaction reaches the store. Each way can bring what the one before cannot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Asked,
    Ordered,
    Long,
}

/// Fetches some of what is missing, in one transaction. Returns false if a key changed meanwhile.
///
/// What will write is ordered at once: its keys are often contended, or have deadlines.
pub async fn some(store: &Store, view: &mut View, writes: bool) -> Result<bool, Reply> {
    let count = KEYS_MAX
        .min((view.rules.steps_max - 1) / STEPS_OF_KEY)
        .max(1);
    let keys: Vec<_> = view.missing.iter().take(count).cloned().collect();
    let looks = |key| {
        let [fingerprint, ttl, look] = [Action::Fingerprint, Action::TimeToLive, Action::Look]
            .map(|action| Step::new(key, action));
        [fingerprint, ttl, look.returning_value()]
    };
    let steps: Vec<_> = keys.iter().flat_map(|key| looks(key)).collect();
    let is_ordered = writes || view.misses_time;
    for way in [Way::Asked, Way::Ordered, Way::Long]
        .into_iter()
        .skip(is_ordered.into())
    {
        let Some(reply) = send(store, way, &steps, writes).await? else {
            continue;
        };
        let replies = decode(&reply)?;
        let (now_us, replies) = take_time(&replies, way, view)?;
        let (found, _) = replies.as_chunks::<STEPS_OF_KEY>();
        for (key, found) in keys.iter().zip(found) {
            keep(key, found, now_us, view)?;
        }
        if !found.is_empty() || keys.is_empty() {
            return Ok(true);
        }
    }
    // The value leaves no room for the rest. So the store compares it in a second transaction.
    let Some(value) = store.get(&keys[0]).await? else {
        return Ok(false);
    };
    let steps = [steps[0].only_if(Condition::Equals(&value)), steps[1]];
    let reply = send(store, Way::Ordered, &steps, writes)
        .await?
        .unwrap_or_default();
    match take_time(&decode(&reply)?, Way::Ordered, view)? {
        (now_us, [fingerprint @ StepReply::Value(_), ttl]) => {
            keep(
                &keys[0],
                &[
                    fingerprint.clone(),
                    ttl.clone(),
                    StepReply::Value(Some(&value)),
                ],
                now_us,
                view,
            )?;
            Ok(true)
        }
        _ => Ok(false),
    }
}

async fn send(
    store: &Store,
    way: Way,
    steps: &[Step<'_>],
    writes: bool,
) -> Result<Option<Vec<u8>>, Reply> {
    let mut options = store.options(true);
    (options.is_typed, options.is_short) = (false, options.is_short && way != Way::Long);
    let mut operation = options.begin();
    let time = (way != Way::Asked).then(Step::time);
    time.iter()
        .chain(steps)
        .for_each(|step| step.encode(&mut operation));
    match way {
        Way::Asked => Ok(store.ask(operation).await),
        _ => store
            .order(&operation, writes, way == Way::Long)
            .await
            .map(Some),
    }
}

/// The time of the transaction in microseconds, and the other replies. A question has no time, and
/// brings no deadlines.
fn take_time<'r, 'a>(
    replies: &'r [StepReply<'a>],
    way: Way,
    view: &mut View,
) -> Result<(u64, &'r [StepReply<'a>]), Reply> {
    if way == Way::Asked {
        return Ok((0, replies));
    }
    let (time, rest) = replies.split_first().ok_or_else(no_store)?;
    let now_us = match time {
        StepReply::Number(us) => us.unsigned_abs(),
        // Protocol version 1 does not tell its time.
        _ => u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(0),
    };
    view.now_us.get_or_insert(now_us);
    view.misses_time = false;
    Ok((now_us, rest))
}

fn keep(
    key: &[u8],
    replies: &[StepReply<'_>; STEPS_OF_KEY],
    now_us: u64,
    view: &mut View,
) -> Result<(), Reply> {
    let [
        StepReply::Value(Some(fingerprint)),
        StepReply::Number(ttl),
        StepReply::Value(value),
    ] = replies
    else {
        return Err(no_store());
    };
    let expiry = u64::try_from(*ttl).map_or(Expiry::Never, |ttl| Expiry::At(now_us / 1000 + ttl));
    let entry = value.map(|value| Entry {
        value: value.into(),
        expiry,
    });
    view.missing.remove(key);
    view.insert(
        key.to_vec(),
        Fetched {
            entry,
            fingerprint: fingerprint.to_vec(),
            is_read: false,
        },
    );
    Ok(())
}
