//! Remembers the decree that this node had reached a moment ago. A peer that keeps up has reported
//! that decree by now.

use std::time::Duration;

use crate::types::{Decree, Time};

#[derive(Default)]
pub(super) struct SettledDecree {
    /// A sample that is at least one period old.
    pub older: Decree,
    newer: Decree,
    next_at: Time,
}

impl SettledDecree {
    pub fn sample(&mut self, reached: Decree, period: Duration, now: Time) {
        if now >= self.next_at {
            self.older = std::mem::replace(&mut self.newer, reached);
            self.next_at = now + period;
        }
    }
}
