//! Spreads the writing of an image over time (protocol.md section 5.4).
//!
//! At full speed it would fill the disk's queue, and each sync of the journal would wait there, on all
//! nodes at once. So the writer rests after a chunk if the image is *ahead*: it has three times the bytes that
//! were ordered since it began. The next image is due after as many bytes as the state has, so this one
//! is complete within a third of that time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// An image that is ahead is written at no more than 50 MB a second.
const REST_FOR_BYTE: Duration = Duration::from_nanos(20);

/// The bytes that were ordered since an image. The executor counts them, and the image's writer reads them.
#[derive(Clone, Debug, Default)]
pub(crate) struct OrderedSince(Arc<AtomicU64>);

impl OrderedSince {
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// Counts for a new image from now on. The one before rests no more.
    pub fn restart(&mut self) {
        std::mem::take(self).set(u64::MAX);
    }

    /// How long to rest after a chunk, with which the image has `written` bytes.
    pub fn rest(&self, written: u64, chunk_bytes: usize) -> Duration {
        let is_ahead = written / 3 > self.0.load(Ordering::Relaxed);
        REST_FOR_BYTE * u32::try_from(chunk_bytes).unwrap_or(0) * u32::from(is_ahead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_rests_only_while_it_is_ahead_and_no_other_is_due() {
        let mut counted = OrderedSince::default();
        let image = counted.clone();
        counted.set(3_000_000);
        assert_eq!(image.rest(9_000_000, 1_000_000), Duration::ZERO);
        assert_eq!(image.rest(9_900_000, 1_000_000), Duration::from_millis(20));
        counted.restart();
        counted.set(0);
        assert_eq!(image.rest(9_900_000, 1_000_000), Duration::ZERO);
    }
}
