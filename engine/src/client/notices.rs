//! What nodes have told this client unasked: that the leader slows it (`engine/docs/gate.md`, "Usage"),
//! that the cluster cannot append, or that the client is revoked.
//!
//! Notices only explain a call that has failed. They decide no outcome.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::revocation::Revocation;
use crate::disk::lock;
use crate::equal_answers::EqualAnswers;
use crate::hindrance::Hindrance;
use crate::order::messages::THROTTLED;
use crate::platform;
use crate::types::NodeId;

/// A node repeats its notice at least once an interval.
const NOTICE_LASTS: Duration = Duration::from_secs(3);
/// After such a pause, a notice is news for the log.
const WARN_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The last notice of each kind from each node. The client's loop writes this.
#[derive(Debug, Default)]
pub(super) struct Notices {
    throttled: Mutex<BTreeMap<NodeId, Instant>>,
    hindrances: Mutex<EqualAnswers<(Hindrance, Instant)>>,
    revocation: watch::Sender<Option<Revocation>>,
}

impl Notices {
    /// Returns false if the message is no notice.
    pub fn take(&self, from: NodeId, message: &[u8]) -> bool {
        if let Some(hindrance) = Hindrance::of_notice(message) {
            lock(&self.hindrances).add(from, (hindrance, platform::now()));
        } else if message == THROTTLED {
            let before = lock(&self.throttled).insert(from, platform::now());
            if before.is_none_or(|at| platform::since(at) >= WARN_AGAIN_AFTER) {
                tracing::warn!(
                    "node {from} says that it throttles this client, because too many of its requests append nothing"
                );
            }
        } else {
            return false;
        }
        true
    }

    pub fn set_revocation(&self, revocation: Option<Revocation>) {
        match (self.revocation.send_replace(revocation), revocation) {
            (None, Some(revocation)) => tracing::warn!("{revocation}"),
            (Some(_), None) => {
                tracing::info!("too few nodes refuse this client now, so it tries again");
            }
            _ => {}
        }
    }

    pub fn revocation(&self) -> Option<Revocation> {
        *self.revocation.borrow()
    }

    pub async fn until_revoked(&self) -> Revocation {
        let mut told = self.revocation.subscribe();
        let told = told.wait_for(Option::is_some).await.map(|it| *it);
        told.ok().flatten().expect("`self` keeps the sender")
    }

    pub fn is_throttled_by(&self, node: NodeId) -> bool {
        lock(&self.throttled).get(&node).is_some_and(is_recent)
    }

    /// The hindrance that `quorum` nodes have lately named.
    pub fn hindrance(&self, quorum: usize) -> Option<Hindrance> {
        let told = lock(&self.hindrances);
        let agreed = told.agreed(quorum, |(one, at)| is_recent(at).then_some(*one));
        agreed.map(|(hindrance, _)| hindrance)
    }
}

fn is_recent(at: &Instant) -> bool {
    platform::since(*at) < NOTICE_LASTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_cannot_name_a_hindrance_however_often_it_does() {
        let notices = Notices::default();
        for _ in 0..2 {
            assert!(notices.take(NodeId(0), &Hindrance::NoSpace.to_notice()));
        }
        assert!(notices.take(NodeId(1), &Hindrance::Lag.to_notice()));
        assert_eq!(notices.hindrance(2), None);
        assert!(notices.take(NodeId(2), &Hindrance::Lag.to_notice()));
        assert_eq!(notices.hindrance(2), Some(Hindrance::Lag));
    }
}
