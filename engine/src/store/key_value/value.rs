//! A value in memory. It may lie in the large operation that wrote it.
//!
//! Copying 64 MiB at the commit would stop all other operations for a fifth of a second. So the
//! values stay where they are, and each later decree copies one. Then the operation is freed.

use std::ops::{Deref, Range};
use std::sync::Arc;

/// A shorter value is copied at once.
const BORROWED_BYTES_MIN: usize = 1 << 10;

#[derive(Clone)]
pub(super) enum Value {
    Owned(Vec<u8>),
    Borrowed(Arc<Vec<u8>>, Range<u32>),
}

impl Value {
    /// `None` if `bytes` are short, or no part of `operation`.
    #[cold]
    pub fn borrow(operation: &Arc<Vec<u8>>, bytes: &[u8]) -> Option<Value> {
        let start = operation.element_offset(bytes.first()?)?;
        let range = start.try_into().ok()?..(start + bytes.len()).try_into().ok()?;
        (bytes.len() >= BORROWED_BYTES_MIN).then(|| Value::Borrowed(Arc::clone(operation), range))
    }

    /// Changes the bytes. It copies borrowed ones first.
    #[inline]
    pub fn change(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if let Value::Borrowed(..) = self {
            *self = Value::Owned(self.to_vec());
        }
        if let Value::Owned(bytes) = self {
            write(bytes);
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Value::Owned(bytes) => bytes,
            Value::Borrowed(operation, range) => {
                &operation[range.start as usize..range.end as usize]
            }
        }
    }
}
