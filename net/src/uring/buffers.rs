//! Receive buffers: one ring of equal buffers for all sockets of a loop.
//!
//! ```text
//! ring ── kernel fills a buffer, names it in a completion ──► chunk of a socket ── read ──► ring
//! ```
//!
//! A buffer is either in the ring, where only the kernel may touch it, or a chunk of one socket,
//! where only we do. [`RecvBuffers`] also links the chunks of each socket, so nothing is allocated
//! after the start. If all buffers are in use, receives end with `ENOBUFS`. The driver restarts
//! them when buffers are free again, and until then the kernel's socket buffers hold the data.
//!
//! The kernel takes the buffers in turn. So the ring begins with a few, which stay in the caches, and
//! gets more whenever half of them are in use.

#![expect(
    unsafe_code,
    reason = "the kernel writes into this memory, beside Rust's rules of borrowing"
)]

use std::io;
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::IoUring;
use io_uring::types::BufRingEntry;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};

/// The ring has only one group of buffers.
pub(super) const GROUP: u16 = 0;
const NONE: u16 = u16::MAX;
const FIRST_BUFFERS: u16 = 8;
/// Small messages touch only the front of a buffer. At equal offsets within pages, the fronts would
/// compete for few cache sets.
const STAGGER_BYTES: usize = 9 * 64;

pub(super) struct RecvBuffers {
    /// The entries of the ring, then the buffers.
    memory: NonNull<u8>,
    memory_bytes: usize,
    buffers_at: usize,
    buffer_bytes: usize,
    count: u16,
    /// How many entries were ever put into the ring, modulo 2^16, as the kernel requires.
    tail: u16,
    /// How many buffers are not in the ring, and how many have ever been in it.
    held: u16,
    offered: u16,
    chunks: Box<[ReceivedChunk]>,
}

/// The received bytes in one buffer, from `at` to `end`.
#[derive(Clone, Copy)]
struct ReceivedChunk {
    at: u32,
    end: u32,
    next: u16,
}

#[derive(Clone, Copy)]
pub(super) struct ReceivedChunks {
    first: u16,
    last: u16,
}

impl Default for ReceivedChunks {
    fn default() -> Self {
        Self {
            first: NONE,
            last: NONE,
        }
    }
}

impl ReceivedChunks {
    pub fn is_empty(&self) -> bool {
        self.first == NONE
    }
}

// SAFETY: the memory belongs only to this value and to the ring that registers it. Nothing in it is
// tied to a thread.
unsafe impl Send for RecvBuffers {}

impl RecvBuffers {
    /// Allocates `count` buffers (a power of two) of `buffer_bytes`.
    pub fn new(count: u16, buffer_bytes: usize) -> io::Result<Self> {
        assert!(count.is_power_of_two() && buffer_bytes > 0 && u32::try_from(buffer_bytes).is_ok());
        let buffers_at = usize::from(count) * size_of::<BufRingEntry>();
        let memory_bytes = buffers_at + usize::from(count) * (buffer_bytes + STAGGER_BYTES);
        // SAFETY: a new anonymous mapping, placed by the kernel, overlaps nothing.
        let memory = unsafe {
            mmap_anonymous(
                ptr::null_mut(),
                memory_bytes,
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::PRIVATE,
            )
        }?;
        let mut buffers = Self {
            memory: NonNull::new(memory.cast()).ok_or(io::ErrorKind::OutOfMemory)?,
            memory_bytes,
            buffers_at,
            buffer_bytes,
            count,
            tail: 0,
            held: count,
            offered: 0,
            chunks: vec![
                ReceivedChunk {
                    at: 0,
                    end: 0,
                    next: NONE
                };
                count.into()
            ]
            .into_boxed_slice(),
        };
        buffers.offer(FIRST_BUFFERS);
        Ok(buffers)
    }

    /// Puts up to `more` unused buffers into the ring.
    fn offer(&mut self, more: u16) {
        let end = self.count.min(self.offered.saturating_add(more));
        for buffer in std::mem::replace(&mut self.offered, end)..end {
            self.put(buffer);
        }
        self.publish();
    }

    /// Registers the buffers with `ring` as its [`GROUP`]. The caller ensures that `self` outlives
    /// every receive of the ring.
    pub fn register(&self, ring: &IoUring) -> io::Result<()> {
        // SAFETY: the entries are at the front of a mapping, which is page-aligned. The driver owns
        // ring and mapping, and keeps the mapping until the ring has finished every receive, or for
        // ever.
        unsafe {
            ring.submitter().register_buf_ring_with_flags(
                self.memory.as_ptr() as u64,
                self.count,
                GROUP,
                0,
            )
        }
    }

