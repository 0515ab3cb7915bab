//! The snapshot of the state with which an epoch begins (protocol.md section 9).
//!
//! A late learner may wait for it, and the epoch for the votes of that learner. No later image follows
//! then, so the host makes this one again if it could not be written.

use std::time::Duration;

use super::ports::Links;
use super::replica_host::Host;
use crate::machine::{Input, Replies, SnapshotOutcome};
use crate::types::Time;

const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Host {
    /// Call it before the replica gets this outcome. The replica has not executed the base, so it lacks the results.
    pub(super) fn follow_base_snapshot(
        &mut self,
        links: &mut impl Links,
        now: Time,
        outcome: &SnapshotOutcome,
    ) {
        let base = self.identification.cluster.configuration.base();
        let Some(pending) = &mut self.resources.base_snapshot else {
            return;
        };
        match *outcome {
            SnapshotOutcome::Failed { decree } if decree == base => {
                pending.retry_at = Some(now + RETRY_AFTER);
            }
            SnapshotOutcome::Imaged { decree, .. } if decree == base => {
                let executed = Input::Executed {
                    decree,
                    replies: &Replies::default(),
                    results: pending.results,
                    imaged: true,
                };
                self.step(links, now, executed);
            }
            SnapshotOutcome::Held(_) => self.resources.base_snapshot = None,
            _ => {}
        }
    }

    /// The executor ignores this once it has executed a decree of the epoch.
    pub(super) fn retry_base_snapshot(&mut self, now: Time) {
        if let Some(pending) = &mut self.resources.base_snapshot
            && pending.retry_at.take_if(|at| *at <= now).is_some()
        {
            self.execution.image_base();
        }
    }
}
