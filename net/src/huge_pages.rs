//! Which memory of the process gets transparent huge pages.
//!
//! The first touch of a huge page clears 2 MiB, which in a virtual machine can stop a loop for tens of
//! milliseconds. So the program [`restrict`]s them to what gains more than that costs. In a program that
//! embeds a node, nothing here has an effect. A system that refuses a call keeps its own choice.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::thread::disable_transparent_huge_pages;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// From Linux 6.1 on. `libc` has it only for glibc.
const MADV_COLLAPSE: libc::c_int = 25;

fn is_restricted() -> MutexGuard<'static, bool> {
    static IS_RESTRICTED: Mutex<bool> = Mutex::new(false);
    IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Child processes inherit this.
pub fn restrict() {
    let mut is_restricted = is_restricted();
    *is_restricted = disable_transparent_huge_pages(true).is_ok();
}

/// Ends the restriction, for a heap whose random reads would mostly miss the TLB.
pub fn allow_everywhere() {
    let mut is_restricted = is_restricted();
    if std::mem::take(&mut *is_restricted) {
        let _ = disable_transparent_huge_pages(false);
    }
}

/// Gives a buffer `capacity` bytes, and moves its first 2 MiB into huge pages. A disk gets a direct write from
/// those in one or two segments, and otherwise in one for each 4 KiB.
pub fn make_contiguous(buffer: &mut Vec<u8>, capacity: usize) {
    assert!(capacity >= HUGE_PAGE_BYTES.max(buffer.len()));
    let is_restricted = is_restricted();
    if !*is_restricted {
        return;
    }
    let _ = disable_transparent_huge_pages(false);
    let len = buffer.len();
    buffer.reserve_exact(capacity - len);
    // The kernel collapses only memory that was touched.
    buffer.resize(len.max(HUGE_PAGE_BYTES), 0);
    collapse_around(&buffer[..HUGE_PAGE_BYTES]);
    buffer.truncate(len);
    let _ = disable_transparent_huge_pages(true);
}

#[expect(unsafe_code, reason = "the libraries used have no safe form")]
fn collapse_around(bytes: &[u8]) {
    let before = bytes.as_ptr().addr() % HUGE_PAGE_BYTES;
    let start = bytes.as_ptr().wrapping_sub(before).cast_mut();
    let length = (before + bytes.len()).next_multiple_of(HUGE_PAGE_BYTES);
    // SAFETY: this advice changes no content and no address, so the range may include the memory of
    // others. The kernel refuses what is not mapped.
    unsafe { libc::madvise(start.cast(), length, MADV_COLLAPSE) };
}

#[cfg(test)]
mod tests {
    use rustix::thread::transparent_huge_pages_are_disabled;

    use super::*;

    #[test]
    fn a_contiguous_buffer_keeps_its_bytes_and_the_restriction() {
        let mut buffer = vec![7; 100];
        make_contiguous(&mut buffer, HUGE_PAGE_BYTES);
        assert_eq!(buffer.capacity(), 100);
        restrict();
        make_contiguous(&mut buffer, HUGE_PAGE_BYTES);
        assert!(buffer == [7; 100] && buffer.capacity() == HUGE_PAGE_BYTES);
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));
        allow_everywhere();
        make_contiguous(&mut buffer, HUGE_PAGE_BYTES);
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(false));
    }
}