    /// Whether the kernel has free buffers, according to its completions so far.
    pub fn any_free(&self) -> bool {
        self.held < self.count
    }

    /// Appends the bytes that the kernel has received into `buffer` to `chunks`.
    pub fn received(&mut self, chunks: &mut ReceivedChunks, buffer: u16, bytes: u32) {
        assert!(
            buffer < self.offered && bytes as usize <= self.buffer_bytes,
            "the kernel names buffers of ours and fills no more than they hold"
        );
        self.held += 1;
        if self.offered < self.count && self.count - self.held < self.offered / 2 {
            self.offer(self.offered);
        }
        if bytes == 0 {
            self.put(buffer);
            self.publish();
            return;
        }
        self.chunks[usize::from(buffer)] = ReceivedChunk {
            at: 0,
            end: bytes,
            next: NONE,
        };
        if chunks.is_empty() {
            chunks.first = buffer;
        } else {
            self.chunks[usize::from(chunks.last)].next = buffer;
        }
        chunks.last = buffer;
    }

    /// Moves bytes from `chunks` into `into`, and returns emptied buffers to the kernel.
    pub fn read(&mut self, chunks: &mut ReceivedChunks, into: &mut [u8]) -> usize {
        let mut copied = 0;
        while copied < into.len() && !chunks.is_empty() {
            let buffer = chunks.first;
            let ReceivedChunk { at, end, next } = self.chunks[usize::from(buffer)];
            let bytes = (end - at) as usize;
            let part = bytes.min(into.len() - copied);
            // SAFETY: the buffer is a chunk and not in the ring, so the kernel does not write to
            // it. `at + part` is within the received bytes. `into` is a Rust reference, so it
            // cannot overlap the mapping, to which no reference exists.
            unsafe {
                ptr::copy_nonoverlapping(
                    self.buffer(buffer).add(at as usize),
                    into[copied..].as_mut_ptr(),
                    part,
                );
            }
            copied += part;
            if part == bytes {
                chunks.first = next;
                self.put(buffer);
            } else {
                self.chunks[usize::from(buffer)].at += u32::try_from(part).expect("within a chunk");
            }
        }
        self.publish();
        copied
    }

    /// Moves all bytes from `chunks` behind those of `into`.
    pub fn move_aside(&mut self, chunks: &mut ReceivedChunks, into: &mut Vec<u8>) {
        while !chunks.is_empty() {
            let at = into.len();
            into.resize(at + self.buffer_bytes, 0);
            let count = self.read(chunks, &mut into[at..]);
            into.truncate(at + count);
        }
    }

    pub fn discard(&mut self, chunks: &mut ReceivedChunks) {
        while !chunks.is_empty() {
            let buffer = chunks.first;
            chunks.first = self.chunks[usize::from(buffer)].next;
            self.put(buffer);
        }
        self.publish();
    }

    /// Never frees the memory, because the kernel may still write into it.
    pub fn leak(&mut self) {
        self.memory_bytes = 0;
    }

    /// Writes the entry of `buffer` behind the ring's tail. The kernel sees it after
    /// [`publish`](Self::publish).
    fn put(&mut self, buffer: u16) {
        assert!(self.held > 0, "no buffer is in the ring twice");
        let place = usize::from(self.tail & (self.count - 1));
        let address = self.buffer(buffer) as u64;
        let len = u32::try_from(self.buffer_bytes).expect("checked at creation");
        // SAFETY: the entry lies within the mapping and is aligned, since the mapping starts at a
        // page. The kernel reads no entry from the tail on, and `held > 0` shows that this place is
        // behind all entries that it may read. These setters do not write the field that entry 0
        // shares with the tail.
        unsafe {
            let entry = &mut *self.memory.as_ptr().cast::<BufRingEntry>().add(place);
            entry.set_addr(address);
            entry.set_len(len);
            entry.set_bid(buffer);
        }
        self.tail = self.tail.wrapping_add(1);
        self.held -= 1;
    }

    /// Makes all new entries visible to the kernel.
    fn publish(&mut self) {
        // SAFETY: the tail is a field of entry 0, within the mapping and aligned, and both sides
        // access it atomically. The release orders the writes of the entries before it.
        unsafe {
            let tail = BufRingEntry::tail(self.memory.as_ptr().cast::<BufRingEntry>());
            (*tail.cast::<AtomicU16>()).store(self.tail, Ordering::Release);
        }
    }

