//! Hints for the processor's caches, a bound of a pool, and lent buffers. For the other crates of twostep only.

use std::sync::Arc;

pub use super::bounded::window_bytes;
use super::{Body, Source};

/// The most bytes of one hint. The processor finds the rest of a longer run by itself.
const BYTES_MAX: usize = 640;
const LINE_BYTES: usize = 64;

/// Begins to load a value, and does not wait for it. So the misses of many values overlap.
#[inline(always)]
pub fn prefetch<T: ?Sized>(value: &T) {
    prefetch_at(std::ptr::from_ref(value).cast(), size_of_val(value));
}

/// The same for any address. It need not be valid.
#[inline(always)]
pub fn prefetch_at(start: *const u8, bytes: usize) {
    let before = start.addr() % LINE_BYTES;
    let (first, bytes) = (start.wrapping_sub(before), before + bytes.min(BYTES_MAX));
    let mut offset = 0;
    while offset < bytes {
        hint(first.wrapping_add(offset));
        offset += LINE_BYTES;
    }
}

#[inline(always)]
#[allow(unsafe_code, reason = "the language has no safe form")]
fn hint(line: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: each x86-64 processor has SSE, and a hint reads nothing and never faults.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(line.cast());
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a hint reads nothing and never faults.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) line, options(nostack, readonly, preserves_flags));
    }
    let _ = line;
}

/// As [`Body::from_vec`], but the buffer keeps its capacity for [`reclaim`].
pub fn lend(bytes: Vec<u8>) -> Body {
    Body::with_capacity_of(bytes)
}

/// Takes the buffer of a body from [`lend`] back, unless a clone still uses it. The body is empty afterwards.
pub fn reclaim(body: &mut Body) -> Option<Vec<u8>> {
    let Source::Pooled(block) = &mut body.source else {
        return None;
    };
    let block = Arc::get_mut(block).filter(|block| block.home.strong_count() == 0)?;
    let bytes = std::mem::take(&mut block.bytes);
    *body = Body::empty();
    Some(bytes)
}
