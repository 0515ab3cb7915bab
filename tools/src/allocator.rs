//! The allocator, and when it gets huge pages.
//!
//! The first touch of a huge page clears 2 MiB, which in a virtual machine can stop a loop for tens of
//! milliseconds. Only a large store gains more than that costs: its random reads miss the TLB less often.

use rustix::thread::disable_transparent_huge_pages;
use twostep_engine::__private::on_large_store;

/// It frees the values of other threads without a lock.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Unless the operator has chosen with mimalloc's own variable. Child processes inherit the setting, so
/// commands that run the programs of users do not call this.
pub fn keep_huge_pages_for_large_store() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // A system that refuses this keeps its default.
        let _ = disable_transparent_huge_pages(true);
        on_large_store(|| {
            let _ = disable_transparent_huge_pages(false);
        });
    }
}
