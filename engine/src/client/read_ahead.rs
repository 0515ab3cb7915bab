//! The memory that the followers of one client share for reading ahead.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::order::messages::PIECE_BYTES_MAX;

/// Beyond this, each follower may still have one piece.
const SHARED_BYTES: usize = 64 << 20;

/// The sum of all shares. The client has one reference, and each share another one.
pub(super) type Shares = Arc<AtomicUsize>;

/// The window of one follower that is behind.
#[derive(Debug)]
pub(super) struct Share {
    all: Shares,
    pub bytes: usize,
}

impl Share {
    /// Takes an equal part, as far as it is free.
    pub fn take(all: &Shares, wanted: usize) -> Share {
        let (equal, mut bytes) = (SHARED_BYTES / Arc::strong_count(all), 0);
        let _ = all.try_update(Relaxed, Relaxed, |taken| {
            let free = SHARED_BYTES.saturating_sub(taken);
            bytes = equal.min(free).max(PIECE_BYTES_MAX).min(wanted);
            Some(taken + bytes)
        });
        let all = Arc::clone(all);
        Share { all, bytes }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_followers_hold_no_more_than_all_share_and_active_ones_even_out() {
        let all = Shares::default();
        let take = || Share::take(&all, 32 << 20);
        let mib = |shares: &[Share]| Vec::from_iter(shares.iter().map(|it| it.bytes >> 20));
        let mut shares = Vec::from_iter(std::iter::repeat_with(take).take(4));
        assert_eq!(mib(&shares), [32, 32, 1, 1]);
        for _ in 0..4 {
            drop(shares.remove(0));
            shares.push(take());
        }
        assert_eq!(mib(&shares), [16; 4]);
    }
}
