//! Pooled buffers with counted handles. All roles and links share the received bytes, and the last
//! handle returns their buffer to the pool.
//!
//! ```text
//! Pool::take(len) → BodyMut ── write ──► freeze() → Body ── clone, slice ──► last drop → free list
//! ```
//!
//! Size classes go from 256 B to 2 MiB, four per doubling, so less than a fifth of a buffer is
//! unused. Once the pool is warm, taking, freezing, cloning, slicing and dropping do not allocate.
//! The free lists have a common bound; the allocator gets the rest. The pool does not keep buffers
//! above the largest class.
//!
//! The pool of a node also counts the buffers that are in use (`pool/bounded.rs`).

use std::cell::OnceCell;
use std::fmt;
use std::ops::{self, Deref, DerefMut, RangeBounds};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use crossbeam_queue::ArrayQueue;

#[doc(hidden)]
pub mod __private;
pub(crate) mod bounded;

const CLASS_BYTES_MIN: usize = 256;
const CLASS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Classes per doubling of the size.
const STEPS: usize = 4;
const CLASSES: usize = (CLASS_BYTES_MAX / CLASS_BYTES_MIN).ilog2() as usize * STEPS + 1;
/// Most blocks of one free list, so that the lists themselves stay small.
const FREE_BLOCKS_MAX: usize = 1024;

/// A pool of buffers. Clones share it, from any thread.
#[derive(Clone)]
pub struct Pool {
    free_lists: Arc<FreeLists>,
}

impl Pool {
    /// Creates a pool that keeps at most `free_bytes_max` bytes for reuse. It allocates only on
    /// demand.
    pub fn new(free_bytes_max: usize) -> Self {
        Self::with(free_bytes_max, None)
    }

    fn with(free_bytes_max: usize, bound: Option<Bound>) -> Self {
        let lists = std::array::from_fn(|class| {
            let blocks = free_bytes_max / class_bytes(class);
            ArrayQueue::new(blocks.clamp(1, FREE_BLOCKS_MAX))
        });
        Self {
            free_lists: Arc::new(FreeLists {
                lists,
                free_bytes: AtomicUsize::new(0),
                free_bytes_max,
                made: AtomicU64::new(0),
                all_bytes: AtomicUsize::new(0),
                bound,
            }),
        }
    }

    /// Returns a buffer of `len` bytes, which may still contain old bytes. Overwrite all of them,
    /// or [truncate](BodyMut::truncate) the buffer, before you freeze it.
    pub fn take(&self, len: usize) -> BodyMut {
        let block = match class_of(len) {
            Some(class) => self
                .free_lists
                .take(class)
                .unwrap_or_else(|| self.make(class_bytes(class))),
            None => self.make(len),
        };
        BodyMut {
            block: Some(block),
            len,
        }
    }

    pub fn copy(&self, bytes: &[u8]) -> Body {
        if bytes.is_empty() {
            return Body::empty();
        }
        let mut body = self.take(bytes.len());
        body.copy_from_slice(bytes);
        body.freeze()
    }

    pub fn free_bytes(&self) -> usize {
        self.free_lists.free_bytes.load(Ordering::Relaxed)
    }

    pub fn buffers_made(&self) -> u64 {
        self.free_lists.made.load(Ordering::Relaxed)
    }

    fn make(&self, capacity: usize) -> Arc<Block> {
        self.free_lists.made.fetch_add(1, Ordering::Relaxed);
        self.free_lists.make_room(capacity);
        self.free_lists
            .all_bytes
            .fetch_add(capacity, Ordering::Relaxed);
        Arc::new(Block {
            bytes: vec![0; capacity],
            home: Arc::downgrade(&self.free_lists),
        })
    }
}

impl Default for Pool {
    /// Keeps up to 64 MiB for reuse.
    fn default() -> Self {
        Self::new(64 * 1024 * 1024)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("free_bytes", &self.free_bytes())
            .field("buffers_made", &self.buffers_made())
            .finish_non_exhaustive()
    }
}

/// The pool of a loop. Most loops never receive a large message, so it is made on demand.
#[derive(Debug, Default)]
pub(crate) struct LazyPool(pub OnceCell<Pool>);

impl LazyPool {
    pub fn get(&self) -> &Pool {
        self.0.get_or_init(|| Pool::new(2 * CLASS_BYTES_MAX))
    }
}

/// A writable buffer with one owner. [`freeze`](Self::freeze) makes it a [`Body`].
pub struct BodyMut {
    /// The only handle. Present until the buffer is frozen or dropped.
    block: Option<Arc<Block>>,
    len: usize,
}

impl BodyMut {
    /// Shortens the buffer to `len` bytes. Does nothing if it is shorter already.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// Makes the bytes immutable and shareable, without a copy.
    pub fn freeze(mut self) -> Body {
        let block = self.block.take().expect("a buffer is frozen once");
        Body {
            start: 0,
            len: self.len,
            source: Source::Pooled(block),
        }
    }
}

