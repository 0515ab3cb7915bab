//! The bounded send buffer of one link. Packets are built, sealed and written in place. Large bodies
//! stay in their own buffers, and a write gathers from both.

use std::collections::VecDeque;

use crate::pool::Body;

#[derive(Debug)]
pub(crate) struct Outbox {
    pub bytes: Vec<u8>,
    /// Bytes at the front that are written already.
    head: usize,
    /// Parts of bodies, each with the place in `bytes` where it belongs. Ascending.
    shared: VecDeque<(usize, Body)>,
    shared_bytes: usize,
    pub bytes_max: usize,
    /// Most bytes that waited at once since the last check of the capacity.
    peak: usize,
    drains: u32,
}

/// The capacity never shrinks below this.
const KEPT_BYTES: usize = 128 * 1024;
/// How often the buffer runs empty between two checks of its capacity.
const DRAINS_PER_JUDGEMENT: u32 = 256;

impl Outbox {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            head: 0,
            shared: VecDeque::new(),
            shared_bytes: 0,
            bytes_max,
            peak: 0,
            drains: 0,
        }
    }

    pub fn pending(&self) -> usize {
        self.bytes.len() - self.head + self.shared_bytes
    }

    pub fn has_room(&self, more: usize) -> bool {
        self.pending() + more <= self.bytes_max
    }

    /// Inserts `body` before the byte at `place`, without a copy.
    pub fn share(&mut self, place: usize, body: Body) {
        self.shared_bytes += body.len();
        self.shared.push_back((place, body));
    }

    /// All that waits, if no body is shared.
    pub fn unsent(&self) -> &[u8] {
        assert!(self.shared.is_empty(), "shared bodies are written in parts");
        &self.bytes[self.head..]
    }

    /// All that waits, in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut at = self.head;
        let shared = self.shared.iter().flat_map(move |(place, body)| {
            [
                &self.bytes[std::mem::replace(&mut at, *place)..*place],
                body,
            ]
        });
        let last = self.shared.back().map_or(self.head, |(place, _)| *place);
        let parts = shared.chain([&self.bytes[last..]]);
        parts.filter(|part| !part.is_empty())
    }

    /// Removes the first `count` bytes that wait. No packet may be open, because positions shift.
    pub fn sent(&mut self, mut count: usize) {
        assert!(count <= self.pending(), "no more is sent than waits");
        self.peak = self.peak.max(self.bytes.len() - self.head);
        while let Some((place, body)) = self.shared.front_mut()
            && count > *place - self.head
        {
            count -= *place - self.head;
            self.head = *place;
            let taken = count.min(body.len());
            count -= taken;
            self.shared_bytes -= taken;
            if taken < body.len() {
                *body = body.slice(taken..);
            } else {
                self.shared.pop_front();
            }
        }
        self.head += count;
        if self.pending() == 0 {
            self.bytes.clear();
            self.head = 0;
            self.judge_capacity();
        } else if self.head > self.bytes.len() / 2 {
            // Moves at most half of the buffer, so each byte is copied less than once on average.
            self.bytes.drain(..self.head);
            for (place, _) in &mut self.shared {
                *place -= self.head;
            }
            self.head = 0;
        }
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
        for _ in 0..2 * DRAINS_PER_JUDGEMENT {
            outbox.bytes.push(1);
            outbox.sent(1);
        }
        let kept = outbox.bytes.capacity();
        assert!(kept <= 2 * KEPT_BYTES, "{kept} bytes kept");
    }
}
