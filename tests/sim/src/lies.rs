//! Counts lies.

use serde::Serialize;

/// How often a strategy lied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Lies {
    /// False messages, and withheld ones. A message to several nodes counts once.
    pub sent: u64,
    /// False messages that reached a running correct node or a client, and parties from which one
    /// was withheld.
    pub received: u64,
}
