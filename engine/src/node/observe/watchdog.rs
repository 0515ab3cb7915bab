//! Notices work that is due and does not advance. A node judges only its own work, by its own figures.
//! The stalls travel among the counters of its status. Releases before 0.4.0 have none.

#![expect(clippy::disallowed_types, reason = "its callers say what time it is")]

use std::sync::Mutex;
use std::time::{Duration, Instant};

use tracing::{info, warn};

use super::status::{CHAIN_STANDS, NodeStatus};
use crate::disk::lock;

/// The name of a work follows this.
pub(crate) const STALLED: &str = "stalled_seconds.";

/// All that must advance at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    Decrees,
    Checkpoints,
    SnapshotWrites,
    SnapshotCertificates,
    Repair,
    Retention,
    Scrub,
    Blocks,
}

impl Work {
    pub const ALL: [Work; 8] = [
        Work::Decrees,
        Work::Checkpoints,
        Work::SnapshotWrites,
        Work::SnapshotCertificates,
        Work::Repair,
        Work::Retention,
        Work::Scrub,
        Work::Blocks,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Work::Decrees => "decrees",
            Work::Checkpoints => "checkpoints",
            Work::SnapshotWrites => "snapshot_writes",
            Work::SnapshotCertificates => "snapshot_certificates",
            Work::Repair => "repair",
            Work::Retention => "retention",
            Work::Scrub => "scrub",
            Work::Blocks => "blocks",
        }
    }

    /// What a stall means for the node.
    pub fn symptom(self) -> &'static str {
        match self {
            Work::Decrees => "decrees or requests wait, and it executes none",
            Work::Checkpoints => "its next checkpoint is not certified",
            Work::SnapshotWrites => "it cannot write its snapshot",
            Work::SnapshotCertificates => {
                "its snapshot is not certified, because too few learners have an equal one"
            }
            Work::Repair => "its repair fetches none of the decrees that it lacks",
            Work::Retention => "its retention cannot delete old decrees",
            Work::Scrub => "its scrub cannot check its files",
            Work::Blocks => CHAIN_STANDS,
        }
    }

    /// How long the work may be due without an advance.
    fn patience(self) -> Duration {
        Duration::from_secs(match self {
            Work::SnapshotWrites | Work::SnapshotCertificates | Work::Blocks => 10,
            Work::Decrees | Work::Checkpoints | Work::Retention | Work::Scrub => 30,
            Work::Repair => 60,
        })
    }

    /// For how long the work has stalled at a node. 0 if it has not.
    pub fn stalled_seconds(self, status: &NodeStatus) -> u64 {
        status.counters.get(&self.counter()).copied().unwrap_or(0)
    }

    pub fn counter(self) -> String {
        format!("{STALLED}{}", self.name())
    }
}

/// The threads of a node share it, so the loop notices a thread that hangs.
#[derive(Default)]
pub(crate) struct Watchdog(Mutex<[Watch; Work::ALL.len()]>);

#[derive(Clone, Copy, Default)]
struct Watch {
    /// The position of work that is due, and since when it has been there.
    due: Option<(u64, Instant)>,
    is_logged: bool,
}

impl Watchdog {
    /// `position` changes whenever the work advances. It is None while nothing is due. The patience
    /// for a new position begins at `from`.
    pub fn note(&self, work: Work, position: Option<u64>, from: Instant) {
        let due = &mut lock(&self.0)[work as usize].due;
        if due.map(|(position, _)| position) != position {
            *due = position.map(|position| (position, from));
        }
    }

    /// Work that is always due has begun, or has had a successful turn.
    pub fn feed(&self, work: Work, now: Instant) {
        lock(&self.0)[work as usize].due = Some((0, now));
    }

    pub fn stalled_for(&self, work: Work, now: Instant) -> Option<Duration> {
        let (_, since) = lock(&self.0)[work as usize].due?;
        Some(now.saturating_duration_since(since)).filter(|time| *time >= work.patience())
    }

    /// Logs the beginning and the end of each stall.
    pub fn log(&self, now: Instant) {
        for work in Work::ALL {
            let is_stalled = self.stalled_for(work, now).is_some();
            let was_stalled =
                std::mem::replace(&mut lock(&self.0)[work as usize].is_logged, is_stalled);
            match (was_stalled, is_stalled) {
                (false, true) => warn!(
                    "this node has STALLED: {}; `twostep status --dir NODE-DIR` says what to do",
                    work.symptom()
                ),
                (true, false) => info!("the stall of {} has ended", work.name()),
                _ => {}
            }
        }
    }

    pub fn counters(&self, now: Instant) -> [(String, u64); Work::ALL.len()] {
        Work::ALL.map(|work| {
            (
                work.counter(),
                self.stalled_for(work, now).unwrap_or_default().as_secs(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_stalls_only_while_it_is_due_and_stays_at_one_position() {
        let start = crate::platform::now();
        for work in Work::ALL {
            let watchdog = Watchdog::default();
            let at = |halves: u32| start + work.patience() * halves / 2;
            let positions = [
                None,
                None,
                None,
                Some(1),
                Some(1),
                Some(1),
                Some(2),
                Some(2),
                Some(2),
                None,
            ];
            let stalled = (0..).zip(positions).filter(|(time, position)| {
                watchdog.note(work, *position, at(*time));
                watchdog.stalled_for(work, at(*time)).is_some()
            });
            assert_eq!(Vec::from_iter(stalled.map(|(time, _)| time)), [5, 8]);
            watchdog.feed(work, at(10));
            assert_eq!(watchdog.stalled_for(work, at(11)), None);
            assert_eq!(watchdog.stalled_for(work, at(12)), Some(work.patience()));
        }
    }
}