impl Deref for BodyMut {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let block = self.block.as_ref().expect("present until frozen");
        &block.bytes[..self.len]
    }
}

impl DerefMut for BodyMut {
    fn deref_mut(&mut self) -> &mut [u8] {
        let block = self.block.as_mut().expect("present until frozen");
        let block = Arc::get_mut(block).expect("a buffer that is being written has one handle");
        &mut block.bytes[..self.len]
    }
}

impl Drop for BodyMut {
    fn drop(&mut self) {
        if let Some(block) = self.block.take() {
            give_back(block);
        }
    }
}

impl fmt::Debug for BodyMut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BodyMut({} bytes)", self.len)
    }
}

/// Immutable shared bytes. Clones and slices share the buffer. `==` compares the bytes.
#[derive(Clone)]
pub struct Body {
    source: Source,
    start: usize,
    len: usize,
}

#[derive(Clone)]
enum Source {
    Static(&'static [u8]),
    Pooled(Arc<Block>),
}

impl Body {
    pub const fn empty() -> Self {
        Self::from_static(&[])
    }

    /// Does not allocate.
    pub const fn from_static(bytes: &'static [u8]) -> Self {
        Self {
            source: Source::Static(bytes),
            start: 0,
            len: bytes.len(),
        }
    }

    /// Takes over `bytes`, outside any pool. For cold paths and tests.
    pub fn from_vec(mut bytes: Vec<u8>) -> Self {
        bytes.shrink_to_fit();
        Self::with_capacity_of(bytes)
    }

    fn with_capacity_of(bytes: Vec<u8>) -> Self {
        let len = bytes.len();
        let block = Block {
            bytes,
            home: Weak::new(),
        };
        Self {
            source: Source::Pooled(Arc::new(block)),
            start: 0,
            len,
        }
    }

    /// A part of this body, which shares its buffer. Panics if the range is outside the body.
    pub fn slice(&self, range: impl RangeBounds<usize>) -> Self {
        let from = match range.start_bound() {
            ops::Bound::Included(&at) => at,
            ops::Bound::Excluded(&at) => at + 1,
            ops::Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            ops::Bound::Included(&at) => at + 1,
            ops::Bound::Excluded(&at) => at,
            ops::Bound::Unbounded => self.len,
        };
        assert!(
            from <= to && to <= self.len,
            "range {from}..{to} leaves a body of {} bytes",
            self.len
        );
        Self {
            source: self.source.clone(),
            start: self.start + from,
            len: to - from,
        }
    }

    pub fn as_slice(&self) -> &[u8] {
        let bytes: &[u8] = match &self.source {
            Source::Static(bytes) => bytes,
            Source::Pooled(block) => &block.bytes,
        };
        &bytes[self.start..self.start + self.len]
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        if let Source::Pooled(block) = std::mem::replace(&mut self.source, Source::Static(&[])) {
            give_back(block);
        }
    }
}

impl Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Body {}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Body({} bytes)", self.len)
    }
}

struct Block {
    bytes: Vec<u8>,
    /// Weak, because the pool's free lists contain blocks. A strong handle would keep the pool
    /// alive for ever.
    home: Weak<FreeLists>,
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(home) = self.home.upgrade() {
            home.all_bytes
                .fetch_sub(self.bytes.len(), Ordering::Relaxed);
        }
    }
}

/// What only the pool of a node has.
struct Bound {
    window_bytes: Option<usize>,
    /// The most bytes that were in use when it made a buffer.
    peak_bytes: AtomicUsize,
}

struct FreeLists {
    lists: [ArrayQueue<Arc<Block>>; CLASSES],
    free_bytes: AtomicUsize,
    free_bytes_max: usize,
    made: AtomicU64,
    /// Of all its buffers, in use or free.
    all_bytes: AtomicUsize,
    bound: Option<Bound>,
}

impl FreeLists {
    fn take(&self, class: usize) -> Option<Arc<Block>> {
        let block = self.lists[class].pop()?;
        self.free_bytes
            .fetch_sub(block.bytes.len(), Ordering::Relaxed);
        Some(block)
    }

