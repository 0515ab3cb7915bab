//! The bounded send buffer of one link. Packets are built, sealed and written in place.

#[derive(Debug)]
pub(crate) struct Outbox {
    pub bytes: Vec<u8>,
    /// Bytes at the front that are written already.
    head: usize,
    pub bytes_max: usize,
    /// Most bytes that waited at once since the last check of the capacity.
    peak: usize,
    drains: u32,
}

/// The capacity never shrinks below this.
const KEPT_BYTES: usize = 128 * 1024;
/// The largest capacity that another owner may get.
const OFFERED_BYTES_MAX: usize = 4 << 20;
/// How often the buffer runs empty between two checks of its capacity.
const DRAINS_PER_JUDGEMENT: u32 = 256;

impl Outbox {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            head: 0,
            bytes_max,
            peak: 0,
            drains: 0,
        }
    }

    pub fn pending(&self) -> usize {
        self.bytes.len() - self.head
    }

    pub fn has_room(&self, more: usize) -> bool {
        self.pending() + more <= self.bytes_max
    }

    pub fn unsent(&self) -> &[u8] {
        &self.bytes[self.head..]
    }

    /// Removes the first `count` bytes that wait. No packet may be open, because positions shift.
    pub fn sent(&mut self, count: usize) {
        assert!(count <= self.pending(), "no more is sent than waits");
        self.peak = self.peak.max(self.pending());
        self.head += count;
        if self.head == self.bytes.len() {
            self.bytes.clear();
            self.head = 0;
            self.judge_capacity();
        } else if self.head > self.bytes.len() / 2 {
            // Moves at most half of the buffer, so each byte is copied less than once on average.
            self.bytes.drain(..self.head);
            self.head = 0;
        }
    }

    /// Offers all bytes to `take`, which may exchange the buffer for an empty one. Returns whether it
    /// did. No packet may be open.
    pub fn offer(&mut self, take: impl FnOnce(&mut Vec<u8>) -> bool) -> bool {
        self.peak = self.peak.max(self.pending());
        // The taker would keep the memory of a burst for as long as the link lasts.
        let is_small = self.bytes.capacity() <= OFFERED_BYTES_MAX;
        self.head == 0 && is_small && take(&mut self.bytes)
    }

    /// Returns memory after a burst, but so rarely that steady load does not allocate.
    fn judge_capacity(&mut self) {
        self.drains += 1;
        if self.drains == DRAINS_PER_JUDGEMENT {
            if self.bytes.capacity() > KEPT_BYTES && self.bytes.capacity() / 4 > self.peak {
                self.bytes.shrink_to(KEPT_BYTES.max(self.peak));
            }
            self.drains = 0;
            self.peak = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_order_across_partial_writes() {
        let mut outbox = Outbox::new(1000);
        let mut wrote = Vec::new();
        for round in 0..100u8 {
            outbox.bytes.extend_from_slice(&[round; 7]);
            let part = outbox.pending().min(5 + usize::from(round % 4));
            wrote.extend_from_slice(&outbox.unsent()[..part]);
            outbox.sent(part);
            let waiting = outbox.pending().max(1);
            assert!(outbox.bytes.len() <= 2 * waiting, "written bytes go");
        }
        wrote.extend_from_slice(outbox.unsent());
        let expected: Vec<u8> = (0..100u8).flat_map(|round| [round; 7]).collect();
        assert_eq!(wrote, expected);
    }

    #[test]
    fn the_bound_counts_what_waits() {
        let mut outbox = Outbox::new(10);
        outbox.bytes.extend_from_slice(&[0; 8]);
        assert!(outbox.has_room(2) && !outbox.has_room(3));
        outbox.sent(4);
        assert!(outbox.has_room(6) && !outbox.has_room(7));
    }

    #[test]
    fn memory_of_a_burst_is_given_back() {
        let mut outbox = Outbox::new(1 << 24);
        outbox.bytes.resize(1 << 22, 0);
        outbox.sent(1 << 22);
        outbox.bytes.reserve(1 << 23);
        assert!(!outbox.offer(|_| true));
        for _ in 0..2 * DRAINS_PER_JUDGEMENT {
            outbox.bytes.push(1);
            outbox.sent(1);
        }
        let kept = outbox.bytes.capacity();
        assert!(kept <= 2 * KEPT_BYTES, "{kept} bytes kept");
    }
}
