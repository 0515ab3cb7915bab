//! Finds the operations that are older than `order_age_s`.

use std::sync::Arc;
use std::time::Duration;

use twostep_protocol::__private::Rule;

use crate::disk::lock;
use crate::execution::notes::Note;
use crate::message::batch::Batch;
use crate::node::order::history::History;
use crate::node::order::shared::KeptOrder;
use crate::node::order::shelf::Shelf;

/// The most decrees that one turn reads to find the last expired operation.
const SEARCHED_MAX: u64 = 4096;

pub(super) struct AgeLimit {
    history: History,
    /// The first decree that is not known to be too old.
    first_unexpired: u64,
    /// The agreed time of the decree before `first_unexpired`.
    aged_time: Duration,
    /// The last decree with an expired operation, or 0.
    pub expired: u64,
}

impl AgeLimit {
    pub fn new(order: &Arc<KeptOrder>) -> AgeLimit {
        AgeLimit {
            history: History::new(order),
            first_unexpired: 1,
            aged_time: Duration::ZERO,
            expired: 0,
        }
    }

    /// Lets the operations from before `oldest` expire.
    pub fn advance(&mut self, shelf: &Shelf, oldest: Duration) {
        if oldest < self.aged_time {
            // The clocks were ahead and have been corrected. Serve again what is still on disk.
            *self = AgeLimit::new(&self.history.order);
        }
        let before = self.first_unexpired.max(shelf.lock().floor());
        self.first_unexpired = before;
        // The agreed time can fall where an epoch begins. A decree before an old one is old, too.
        let epochs = lock(&self.history.order.configurations).clone();
        for epoch in epochs {
            let may_fall = epoch.time_set_back().is_some() || epoch.epoch().0 == 0;
            if may_fall && epoch.base().0 >= self.first_unexpired {
                self.pass_if_old(epoch.base().0 + 1, oldest);
            }
        }
        let mut step = 1;
        while step > 0 {
            let decree = shelf.lock().next_held(self.first_unexpired + step - 1);
            step = if self.pass_if_old(decree, oldest) {
                2 * step
            } else {
                step / 2
            };
        }
        let searched = self
            .first_unexpired
            .saturating_sub(SEARCHED_MAX)
            .max(before);
        let last =
            (searched..self.first_unexpired).rfind(|decree| self.may_have_operations(*decree));
        let unsearched = (searched > before).then(|| searched - 1);
        self.expired = self.expired.max(last.or(unsearched).unwrap_or(0));
        let order = &self.history.order;
        if Rule::AgreedRetention.holds_in(order.configuration().version()) {
            // The cursors of idle consumers stay at this decree, however many empty decrees follow.
            let newest = order.recent.retention().state().newest_operation;
            self.expired = self.expired.min(newest);
        }
        self.history.release();
    }

    fn pass_if_old(&mut self, decree: u64, oldest: Duration) -> bool {
        let Some(time) = self.time_of(decree).filter(|time| *time < oldest) else {
            return false;
        };
        self.first_unexpired = decree + 1;
        self.aged_time = time;
        true
    }

    /// The agreed time of a decree. A restored cluster counts time from 0 until its leader knows
    /// the clocks. Such a decree takes the next real time, so that it does not expire the restored
    /// decrees.
    fn time_of(&mut self, decree: u64) -> Option<Duration> {
        let reader = self.history.shelf.as_mut()?;
        let mut notes =
            (decree..decree + SEARCHED_MAX).map_while(|at| Note::parse(reader.decree(at)?.note));
        let timed = notes.find(|note| note.time > note.decree)?;
        Some(Duration::from_nanos(timed.time))
    }

    fn may_have_operations(&mut self, decree: u64) -> bool {
        let stored = self.history.shelf.as_mut().and_then(|it| it.decree(decree));
        if stored.is_some_and(|stored| stored.length <= Batch::HEADER_BYTES) {
            return false;
        }
        let limits = *self.history.order.configuration().limits();
        let read = self.history.decree(decree, &limits);
        read.is_none_or(|one| !one.indexes().is_empty())
    }
}
