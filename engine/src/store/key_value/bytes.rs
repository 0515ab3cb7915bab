//! A key or a value in memory. A copy of it allocates nothing.
//!
//! Short ones lie in their page, so that a search reaches them without a pointer. A value may also
//! lie in the large operation that wrote it: copying 64 MiB at the commit would stop all other
//! operations for a fifth of a second. So such values stay where they are, and each later decree
//! copies one. Then the operation is freed.

use std::ops::{Deref, Range};
use std::sync::Arc;

use twostep_net::pool::__private::prefetch_at;

/// An `Arc` keeps its counts before its content, and each write reads them.
pub(super) const COUNTS_BYTES: usize = 2 * size_of::<usize>();
/// With its length and the tag, this many bytes take as much room as the other variants.
const INLINE_BYTES_MAX: usize = 22;
/// A shorter value is copied at once.
const BORROWED_BYTES_MIN: usize = 1 << 10;

#[derive(Clone)]
pub(super) enum Bytes {
    Inline(u8, [u8; INLINE_BYTES_MAX]),
    Shared(Arc<[u8]>),
    Borrowed(Arc<Vec<u8>>, Range<u32>),
}

impl Bytes {
    pub const EMPTY: Bytes = Bytes::Inline(0, [0; INLINE_BYTES_MAX]);

    #[inline]
    pub fn new(bytes: &[u8]) -> Bytes {
        let mut inline = [0; INLINE_BYTES_MAX];
        match (inline.get_mut(..bytes.len()), u8::try_from(bytes.len())) {
            (Some(room), Ok(len)) => {
                room.copy_from_slice(bytes);
                Bytes::Inline(len, inline)
            }
            _ => Bytes::Shared(bytes.into()),
        }
    }

    /// `None` if `bytes` are short, or no part of `operation`.
    #[cold]
    pub fn borrow(operation: &Arc<Vec<u8>>, bytes: &[u8]) -> Option<Bytes> {
        let start = operation.element_offset(bytes.first()?)?;
        let range = start.try_into().ok()?..(start + bytes.len()).try_into().ok()?;
        (bytes.len() >= BORROWED_BYTES_MIN).then(|| Bytes::Borrowed(Arc::clone(operation), range))
    }

    /// Replaces the bytes. It reuses their memory if the length stays and no copy shares it.
    #[inline]
    pub fn set(&mut self, bytes: &[u8]) {
        let own = match self {
            Bytes::Inline(len, inline) => Some(&mut inline[..usize::from(*len)]),
            Bytes::Shared(shared) if shared.len() == bytes.len() => Arc::get_mut(shared),
            Bytes::Shared(_) | Bytes::Borrowed(..) => None,
        };
        match own {
            Some(own) if own.len() == bytes.len() => own.copy_from_slice(bytes),
            _ => *self = Bytes::new(bytes),
        }
    }

    /// Begins to load the bytes into the processor's caches.
    #[inline]
    pub fn load(&self) {
        self.load_first(usize::MAX);
    }

    /// The same for what a clone changes.
    #[inline]
    pub fn load_counts(&self) {
        self.load_first(0);
    }

    #[inline]
    fn load_first(&self, len: usize) {
        if let Bytes::Shared(bytes) = self {
            let start = bytes.as_ptr().wrapping_sub(COUNTS_BYTES);
            prefetch_at(start, COUNTS_BYTES + bytes.len().min(len));
        }
    }

    /// Copies the bytes if they are borrowed.
    pub fn stop_borrowing(&mut self) {
        if let Bytes::Borrowed(..) = self {
            *self = Bytes::new(self);
        }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Bytes::Inline(len, bytes) => &bytes[..usize::from(*len)],
            Bytes::Shared(bytes) => bytes,
            Bytes::Borrowed(operation, range) => {
                &operation[range.start as usize..range.end as usize]
            }
        }
    }
}
