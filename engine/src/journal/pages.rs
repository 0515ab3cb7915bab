//! The entries that wait for their write, in memory from which the disk can read them.
//!
//! ```text
//! buffer   unused | the front of the last page | entries | zeros | parity
//!                 └ aligned                                               ┘ whole pages
//! ```
//!
//! Only whole pages bypass the cache. So each write repeats the entries before it in its page.

use std::ops::Range;

use twostep_net::__private::huge_pages;

use crate::disk::uncached::{PAGE_BYTES, padding};

/// The buffer shrinks to this size after a large group. Bytes.
const KEPT_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Pages {
    /// New entries are appended here.
    pub buffer: Vec<u8>,
    /// The front of the page in which the entries begin.
    front: Range<usize>,
}

impl Pages {
    /// For entries that begin `front_bytes` into a page. The caller fills [`front`](Self::front).
    pub fn behind(front_bytes: usize) -> Pages {
        let mut buffer = vec![0; front_bytes];
        huge_pages::make_contiguous(&mut buffer, KEPT_BYTES);
        Pages {
            buffer,
            front: 0..front_bytes,
        }
    }

    pub fn front(&mut self) -> &mut [u8] {
        &mut self.buffer[self.front.clone()]
    }

    pub fn entries_bytes(&self) -> usize {
        self.buffer.len() - self.front.end
    }

    /// Takes the buffer for a write of `length` bytes. Returns it with their range.
    pub fn lend(&mut self, length: usize) -> (Vec<u8>, Range<usize>) {
        let mut buffer = std::mem::take(&mut self.buffer);
        let old = self.front.start;
        // The buffer has its last address after this.
        buffer.reserve((PAGE_BYTES + length).saturating_sub(buffer.len()));
        let start = padding(&buffer, 0);
        buffer.resize(start.max(old) + length, 0);
        if start != old {
            buffer.copy_within(old..old + length, start);
            self.front = start..start + self.front.len();
        }
        (buffer, start..start + length)
    }

    /// Takes the buffer back, with the length of its entries.
    pub fn give_back(&mut self, mut buffer: Vec<u8>, entries_bytes: usize) {
        buffer.truncate(self.front.end + entries_bytes);
        self.buffer = buffer;
    }

    /// Forgets the entries, except those in the last page.
    pub fn clear(&mut self) {
        let (start, end) = (self.front.start, self.buffer.len());
        let kept = (end - start) % PAGE_BYTES;
        self.buffer.copy_within(end - kept..end, start);
        self.front.end = start + kept;
        self.buffer.truncate(self.front.end);
        if self.buffer.capacity() > KEPT_BYTES {
            self.buffer.shrink_to(KEPT_BYTES);
            huge_pages::make_contiguous(&mut self.buffer, KEPT_BYTES);
        }
    }

    /// The next entries begin a page.
    pub fn begin_page(&mut self) {
        self.front.end = self.front.start;
        self.buffer.truncate(self.front.end);
    }
}
