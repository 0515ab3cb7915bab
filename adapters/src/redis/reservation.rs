//! Keeps all other writers off the keys on which a round has lost again and again.
//!
//! A reservation is a cache of the store that never hands its keys back early. So it also stops
//! other gateways, and leaves other keys alone. It only helps: the guards of the round still decide.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::client::SessionPool;
use twostep_engine::store::key_value::lease::{KeyRange, LeaseReply, LeaseRequest};
use twostep_engine::store::key_value::{KeyValueError, KeyValueReply};

/// The most keys or prefixes of one reservation. The store has 256 caches.
const RANGES_MAX: usize = 16;
/// The store caches no longer key. A prefix of this length stands for one.
const KEY_BYTES_MAX: usize = 128;
/// Writers wait this long for a gateway that has died, and for three of its attempts besides.
const TTL_MIN: Duration = Duration::from_millis(500);
const TTL_MAX: Duration = Duration::from_secs(15);
/// After a reservation the store gives writers a turn of 50 ms.
const ASK_EVERY: Duration = Duration::from_millis(20);
const ASKS_MAX: usize = 5;

/// Dropping it releases the keys in the background.
pub struct Reservation {
    sessions: Arc<SessionPool>,
    releases: Vec<Vec<u8>>,
}

impl Reservation {
    /// Reserves as many of the keys as the store grants, for an attempt that takes about `attempt`.
    pub async fn of(sessions: &Arc<SessionPool>, keys: &[Vec<u8>], attempt: Duration) -> Self {
        let mut reservation = Reservation {
            sessions: Arc::clone(sessions),
            releases: Vec::new(),
        };
        let ttl = (TTL_MIN + 3 * attempt).min(TTL_MAX);
        let grants = ranges(keys)
            .into_iter()
            .map(|range| grant(sessions, range, ttl));
        let granted = futures_util::future::join_all(grants).await;
        reservation.releases.extend(granted.into_iter().flatten());
        reservation
    }

    /// The operations that release the keys. The caller sends them just before its writes.
    pub fn into_releases(mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.releases)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        for release in self.releases.drain(..) {
            let sessions = Arc::clone(&self.sessions);
            tokio::spawn(async move { sessions.call(&release).await });
        }
    }
}

/// The keys themselves if they are few and short. Otherwise the longest prefixes that cover them.
fn ranges(keys: &[Vec<u8>]) -> Vec<KeyRange> {
    let cut =
        |length: usize| BTreeSet::from_iter(keys.iter().map(|key| &key[..length.min(key.len())]));
    let lengths = Vec::from_iter(1..=KEY_BYTES_MAX);
    let length = lengths.partition_point(|length| cut(*length).len() <= RANGES_MAX);
    let range = |start: &[u8]| match start.len() < length {
        true => KeyRange::Key(start.to_vec()),
        false => KeyRange::Prefix(start.to_vec()),
    };
    cut(length).into_iter().map(range).collect()
}

/// Returns the operation that releases the range.
async fn grant(sessions: &SessionPool, range: KeyRange, ttl: Duration) -> Option<Vec<u8>> {
    let request = LeaseRequest::Grant {
        ttl_ms: ttl.as_millis().try_into().ok()?,
        cached: Some(range),
    };
    for _ in 0..ASKS_MAX {
        let reply = sessions.call(&request.to_bytes()).await.ok()?.reply;
        match (LeaseReply::decode(&reply), KeyValueReply::decode(&reply)) {
            (Ok(LeaseReply::Lasts { lease, .. }), _) => {
                return Some(LeaseRequest::Release(lease).to_bytes());
            }
            (_, Ok(KeyValueReply::Error(KeyValueError::WriterWaits))) => {}
            _ => break,
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_ranges_cover_any_keys_and_little_else() {
        let counters = |count: usize| {
            Vec::from_iter((0..count).map(|number| format!("n/{number}").into_bytes()))
        };
        let bytes = Vec::from_iter((0..=255).map(|byte| vec![byte]));
        for (keys, other, is_covered) in [
            (counters(16), "n/16", false),
            (counters(4000), "m/1", false),
            (vec![vec![b'a'; 1000]], "aaa", false),
            (bytes, "other", true),
            (Vec::new(), "other", false),
        ] {
            let ranges = ranges(&keys);
            let covers = |key: &[u8]| ranges.iter().any(|range| range.contains(key));
            assert!(
                ranges.len() <= RANGES_MAX
                    && ranges.iter().all(|range| range.may_be_cached_for(TTL_MAX))
            );
            assert!(keys.iter().all(|key| covers(key)));
            assert_eq!(covers(other.as_bytes()), is_covered, "{other}");
        }
    }
}
