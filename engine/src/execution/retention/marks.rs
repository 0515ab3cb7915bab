//! A short index of the order: how old a decree is, and how much was appended after it.
//!
//! Each decree with an operation gets a mark. Marks thin out as they age, so their number grows with
//! the logarithm of the order's length and age. Operations expire only up to a mark, so thinning can
//! only keep them longer.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::setting::Retention;
use super::weight::Weight;
use crate::execution::producers::wire::Place;

/// Two marks are about this fraction of their age apart, in time and in bytes.
const PRECISION: u64 = 16;
/// A run of decrees without operations gets a mark after this much, so that it can expire, too. Bytes.
const UNMARKED_WASTE_MAX: u64 = 8 << 20;
const THINS_EVERY: u32 = 32;
/// An idle cluster orders an empty decree this many times in each retention, but at most once a second.
const TICKS: u32 = 64;
const TICK_MIN: Duration = Duration::from_secs(1);
/// A longer step of the agreed time is an outage, or a jump of the clocks. It ages nothing.
const STEP_TICKS_MAX: u32 = 4;

/// The end of a decree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub decree: u64,
    /// What all decrees up to here count.
    pub bytes: u64,
    /// The agreed time. Nanoseconds.
    pub time: u64,
    /// The sum of the steps of the agreed time that have counted. Nanoseconds.
    pub uptime: u64,
    /// As in [`Weight`]. Snapshots have it in their [extension](super::image).
    #[serde(skip)]
    pub operations_end: Option<u32>,
    /// How many operations all decrees of version 5 up to here have. It is in the extension, too.
    #[serde(skip)]
    pub operations: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marks {
    /// The newest mark that has expired. All zeros if there is none.
    pub expired: Mark,
    /// Ascending, and after `expired`.
    pub kept: Vec<Mark>,
    /// The newest decree.
    pub now: Mark,
    pub newest_operation: u64,
    /// What the decrees after the newest mark take on disk.
    unmarked_waste: u64,
    unthinned: u32,
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn tick(age: Duration) -> Duration {
    TICK_MIN.max(age / TICKS)
}

impl Marks {
    /// Adds the next decree. `age` is the retention, if that is a time.
    pub fn advance(&mut self, decree: u64, time: u64, weight: Weight, age: Option<Duration>) {
        // A restored cluster begins with its own clocks. Only a client's request proves their time.
        if weight.counted > 0 {
            self.set_back(time);
            self.newest_operation = decree;
        }
        let step = time.saturating_sub(self.now.time);
        if age.is_none_or(|age| step <= nanos(tick(age) * STEP_TICKS_MAX)) {
            self.now.uptime = self.now.uptime.saturating_add(step);
        }
        self.now.time += step;
        self.now.decree = decree;
        self.now.operations_end = weight.operations_end;
        self.now.bytes += weight.counted;
        self.now.operations += weight.operations;
        self.unmarked_waste += weight.wasted;
        if weight.counted > 0 || self.unmarked_waste >= UNMARKED_WASTE_MAX {
            self.mark_newest();
        }
    }

    /// Gives the newest decree its mark.
    pub fn mark_newest(&mut self) {
        self.unmarked_waste = 0;
        self.kept.push(self.now);
        self.unthinned = (self.unthinned + 1) % THINS_EVERY;
        if self.unthinned == 0 {
            self.thin();
        }
    }

    /// Operations with a later time count as appended at this one.
    pub fn set_back(&mut self, time: u64) {
        if time < self.now.time {
            for mark in self
                .kept
                .iter_mut()
                .chain([&mut self.expired, &mut self.now])
            {
                mark.time = mark.time.min(time);
            }
        }
    }

    fn thin(&mut self) {
        let mut before = self.expired;
        let mut len = 0;
        for at in 0..self.kept.len() {
            let is_needed = self.kept.get(at + 1).is_none_or(|after| {
                after.bytes - before.bytes > (self.now.bytes - after.bytes) / PRECISION
                    || after.uptime - before.uptime > (self.now.uptime - after.uptime) / PRECISION
            });
            if is_needed {
                before = self.kept[at];
                self.kept[len] = before;
                len += 1;
            }
        }
        self.kept.truncate(len);
    }

    fn age_of(&self, mark: &Mark) -> u64 {
        (self.now.time - mark.time).min(self.now.uptime - mark.uptime)
    }

    /// The kept marks that lie beyond this retention.
    pub fn beyond(&self, retention: Retention) -> &[Mark] {
        let age = retention.age().map(nanos);
        let bytes = retention.bytes();
        let count = self.kept.partition_point(|mark| {
            age.is_some_and(|age| self.age_of(mark) > age)
                || bytes.is_some_and(|bytes| self.now.bytes - mark.bytes >= bytes)
        });
        &self.kept[..count]
    }

    /// The last mark up to this decree, or else the expired one, and the mark after that.
    pub fn around(&self, decree: u64) -> (Mark, Option<Mark>) {
        let (earlier, later) = self
            .kept
            .split_at(self.kept.partition_point(|mark| mark.decree <= decree));
        (
            *earlier.last().unwrap_or(&self.expired),
            later.first().copied(),
        )
    }

    /// About what all decrees up to this one count, if those between two marks count alike.
    pub fn bytes_up_to(&self, decree: u64) -> u64 {
        self.interpolated(decree, |mark| mark.bytes)
    }

    /// The mark of a place's decree, if operations follow the place there. Known from version 5 on.
    pub fn unfinished(&self, place: Place) -> Option<Mark> {
        let (mark, _) = self.around(place.decree);
        let last_index = mark.operations_end?.saturating_sub(1);
        (mark.decree == place.decree && place.index < last_index).then_some(mark)
    }

    /// About how many operations of version 5 follow this place.
    pub fn operations_after(&self, place: Place) -> u64 {
        let passed = self.interpolated(place.decree, |mark| mark.operations);
        let within = self.unfinished(place).map_or(0, |mark| {
            let indexes = mark.operations_end.unwrap_or(0) - 1 - place.index;
            let (before, _) = self.around(place.decree.saturating_sub(1));
            // Heads and refused requests have indexes, too.
            match before.decree < mark.decree {
                true => u64::from(indexes).min(mark.operations - before.operations),
                false => u64::from(indexes),
            }
        });
        self.now.operations - passed + within
    }

    fn interpolated(&self, decree: u64, figure: fn(&Mark) -> u64) -> u64 {
        let (before, after) = self.around(decree);
        let Some(after) = after else {
            return figure(&before);
        };
        let passed = u128::from(decree.saturating_sub(before.decree));
        let share = u128::from(figure(&after) - figure(&before)) * passed
            / u128::from(after.decree - before.decree).max(1);
        figure(&before) + u64::try_from(share).expect("a share is less than the whole")
    }

    pub fn expire_up_to(&mut self, mark: Mark) {
        assert!(mark.decree > self.expired.decree, "expiry only advances");
        self.kept.retain(|kept| kept.decree > mark.decree);
        self.expired = mark;
    }
}
