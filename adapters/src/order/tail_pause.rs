//! How long the shared tail waits while all its streams lag.
//!
//! Such a pause delays none of them, and saves each one its own fetch. It is bounded, because a new
//! stream must wait until the tail has fetched all that was ordered meanwhile.

use std::time::Duration;

use tokio::time::Instant;

/// The tail may pause during this time. It then has as long to catch up.
const PAUSES_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct TailPause {
    began: Option<Instant>,
}

impl TailPause {
    /// The latest end of a pause that begins now. None if the tail must read on.
    pub fn deadline(&mut self, now: Instant) -> Option<Instant> {
        self.began.take_if(|began| now >= *began + 2 * PAUSES_FOR);
        let deadline = *self.began.get_or_insert(now) + PAUSES_FOR;
        (now < deadline).then_some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_share_one_deadline_and_then_leave_time_to_catch_up() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut pause = TailPause::default();
        let deadlines = [0, 4, 5, 9, 10, 60].map(|now| pause.deadline(at(now)));
        let expected = [Some(5), Some(5), None, None, Some(15), Some(65)];
        assert_eq!(deadlines, expected.map(|deadline| deadline.map(at)));
    }
}
