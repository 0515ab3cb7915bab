//! Whether the cluster takes compressed batches. Each answer to an append says so, so a client asks
//! only before its first one.

use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

const UNKNOWN: u8 = 0;
const OFF: u8 = 1;
const ON: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct Permission(AtomicU8);

impl Permission {
    pub fn set(&self, may_compress: bool) {
        self.0.store(if may_compress { ON } else { OFF }, Relaxed);
    }

    pub fn is_given(&self) -> bool {
        self.0.load(Relaxed) == ON
    }

    /// Whether the caller must ask the cluster. Other appends do not wait for that answer.
    pub fn take_unknown(&self) -> bool {
        (self.0.compare_exchange(UNKNOWN, OFF, Relaxed, Relaxed)).is_ok()
    }
}
