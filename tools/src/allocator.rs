//! The allocator, and when it gets huge pages.

use twostep_engine::__private::on_large_store;
use twostep_net::__private::huge_pages;

/// It frees the values of other threads without a lock.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Unless the operator has chosen with mimalloc's own variable.
pub fn restrict_huge_pages() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        huge_pages::restrict();
        on_large_store(huge_pages::allow_everywhere);
    }
}
