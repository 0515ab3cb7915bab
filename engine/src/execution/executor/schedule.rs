//! Decides after which decrees learners take snapshots (protocol.md section 5.4). The schedule
//! depends only on the order, so all learners agree.

use twostep_protocol::__private::{OpeningSnapshots, Rule};

use crate::configuration::{Configuration, Limits};
use crate::types::Decree;

/// A decree that is synced alone writes at least one block. Bytes.
const DECREE_BYTES_MIN: u64 = 4096;

#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    limits: Limits,
    /// Whether the interval between snapshots grows with the size of the state.
    by_state: bool,
    opening: OpeningSnapshots,
    /// A checkpoint with an unscheduled image. Either an admin has asked for it, or it is the first
    /// checkpoint of an epoch, which some learners may have entered without a state.
    pub extra: Option<Decree>,
    /// The decree of the newest image.
    pub imaged: Decree,
    /// The bytes of bodies since the newest image.
    pub bytes: u64,
}

impl Schedule {
    pub fn new(configuration: &Configuration) -> Schedule {
        let limits = *configuration.limits();
        let opening = OpeningSnapshots::of(configuration);
        Schedule {
            limits,
            by_state: limits.snapshot_every_bytes >= Limits::BY_STATE
                && Rule::SnapshotsByState.holds_in(configuration.version()),
            opening,
            extra: opening.checkpoint,
            imaged: Decree::NONE,
            bytes: 0,
        }
    }

    /// Enters the next epoch, and keeps the progress since the newest image.
    pub fn enter(&mut self, configuration: &Configuration) {
        *self = Schedule {
            imaged: self.imaged,
            bytes: self.bytes,
            ..Schedule::new(configuration)
        };
    }

    /// Continues after the snapshot of this decree.
    pub fn resume(&mut self, decree: Decree) {
        self.bytes = 0;
        if self.is_base(decree) {
            self.extra = self.opening.checkpoint;
        }
    }

    /// Whether the epoch begins after this decree, and may have a snapshot there.
    pub fn is_base(&self, decree: Decree) -> bool {
        self.opening.base == Some(decree)
    }

    /// Schedules an extra snapshot for the first checkpoint at or after this decree.
    pub fn request(&mut self, decree: Decree) {
        let every = self.limits.checkpoint_every;
        self.extra = Some(Decree(decree.0.next_multiple_of(every)));
    }

    /// Whether the newest image may be written slowly: nobody waits for it, and the interval until
    /// the next image grows with the state.
    pub fn may_throttle(&self) -> bool {
        self.by_state && self.extra != Some(self.imaged)
    }

    /// Whether a regular image can follow this decree, depending on the sizes of the bodies.
    pub fn may_be_due(&self, decree: Decree) -> bool {
        let limits = &self.limits;
        let every = [limits.checkpoint_every, limits.snapshot_every];
        every.iter().any(|every| decree.0.is_multiple_of(*every))
    }

    /// Counts a decree with a body of this length. Returns whether an image follows it.
    pub fn is_due(&mut self, decree: Decree, length: u64, state_bytes: impl Fn() -> u64) -> bool {
        let limits = &self.limits;
        self.bytes += if self.by_state { cost(length) } else { length };
        let regular = decree.0.is_multiple_of(limits.snapshot_every)
            || decree.0.is_multiple_of(limits.checkpoint_every)
                && self.bytes >= limits.snapshot_bytes_usual();
        let is_worthwhile = || !self.by_state || self.bytes >= rounded(state_bytes());
        let due = regular && is_worthwhile() || Some(decree) == self.extra;
        if due {
            self.imaged = decree;
            self.bytes = 0;
        }
        due
    }
}

/// The bytes that a body of this length uses in a journal.
pub(super) fn cost(length: u64) -> u64 {
    length.max(DECREE_BYTES_MIN)
}

/// Rounds up by less than a quarter. So a learner with a slightly wrong state still takes snapshots
/// at the same decrees as the others, and detects the difference.
fn rounded(bytes: u64) -> u64 {
    let step = 1 << bytes.checked_ilog2().unwrap_or(0).saturating_sub(2);
    bytes.checked_next_multiple_of(step).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of the snapshots of a state during 2^20 decrees of 20,000 bytes.
    fn written(by_state: bool, state_bytes: u64) -> u64 {
        let mut schedule = Schedule {
            limits: Limits::default(),
            by_state,
            opening: OpeningSnapshots::default(),
            extra: None,
            imaged: Decree::NONE,
            bytes: 0,
        };
        let due = |decree: &u64| schedule.is_due(Decree(*decree), 20_000, || state_bytes);
        (1..=1 << 20).filter(due).count() as u64 * state_bytes
    }

    #[test]
    fn snapshots_cost_no_more_than_the_journal() {
        let journal = 20_000 << 20;
        for state_bytes in [600_000_000, 3_000_000_000] {
            assert!(written(false, state_bytes) > journal);
            let bytes = written(true, state_bytes);
            assert!((journal / 2..=journal).contains(&bytes), "{bytes}");
        }
        assert_eq!(written(true, 30_000_000), written(false, 30_000_000));
    }
}
