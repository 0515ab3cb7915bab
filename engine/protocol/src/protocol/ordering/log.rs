//! The log of a learner: the newest learned decrees, for others to pull and for its own execution.
//!
//! | what | is kept while |
//! |---|---|
//! | decrees that this node has not executed and recorded | always |
//! | decrees above the last but one certified snapshot | the log is below its bound of bytes. Others may need them (protocol.md section 5.4) |
//! | older decrees | the log is also below its bound of decrees |
//!
//! What the bound of bytes drops is in the journal, or in the next snapshot. The bound doubles
//! while others catch up ([`Log::hold`]): without a journal, only the log leads on from their
//! snapshot.
//!
//! The log keeps the *values* of dropped decrees above the last but one snapshot. A learner that installs a
//! snapshot below its log needs them to fetch the bodies again.

use std::collections::VecDeque;

use crate::message::batch::Batch;
use crate::types::{Decree, Value};

/// The most values of dropped decrees: as many as a journal can read back.
const DROPPED_MAX: usize = 1 << 22;

#[derive(Debug, Default)]
pub struct Log {
    batches: VecDeque<Batch>,
    /// The values of the decrees right below `batches`.
    dropped: VecDeque<Value>,
    /// This node is about to execute the decrees above this one again.
    replays_above: Option<Decree>,
    newest: Decree,
    /// The node itself needs the decrees above this one.
    needed_above: Decree,
    /// Two certified snapshots hold everything up to here.
    covered: Decree,
    /// Other learners are about to ask for the decrees above this one.
    held_above: Option<Decree>,
    bytes: usize,
    decrees_max: usize,
    bytes_max: usize,
}

impl Log {
    pub fn new(decrees_max: usize, bytes_max: usize) -> Log {
        Log {
            decrees_max,
            bytes_max,
            ..Log::default()
        }
    }

    /// Panics if it is not the next decree.
    pub fn push(&mut self, decree: Decree, batch: Batch) {
        assert_eq!(decree, self.newest.next(), "a log has no gaps");
        self.newest = decree;
        self.bytes += cost(&batch);
        self.batches.push_back(batch);
        self.trim();
    }

    /// Drops everything and goes on above `decree`.
    pub fn resume(&mut self, decree: Decree) {
        self.batches.clear();
        self.dropped.clear();
        self.bytes = 0;
        (self.newest, self.needed_above) = (decree, decree);
    }

    /// The node itself needs the decrees above this one. That falls when it installs an older
    /// snapshot, since it executes what follows again.
    pub fn release(&mut self, decree: Decree) {
        self.needed_above = decree;
        self.trim();
    }

    pub fn cover(&mut self, decree: Decree) {
        self.covered = self.covered.max(decree);
        self.trim();
    }

    /// Other learners are about to ask for the decrees above this one, if there is one.
    pub fn hold(&mut self, decree: Option<Decree>) {
        if decree != self.held_above {
            self.held_above = decree;
            self.trim();
        }
    }

    pub fn get(&self, decree: Decree) -> Option<&Batch> {
        let back = self.newest.0.checked_sub(decree.0)?;
        let place = (self.batches.len() as u64).checked_sub(back + 1)?;
        self.batches.get(usize::try_from(place).ok()?)
    }

    /// The decree below the oldest one that it keeps.
    pub fn base(&self) -> Decree {
        Decree(self.newest.0 - self.batches.len() as u64)
    }

    /// This node is about to execute the decrees above this one again, if there is one.
    pub(crate) fn replay_above(&mut self, decree: Option<Decree>) {
        self.replays_above = decree;
    }

    /// The decree below the oldest one whose value it knows.
    pub(crate) fn values_base(&self) -> Decree {
        Decree(self.base().0 - self.dropped.len() as u64)
    }

    /// The value of a decree whose body it has dropped.
    pub(crate) fn dropped_value(&self, decree: Decree) -> Option<Value> {
        let place = decree.0.checked_sub(self.values_base().next().0)?;
        self.dropped.get(usize::try_from(place).ok()?).copied()
    }

    fn trim(&mut self) {
        self.drop_bodies();
        let needed = self.covered.min(self.needed_above);
        let needed = self.replays_above.map_or(needed, |own| own.min(needed));
        while self.dropped.len() > DROPPED_MAX
            || !self.dropped.is_empty() && self.values_base() < needed
        {
            self.dropped.pop_front();
        }
    }

