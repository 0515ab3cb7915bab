//! Which batches a producer tries to compress, and how far they shrink.

use super::draft::COMPRESSED_BYTES_MIN;

/// Data that does not shrink costs one try in this many batches.
const PAUSE_MAX: u32 = 64;
const WHOLE: usize = 256;

#[derive(Debug)]
pub(crate) struct CompressionChoice {
    pub is_allowed: bool,
    /// The length of the last batch after its try, of [`WHOLE`].
    share: usize,
    /// How many batches go without a try now, and after the next fruitless one.
    paused: u32,
    pause: u32,
}

impl Default for CompressionChoice {
    fn default() -> CompressionChoice {
        CompressionChoice {
            is_allowed: false,
            share: WHOLE,
            paused: 0,
            pause: 0,
        }
    }
}

impl CompressionChoice {
    /// Decides for the next batch, which has this length.
    pub fn tries(&mut self, bytes: usize) -> bool {
        if !self.is_allowed || bytes < COMPRESSED_BYTES_MIN {
            return false;
        }
        let is_due = self.paused == 0;
        self.paused = self.paused.saturating_sub(1);
        is_due
    }

    /// `compressed` is None if the batch has not shrunk.
    pub fn on_result(&mut self, bytes: usize, compressed: Option<usize>) {
        self.share = compressed.map_or(WHOLE, |it| (it * WHOLE / bytes).clamp(1, WHOLE));
        (self.paused, self.pause) = match compressed {
            Some(_) => (0, 0),
            None => (self.pause, PAUSE_MAX.min(2 * self.pause + 1)),
        };
    }

    /// About what a batch of this length takes on the links.
    pub fn after(&self, bytes: usize) -> usize {
        match bytes < COMPRESSED_BYTES_MIN {
            true => bytes,
            false => bytes * self.present_share() / WHOLE,
        }
    }

    /// About the length of a batch that takes this much on the links.
    pub fn before(&self, sent_bytes: usize) -> usize {
        sent_bytes * WHOLE / self.present_share()
    }

    fn present_share(&self) -> usize {
        if self.is_allowed { self.share } else { WHOLE }
    }
}
