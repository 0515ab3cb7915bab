//! Reports the progress of decrees, checkpoints, blocks and snapshots to the watchdog.

use std::time::Duration;

use twostep_protocol::__private::tracks_requests;

use super::replica_host::Host;
use crate::disk::lock;
use crate::node::observe::chain_progress::Report;
use crate::node::observe::watchdog::Work;
use crate::platform;
use crate::protocol::Readiness;

/// The slowest expected snapshot rate of another learner: half the rate of a throttled snapshot.
const SNAPSHOT_BYTES_PER_S: u64 = 5_000_000;

impl Host {
    pub(super) fn watch_progress(&self, readiness: &Readiness) {
        let order = &self.outbox.order;
        let own = &readiness.own;
        let now = platform::now();
        let configuration = &self.identification.cluster.configuration;
        let executed = order.executed();
        // The status reports each of these obstacles separately, so the watchdog need not.
        let is_able = readiness
            .quorums
            .iter()
            .all(|role| role.serving >= role.needed)
            && !own.diverged
            && !own.journal_stuck
            && self.stall_reason().is_none()
            && configuration.learners().contains(self.identification.node);

        // `stalled` needs leader changes, and too few nodes may see a request to elect anybody.
        let waits = readiness.stalled
            || self.machine.replica().is_some_and(tracks_requests)
            || readiness.behind.is_some()
            || own.voted.max(own.learned).0 > executed;
        order
            .watchdog
            .note(Work::Decrees, (is_able && waits).then_some(executed), now);

        let checkpoint = executed - executed % configuration.limits().checkpoint_every;
        let is_due = is_able && checkpoint > own.low.0;
        order
            .watchdog
            .note(Work::Checkpoints, is_due.then_some(own.low.0), now);

        if let Some((chain, stands_for)) = self.chain() {
            // A lagging node cannot tell a stalled chain from one that advances without it.
            let keeps_up = readiness.behind.is_none() && self.stall_reason().is_none();
            let since = stands_for
                .filter(|_| keeps_up)
                .and_then(|time| now.checked_sub(time));
            order.watchdog.note(
                Work::Blocks,
                since.map(|_| chain.height),
                since.unwrap_or(now),
            );
        }

        self.watch_snapshots(own.journal_stuck);
        order.watchdog.log(now);
    }

    pub(super) fn chain(&self) -> Option<Report> {
        *lock(&self.stall.as_ref()?.chain)
    }

    /// An image waits until the journal has its decrees, so a stuck journal excuses a late
    /// snapshot.
    fn watch_snapshots(&self, is_journal_stuck: bool) {
        let order = &self.outbox.order;
        let progress = self.snapshots.progress();
        let now = platform::now();
        let is_due = progress.is_writing && !is_journal_stuck || progress.failed.is_some();
        order
            .watchdog
            .note(Work::SnapshotWrites, is_due.then_some(progress.chunks), now);

        let bytes = progress.uncertified_bytes;
        let written_by_all = now + Duration::from_secs(bytes.unwrap_or(0) / SNAPSHOT_BYTES_PER_S);
        order.watchdog.note(
            Work::SnapshotCertificates,
            bytes.map(|_| progress.held.0),
            written_by_all,
        );
        order.on_snapshots(&progress);
    }
}
