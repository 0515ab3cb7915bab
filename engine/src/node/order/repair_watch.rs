//! Feeds the forecast of the repair, and its watchdog.
//!
//! A node does not know the size of the decrees that it lacks. The marks of the retention table tell what
//! their operations count, so both the work that is left and the work that is done use that measure.

use std::ops::Range;

use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::node::observe::watchdog::Work;
use crate::platform;

/// About what a decree without operations takes on disk.
const DECREE_BYTES: u64 = 280;

impl Upkeep {
    fn work_of(&self, decrees: &Range<u64>) -> u64 {
        let operations = self.order.recent.retention().bytes_of(decrees);
        operations + (decrees.end - decrees.start) * DECREE_BYTES
    }

    /// The repair has written these decrees into its incoming part.
    pub fn on_fetched(&self, decrees: &Range<u64>) {
        let work = self.work_of(decrees);
        lock(&self.repair).on_fetched(work);
    }

    /// Updates the forecast and the watchdog.
    pub fn watch_repair(&self) {
        let is_due = self.order.storage().is_some_and(|it| it.lacking > 0);
        let contents = self.shelf.lock();
        let gaps = contents.gaps().iter().filter(|_| is_due);
        let lacking = Vec::from_iter(gaps.flat_map(|gap| contents.lost().gaps(gap)));
        drop(contents);
        let work = lacking.iter().map(|gap| self.work_of(gap)).sum();
        let now = platform::now();
        let mut progress = lock(&self.repair);
        self.order.health.figures().repair_seconds = progress.forecast(work, now);
        let position = is_due.then_some(progress.steps);
        self.order.watchdog.note(Work::Repair, position, now);
    }
}