    /// Keeps `block` for reuse if the bound allows it.
    fn put(&self, block: Arc<Block>) {
        let bytes = block.bytes.len();
        let Some(class) = class_of(bytes).filter(|&class| class_bytes(class) == bytes) else {
            return;
        };
        if self.bound.is_some() && self.all_bytes.load(Ordering::Relaxed) > self.free_bytes_max {
            return;
        }
        // Count first. Then two threads together cannot exceed the bound, though both may give up.
        let before = self.free_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > self.free_bytes_max || self.lists[class].push(block).is_err() {
            self.free_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

fn class_of(len: usize) -> Option<usize> {
    if len > CLASS_BYTES_MAX {
        return None;
    }
    let last = len.max(CLASS_BYTES_MIN) - 1;
    if last < CLASS_BYTES_MIN {
        return Some(0);
    }
    let doublings = (last / CLASS_BYTES_MIN).ilog2() as usize;
    let step = (CLASS_BYTES_MIN << doublings) / STEPS;
    Some(doublings * STEPS + last / step - STEPS + 1)
}

fn class_bytes(class: usize) -> usize {
    let Some(above) = class.checked_sub(1) else {
        return CLASS_BYTES_MIN;
    };
    let step = (CLASS_BYTES_MIN << (above / STEPS)) / STEPS;
    step * (STEPS + 1 + above % STEPS)
}

/// Drops one handle. The last one returns the block to its pool.
fn give_back(mut block: Arc<Block>) {
    if Arc::get_mut(&mut block).is_some() {
        if let Some(home) = block.home.upgrade() {
            home.put(block);
        }
        return;
    }
    // If two threads drop the last two handles at once, neither is alone above. `into_inner`
    // returns the block to exactly one of them. That costs one small allocation, but saves the
    // buffer.
    if let Some(block) = Arc::into_inner(block)
        && let Some(home) = block.home.upgrade()
    {
        home.put(Arc::new(block));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_go_from_256_bytes_to_2_mib_in_steps_of_a_quarter_at_most() {
        let bytes: Vec<usize> = (0..CLASSES).map(class_bytes).collect();
        assert_eq!(bytes[..6], [256, 320, 384, 448, 512, 640]);
        assert_eq!(bytes[CLASSES - 1], CLASS_BYTES_MAX);
        for (class, &bytes) in bytes.iter().enumerate() {
            assert_eq!(class_of(bytes), Some(class));
            let next = (class + 1 < CLASSES).then_some(class + 1);
            assert_eq!(class_of(bytes + 1), next);
            assert!(next.is_none_or(|next| class_bytes(next) * 4 <= bytes * 5));
        }
        assert_eq!(class_of(0), Some(0));
    }

    #[test]
    fn the_last_handle_returns_the_buffer() {
        let pool = Pool::new(1 << 20);
        let body = pool.copy(b"some bytes");
        let clone = body.clone();
        let part = body.slice(5..);
        drop(body);
        drop(clone);
        assert_eq!(pool.free_bytes(), 0, "a slice still holds the buffer");
        assert_eq!(&*part, b"bytes");
        drop(part);
        assert_eq!(pool.free_bytes(), 256);
        assert_eq!(pool.take(200).len(), 200);
        assert_eq!(pool.buffers_made(), 1, "the buffer is reused");
    }

    #[test]
    fn free_lists_stay_within_their_bound() {
        let pool = Pool::new(1024);
        let bodies: Vec<_> = (0..10).map(|_| pool.take(256).freeze()).collect();
        drop(bodies);
        assert_eq!(pool.free_bytes(), 1024);
    }

    #[test]
    fn buffers_above_the_largest_class_are_not_kept() {
        let pool = Pool::default();
        let body = pool.take(CLASS_BYTES_MAX + 1);
        assert_eq!(body.len(), CLASS_BYTES_MAX + 1);
        drop(body);
        assert_eq!(pool.free_bytes(), 0);
    }

    #[test]
    fn equality_compares_only_the_bytes() {
        let pool = Pool::default();
        assert_eq!(pool.copy(b"abc"), Body::from_static(b"abc"));
        let part = Body::from_vec(b"xabcx".to_vec()).slice(1..=3);
        assert_eq!(part, Body::from_static(b"abc"));
        assert_ne!(pool.copy(b"abc"), Body::from_static(b"abd"));
        assert_eq!(pool.copy(b""), Body::empty());
    }

    #[test]
    #[should_panic(expected = "leaves a body of 3 bytes")]
    fn a_slice_cannot_leave_its_body_though_the_buffer_is_longer() {
        let _ = Pool::default().copy(b"abc").slice(..4);
    }

    #[test]
    fn a_body_outlives_its_pool() {
        let pool = Pool::default();
        let body = pool.copy(b"still here");
        drop(pool);
        assert_eq!(&*body, b"still here");
    }

    #[test]
    fn buffers_survive_the_last_two_handles_going_at_once() {
        let pool = Pool::default();
        for round in 0..2_000u32 {
            let here = pool.copy(&round.to_le_bytes());
            let there = here.clone();
            let other = std::thread::spawn(move || drop(there));
            drop(here);
            other.join().expect("the thread only drops a handle");
        }
        assert_eq!(pool.buffers_made(), 1);
        assert_eq!(pool.free_bytes(), 256);
    }
}
