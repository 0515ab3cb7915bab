//! The file system interface of a node: the real file system, one in memory, and one with faults.

pub(crate) mod aside;
pub(crate) mod direct;
pub mod faults;
pub(crate) mod file_system;
pub mod folder;
pub(crate) mod frame;
pub(crate) mod gradual_removal;
mod handles;
pub mod memory;
pub(crate) mod mounted;
pub(crate) mod newer;
pub(crate) mod overlay;
pub(crate) mod scrub_budget;
pub(crate) mod uncached;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex`. No holder of such a lock leaves its data inconsistent when it panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
