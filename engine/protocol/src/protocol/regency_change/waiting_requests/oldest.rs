//! When the oldest request of each kind began to wait. Each step asks that, and few steps change it.

use std::time::Duration;

use super::TrackedRequest;
use crate::types::{Decree, Time, earlier};

/// A leader that served this many decrees since a request began to wait may have full links.
pub(super) const SERVED: u64 = 8;
/// Then the request may wait this many times as long.
pub(super) const BUSY: u32 = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Oldest {
    /// What f+1 learners had acknowledged when this was computed, and W.
    pub progress: Decree,
    pub window: u64,
    /// A request is in `busy` once the leader has served [`SERVED`] decrees during its wait.
    idle: Option<Time>,
    busy: Option<Time>,
    /// A request counts here W decrees after f+1 proposers relayed it.
    pub ignored: Option<Time>,
    /// A request counts here once this proposer has told the leader.
    pub told: Option<Time>,
}

impl Oldest {
    pub fn of<'a>(
        requests: impl Iterator<Item = &'a TrackedRequest>,
        progress: Decree,
        window: u64,
    ) -> Oldest {
        let mut oldest = Oldest {
            progress,
            window,
            ..Oldest::default()
        };
        for one in requests {
            let is_busy = progress.since(one.since_decree) >= SERVED;
            let kind = if is_busy {
                &mut oldest.busy
            } else {
                &mut oldest.idle
            };
            *kind = earlier(*kind, Some(one.since));
            if let Some(relayed_at) = one.relayed_at {
                let is_ignored = progress.since(relayed_at) >= window;
                oldest.ignored = earlier(oldest.ignored, is_ignored.then_some(one.since));
            }
            oldest.told = earlier(oldest.told, one.told_since());
        }
        oldest
    }

    pub fn of_all(&self) -> Option<Time> {
        earlier(self.idle, self.busy)
    }

    /// When the first request has waited for `time`, or longer if the leader is busy.
    pub fn deadline(&self, time: Duration) -> Option<Time> {
        earlier(
            self.idle.map(|since| since + time),
            self.busy.map(|since| since + time * BUSY),
        )
    }
}
