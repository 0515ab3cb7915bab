//! How long a current follower waits for the body of a decree whose digests agree.
//!
//! A late body doubles the wait, because the link may be slow. One quick source shows that it is not, and
//! lowers the wait for all. So a liar cannot keep the wait long by sending its bodies just in time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::held::RENEW_EVERY;
use super::links::PAUSE;
use crate::types::{NodeId, Time};

/// The wait falls only after a source has been quick for this long. Small bodies are quick on any link.
const CALM: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct BodyPatience {
    pub wait: Duration,
    /// Since when each source has sent only quick bodies.
    quick_since: BTreeMap<NodeId, Time>,
}

impl BodyPatience {
    pub fn new() -> BodyPatience {
        BodyPatience {
            wait: PAUSE,
            quick_since: BTreeMap::new(),
        }
    }

    /// A body has arrived this long after its digests agreed.
    pub fn on_body(&mut self, source: NodeId, took: Duration, now: Time) {
        let since = self.quick_since.entry(source).or_insert(now);
        if took >= self.wait / 4 {
            *since = now;
        } else if now.since(*since) >= CALM {
            self.wait = PAUSE.max(self.wait * 3 / 4);
            self.quick_since.clear();
        }
    }

    /// A source has sent no body within `waited`. The next one gets twice as long, up to [`RENEW_EVERY`].
    pub fn on_late(&mut self, waited: Duration) {
        self.wait = RENEW_EVERY.min(waited * 2);
        self.quick_since.clear();
    }
}