    fn buffer(&self, buffer: u16) -> *mut u8 {
        let at = self.buffers_at + usize::from(buffer) * (self.buffer_bytes + STAGGER_BYTES);
        // SAFETY: the size of the mapping was computed from the number of buffers, so each lies
        // within it.
        unsafe { self.memory.as_ptr().add(at) }
    }
}

impl Drop for RecvBuffers {
    fn drop(&mut self) {
        if self.memory_bytes > 0 {
            // SAFETY: we own the mapping, and this is its size. Whoever drops it has ensured that
            // the kernel has finished with it (see `leak`).
            unsafe {
                // It cannot fail for a whole mapping. If it did, the memory would leak, which is
                // safe.
                let _ = munmap(self.memory.as_ptr().cast(), self.memory_bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays the kernel: takes the next buffer from the ring and fills it.
    fn fill(buffers: &mut RecvBuffers, head: &mut u16, chunks: &mut ReceivedChunks, bytes: &[u8]) {
        assert_ne!(*head, buffers.tail, "the ring is not empty");
        let place = usize::from(*head & (buffers.count - 1));
        // SAFETY: the entry lies within the mapping, and only this test accesses it.
        let buffer = unsafe {
            let entry = &*buffers.memory.as_ptr().cast::<BufRingEntry>().add(place);
            ptr::copy_nonoverlapping(bytes.as_ptr(), entry.addr() as *mut u8, bytes.len());
            entry.bid()
        };
        *head = head.wrapping_add(1);
        buffers.received(chunks, buffer, u32::try_from(bytes.len()).unwrap());
    }

    #[test]
    fn bytes_come_out_in_order_and_every_buffer_comes_back() {
        let mut buffers = RecvBuffers::new(4, 100).unwrap();
        let (mut head, mut a, mut b) = (0, ReceivedChunks::default(), ReceivedChunks::default());
        let mut into = [0; 64];
        for round in 0..100_000u32 {
            let byte = round.to_le_bytes()[0];
            fill(&mut buffers, &mut head, &mut a, &[byte; 100]);
            fill(&mut buffers, &mut head, &mut b, &[byte.wrapping_add(1); 7]);
            fill(&mut buffers, &mut head, &mut a, &[byte; 20]);
            assert_eq!(buffers.read(&mut a, &mut into), 64);
            assert_eq!(into, [byte; 64]);
            assert_eq!(buffers.read(&mut a, &mut into), 56, "across two chunks");
            assert_eq!(into[..56], [byte; 56]);
            assert!(a.is_empty() && buffers.read(&mut a, &mut into) == 0);
            if round % 2 == 0 {
                assert_eq!(buffers.read(&mut b, &mut into), 7);
            } else {
                buffers.discard(&mut b);
            }
            assert!(b.is_empty());
            assert_eq!(buffers.tail.wrapping_sub(head), 4, "all are back");
        }
    }

    #[test]
    fn the_ring_grows_only_while_its_buffers_are_in_use() {
        let mut buffers = RecvBuffers::new(64, 10).unwrap();
        let mut head = 0;
        let mut chunks = ReceivedChunks::default();
        for _ in 0..100 {
            fill(&mut buffers, &mut head, &mut chunks, b"one");
            buffers.discard(&mut chunks);
        }
        assert_eq!(buffers.offered, FIRST_BUFFERS);
        for byte in 0..64 {
            fill(&mut buffers, &mut head, &mut chunks, &[byte]);
        }
        assert!(!buffers.any_free());
        let mut all = [0; 64];
        buffers.read(&mut chunks, &mut all);
        assert!(all.into_iter().eq(0..64));
    }

    #[test]
    fn buffers_in_use_are_not_in_the_ring() {
        let mut buffers = RecvBuffers::new(2, 10).unwrap();
        let mut head = 0;
        let mut chunks = ReceivedChunks::default();
        fill(&mut buffers, &mut head, &mut chunks, b"one");
        assert!(buffers.any_free());
        fill(&mut buffers, &mut head, &mut chunks, b"two");
        assert!(!buffers.any_free() && buffers.tail == head);
        buffers.discard(&mut chunks);
        assert!(buffers.any_free() && buffers.tail.wrapping_sub(head) == 2);
    }

    #[test]
    #[should_panic(expected = "the kernel names buffers of ours")]
    fn a_buffer_that_is_not_ours_is_a_defect() {
        let mut buffers = RecvBuffers::new(2, 10).unwrap();
        buffers.received(&mut ReceivedChunks::default(), 2, 1);
    }
}
