//! Counts all allocations of the process. Tests of several crates include this file by its path.

#![expect(unsafe_code, reason = "a counting allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of allocations since the process started.
pub fn allocations() -> u64 {
    ALLOCATIONS.load(Ordering::SeqCst)
}

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

unsafe extern "C" {
    safe fn pthread_self() -> usize;
    fn pthread_getname_np(thread: usize, name: *mut u8, length: usize) -> i32;
}

/// It spares the upkeep of a node's files, which works by the clock and not for each operation.
fn count() {
    let mut name = [0; 16];
    // SAFETY: the call writes at most `name.len()` bytes. For the calling thread it allocates nothing.
    unsafe { pthread_getname_np(pthread_self(), name.as_mut_ptr(), name.len()) };
    ALLOCATIONS.fetch_add(u64::from(!name.starts_with(b"upkeep")), Ordering::SeqCst);
}

struct Counting;

// SAFETY: every call goes to the system's allocator unchanged. Counting touches no memory that it
// manages.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the caller's promises are passed on.
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count();
        // SAFETY: the caller's promises are passed on.
        unsafe { System.realloc(memory, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;
