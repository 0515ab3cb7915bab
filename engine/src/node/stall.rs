//! Lets a state machine say that it waits for another process, and learn that the node ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Shared by a node and its state machine. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub struct Stall {
    reason: Arc<Mutex<Option<String>>>,
    pub(super) stopping: Arc<AtomicBool>,
}

impl Stall {
    /// Says why execution stands still, or that it goes on. The node gives the reason in place of its
    /// status. Returns the reason before.
    pub fn replace(&self, reason: Option<String>) -> Option<String> {
        let mut shared = self.reason.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut shared, reason)
    }

    pub(super) fn reason(&self) -> Option<String> {
        let shared = self.reason.lock().unwrap_or_else(PoisonError::into_inner);
        shared.clone()
    }

    /// Whether the node ends. The state machine must then stop waiting, and report a trouble.
    pub fn is_interrupted(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}
