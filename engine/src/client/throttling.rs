//! What the leader has said about this client's rate (`engine/docs/gate.md`, "Usage").
//!
//! One node may lie, so this only explains a call that has failed. It decides no outcome.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::disk::lock;
use crate::platform;
use crate::types::NodeId;

/// The leader repeats its notice once an interval.
const NOTICE_LASTS: Duration = Duration::from_secs(3);
/// After such a pause, a notice is news for the log.
const WARN_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// When each node has sent its last notice. The client's loop writes this.
#[derive(Debug, Default)]
pub(super) struct ThrottleNotices(Mutex<BTreeMap<NodeId, Instant>>);

impl ThrottleNotices {
    pub fn add(&self, from: NodeId) {
        let before = lock(&self.0).insert(from, platform::now());
        if before.is_none_or(|at| platform::since(at) >= WARN_AGAIN_AFTER) {
            tracing::warn!(
                "node {from} says that it throttles this client, because too many of its requests append nothing"
            );
        }
    }

    pub fn is_recent(&self, from: NodeId) -> bool {
        let notices = lock(&self.0);
        notices
            .get(&from)
            .is_some_and(|at| platform::since(*at) < NOTICE_LASTS)
    }
}
