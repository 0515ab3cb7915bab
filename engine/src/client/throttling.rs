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

/// When each node has sent its last notice. The client's loop writes this.
#[derive(Debug, Default)]
pub(super) struct ThrottleNotices(Mutex<BTreeMap<NodeId, Instant>>);

impl ThrottleNotices {
    pub fn add(&self, from: NodeId) {
        lock(&self.0).insert(from, platform::now());
    }

    pub fn is_recent(&self, from: NodeId) -> bool {
        let notices = lock(&self.0);
        notices
            .get(&from)
            .is_some_and(|at| platform::since(*at) < NOTICE_LASTS)
    }
}
