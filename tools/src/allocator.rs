//! The allocator, when it gets huge pages, and when it returns memory.

use mimalloc::sys::{mi_option_allow_thp, mi_option_arena_purge_mult};
use twostep_engine::__private::on_large_store;
use twostep_net::__private::huge_pages;

/// It frees the values of other threads without a lock.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Unless the operator has chosen with mimalloc's own variable.
pub fn restrict_huge_pages() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // By default it would return free memory only in whole huge pages.
        mimalloc::option_set(mi_option_allow_thp, 1);
        huge_pages::restrict();
        on_large_store(huge_pages::allow_everywhere);
    }
}

/// After one second, not four, so that a burst does not add to the next one.
pub fn return_free_memory_soon() {
    if std::env::var_os("MIMALLOC_ARENA_PURGE_MULT").is_none() {
        mimalloc::option_set(mi_option_arena_purge_mult, 1);
    }
}
