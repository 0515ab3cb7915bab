//! Spreads the writing of an image over time (protocol.md section 5.4).
//!
//! At full speed it would fill the disk's queue, and each sync of the journal would wait there, on all
//! nodes at once. So the writer rests after a chunk if the image is *ahead*: it has twice the bytes that
//! were ordered since it began. The next image is due after as many bytes as the state has, so this one
//! is complete within half of that time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// An image that is ahead is written at 10 MB a second, or at 50 while nothing is ordered.
const REST_FOR_BYTE: Duration = Duration::from_nanos(100);
const IDLE_REST_FOR_BYTE: Duration = Duration::from_nanos(20);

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

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// How long to rest after a chunk, with which the image has `written` bytes. `ordered_before` is the
    /// count at its beginning. The answer changes as the order continues.
    pub fn rest(&self, written: u64, chunk_bytes: usize, ordered_before: u64) -> Duration {
        let for_byte = match self.get() {
            ordered if written / 2 <= ordered => Duration::ZERO,
            ordered if ordered == ordered_before => IDLE_REST_FOR_BYTE,
            _ => REST_FOR_BYTE,
        };
        for_byte * u32::try_from(chunk_bytes).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_pauses_only_while_it_is_ahead_and_no_other_is_due() {
        let mut counted = OrderedSince::default();
        let image = counted.clone();
        counted.set(3_000_000);
        let ms = |written, before| image.rest(written, 1_000_000, before).as_millis();
        assert_eq!(
            [ms(6_000_000, 0), ms(6_600_000, 0), ms(6_600_000, 3_000_000)],
            [0, 100, 20]
        );
        counted.restart();
        counted.set(0);
        assert_eq!(ms(6_600_000, 0), 0);
    }
}