    fn drop_bodies(&mut self) {
        loop {
            let many = self.batches.len() > self.decrees_max && self.base() < self.covered;
            let held = self.held_above.is_some_and(|held| held <= self.base());
            let bytes_max = self.bytes_max.saturating_mul(if held { 2 } else { 1 });
            let large = self.bytes > bytes_max;
            if !(many || large) || self.base() >= self.needed_above {
                return;
            }
            let dropped = self
                .batches
                .pop_front()
                .expect("a log above a bound is not empty");
            self.bytes -= cost(&dropped);
            self.dropped.push_back(dropped.value());
        }
    }
}

/// The memory that a batch takes. Small bodies live in buffers of a minimal size. Bytes.
fn cost(batch: &Batch) -> usize {
    batch.body().len().max(512)
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::protocol::testing::scope;

    fn noop() -> Batch {
        Batch::noop(&scope())
    }

    /// A log with room for the bytes of two batches.
    fn small() -> Log {
        Log::new(usize::MAX, 2 * cost(&noop()))
    }

    /// Learns and executes these decrees.
    fn grow(log: &mut Log, decrees: RangeInclusive<u64>) {
        for decree in decrees.map(Decree) {
            log.push(decree, noop());
            log.release(decree);
        }
    }

    #[test]
    fn the_log_is_bounded_but_keeps_what_is_needed() {
        let mut log = Log::new(3, usize::MAX);
        for decree in 1..=5 {
            log.push(Decree(decree), noop());
        }
        assert!(log.get(Decree(1)).is_some(), "nothing was released yet");
        log.release(Decree(1));
        assert!(log.get(Decree(1)).is_some(), "no snapshot covers it");
        log.cover(Decree(4));
        assert!(log.get(Decree(1)).is_none());
        assert!(log.get(Decree(2)).is_some());
        log.release(Decree(5));
        assert_eq!(log.base(), Decree(2), "three are kept for others");
        assert!(log.get(Decree(5)).is_some() && log.get(Decree(6)).is_none());

        log.resume(Decree(9));
        assert_eq!(log.base(), Decree(9));
        assert!(log.get(Decree(5)).is_none() && log.get(Decree(9)).is_none());
        log.push(Decree(10), noop());
        assert!(log.get(Decree(10)).is_some());
    }

    #[test]
    fn bytes_are_bounded_without_any_certificate() {
        let mut log = small();
        grow(&mut log, 1..=5);
        assert_eq!(log.base(), Decree(3));
        log.resume(Decree(16));
        assert_eq!(log.base(), Decree(16));
        log.push(Decree(17), noop());
        assert!(log.get(Decree(17)).is_some() && log.get(Decree(16)).is_none());
    }

    #[test]
    fn the_log_keeps_twice_as_much_for_learners_that_catch_up() {
        let mut log = small();
        grow(&mut log, 1..=3);
        assert_eq!(log.base(), Decree(1));
        log.hold(Some(Decree(2)));
        grow(&mut log, 4..=6);
        assert_eq!(log.base(), Decree(2), "decree 2 goes, the next one is held");
        grow(&mut log, 7..=9);
        assert_eq!(log.base(), Decree(5), "there is a bound all the same");
        log.hold(None);
        assert_eq!(log.base(), Decree(7));
    }

    #[test]
    fn values_stay_above_the_older_snapshot_and_above_one_that_the_node_receives() {
        let mut log = small();
        grow(&mut log, 1..=9);
        assert_eq!((log.values_base(), log.base()), (Decree(0), Decree(7)));
        log.replay_above(Some(Decree(2)));
        log.cover(Decree(4));
        let known = |log: &Log| {
            (1..=9)
                .filter(|at| log.dropped_value(Decree(*at)).is_some())
                .collect::<Vec<_>>()
        };
        assert_eq!(known(&log), [3, 4, 5, 6, 7]);
        log.replay_above(None);
        log.release(Decree(9));
        assert_eq!(known(&log), [5, 6, 7]);
    }

    #[test]
    fn what_is_executed_again_is_needed_again() {
        let mut log = small();
        log.hold(Some(Decree(2)));
        grow(&mut log, 1..=6);
        assert_eq!(log.base(), Decree(2));
        log.release(Decree(3));
        log.hold(None);
        assert_eq!(log.base(), Decree(3), "an older snapshot was installed");
        log.release(Decree(6));
        assert_eq!(log.base(), Decree(4));
    }
}
