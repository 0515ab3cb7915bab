//! The writer's care for space: it makes segments ahead, retires old ones, and keeps a reserve.
//!
//! What frees space needs space: a new snapshot makes old segments useless only once the records
//! before it are durable. So the journal counts as full while [`RESERVED_SEGMENTS`] still fit. The
//! node then promises nothing new, and the writer goes on with what it got before.

use std::sync::atomic::Ordering;
use std::time::Instant;

use tracing::warn;

use super::{Blocked, Writer};
use crate::journal::maker::Spare;

/// The journal counts as full when it could make the next segment, but not as many more.
pub const RESERVED_SEGMENTS: u64 = 2;
/// The node warns from this share of the quota on. Percent.
const QUOTA_WARNING_PERCENT: u64 = 80;

impl Writer {
    /// Whether work waits that may block, so that only the thread can do it.
    pub fn has_chores(&mut self) -> bool {
        let lacks_spare = self.spare.is_none() && !self.pending.asked;
        self.pending.rest.is_some()
            || lacks_spare && self.appender.is_half_full()
            || self.appender.can_prune(self.shared.pruned())
            || self.appender.is_unwanted()
            || !self.retired.is_empty()
            || self.shared.on_reserve.load(Ordering::Relaxed)
            || self.maker.has_made()
            || self.is_purge_due()
    }

    fn is_purge_due(&self) -> bool {
        self.maker.retired_bytes() > 0
            && self
                .appender
                .index()
                .is_purge_wanted
                .load(Ordering::Relaxed)
    }

    pub(super) fn begin_segment(&mut self, now: Instant) -> Result<(), Blocked> {
        self.next_segment(now).map(|next| self.enter(next))
    }

    fn enter(&mut self, next: Spare) {
        self.appender.begin_segment(next.segment);
        if next.is_recycled {
            self.appender.mark_recycled();
        }
        self.report();
    }

    fn next_segment(&mut self, now: Instant) -> Result<Spare, Blocked> {
        let since = self.pending.lacks_segment_since.take().unwrap_or(now);
        if let Some(made) = self.maker.take() {
            self.made(made)?;
        }
        // Old segments may make room for it.
        self.tend()?;
        let Some(segment) = self.spare.take() else {
            self.ask_for_segment()?;
            self.shared
                .begin(*self.pending.lacks_segment_since.insert(since));
            return Err(Blocked::LacksSegment);
        };
        self.shared.end();
        self.relief();
        Ok(segment)
    }

    /// Makes the next segment before it is needed, and retires old ones.
    pub(super) fn tend(&mut self) -> Result<(), Blocked> {
        if let Some(made) = self.maker.take() {
            match made {
                Ok(segment) => self.spare(segment),
                Err(error) => {
                    // The writer asks again, at the latest when it needs the segment.
                    self.pending.asked = false;
                    self.shared.stats().error = Some(error.to_string());
                }
            }
        }
        if self.appender.buffered() == 0 && self.appender.prune(self.shared.pruned()) {
            self.commit()?;
            self.retired.extend(self.appender.retire());
            self.report();
        }
        self.maker.retire(&mut self.retired);
        if self.is_purge_due() {
            self.appender
                .index()
                .is_purge_wanted
                .store(false, Ordering::Relaxed);
            self.maker.purge();
        }
        let due = self.appender.is_half_full() || self.shared.on_reserve.load(Ordering::Relaxed);
        if self.spare.is_none() && !self.pending.asked && due {
            let on_reserve = self.room() < (1 + RESERVED_SEGMENTS) * self.appender.next().1;
            self.note_reserve(on_reserve);
            if !on_reserve {
                self.ask_for_segment()?;
            }
        }
        self.leave_unwanted_segment()
    }

    /// That may wait, so it takes no reserve, and holds no record up.
    fn leave_unwanted_segment(&mut self) -> Result<(), Blocked> {
        if !self.appender.is_unwanted() || self.appender.buffered() > 0 {
            return Ok(());
        }
        if let Some(spare) = self.spare.take() {
            self.enter(spare);
            self.commit()
        } else {
            // The scrub asks again.
            self.appender.index().ask_for_segment(0);
            let has_room = self.room() >= (1 + RESERVED_SEGMENTS) * self.appender.next().1;
            if has_room {
                self.ask_for_segment()
            } else {
                Ok(())
            }
        }
    }

    /// Tells the node whether only the reserve is left.
    fn note_reserve(&mut self, on_reserve: bool) {
        if self.shared.on_reserve.swap(on_reserve, Ordering::Relaxed) == on_reserve {
            return;
        }
        if on_reserve {
            let (used, room) = (self.used(), self.room());
            warn!(
                "the journal takes {used} bytes and has room for {room} more: the node keeps them for what frees space"
            );
        }
        self.report();
        self.loop_waker.wake();
    }

    fn ask_for_segment(&mut self) -> Result<(), Blocked> {
        if self.pending.asked {
            return Ok(());
        }
        if self.quota_left() < self.appender.next().1 {
            let full = std::io::ErrorKind::QuotaExceeded.into();
            let what = "the journal has reached its quota (journal_quota_bytes)";
            return Err(self.trouble(&full, what));
        }
        let (number, length) = self.appender.next();
        let may_recycle = self.appender.index().on_new_segment(number);
        self.pending.asked = self.maker.ask(number, length, may_recycle);
        Ok(())
    }

    fn made(&mut self, made: std::io::Result<Spare>) -> Result<(), Blocked> {
        match made {
            Ok(segment) => {
                self.spare(segment);
                Ok(())
            }
            Err(error) => {
                self.pending.asked = false;
                Err(self.trouble(&error, "cannot make the next segment of the journal"))
            }
        }
    }

    fn spare(&mut self, spare: Spare) {
        self.pending.asked = false;
        self.spare = Some(spare);
        self.report();
    }

    /// How many bytes further segments may take.
    fn room(&self) -> u64 {
        let free = self.free_bytes().unwrap_or(u64::MAX);
        free.min(self.quota_left())
    }

    /// The free space of the disk, with that of retired segments.
    fn free_bytes(&self) -> Option<u64> {
        let free = self.appender.free_bytes()?;
        Some(free.saturating_add(self.maker.retired_bytes()))
    }

    fn quota_left(&self) -> u64 {
        match self.quota_bytes {
            0 => u64::MAX,
            quota => quota.saturating_sub(self.used()),
        }
    }

    /// The length of all files that the journal needs. Retired ones make room for the next.
    fn used(&self) -> u64 {
        let spare = self.spare.as_ref().map(|spare| spare.segment.header.length);
        let kept = self.appender.kept().map(|kept| kept.length);
        kept.chain(spare).sum()
    }

    pub(super) fn report(&self) {
        let (used, quota) = (self.used(), self.quota_bytes);
        let is_near_quota =
            quota > 0 && used.saturating_mul(100) > quota.saturating_mul(QUOTA_WARNING_PERCENT);
        let is_low = is_near_quota || self.shared.on_reserve.load(Ordering::Relaxed);
        if !self.shared.low_space.swap(is_low, Ordering::Relaxed) && is_near_quota {
            warn!(
                "little room is left for the journal: it takes {used} bytes, and its quota is {quota}"
            );
        }
        let mut stats = self.shared.stats();
        stats.bytes = used + self.maker.retired_bytes();
        stats.segments = (self.appender.kept().count() + usize::from(self.spare.is_some())) as u64;
    }
}
