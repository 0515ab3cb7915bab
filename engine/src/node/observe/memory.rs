//! The parts of a node's memory. They travel among the counters of its status, which can get no more fields.

#[cfg(feature = "ops")]
use super::status::NodeStatus;

/// Bytes. `docs/memory.md` explains the parts.
pub(crate) struct MemoryStatus {
    pub budget: usize,
    pub used_buffers: usize,
    pub free_buffers: usize,
    pub history: usize,
    pub unsaved_notes: usize,
}

impl MemoryStatus {
    const BUDGET: &str = "memory.budget";

    pub fn counters(self) -> impl Iterator<Item = (&'static str, u64)> {
        let counters = [
            (Self::BUDGET, self.budget),
            ("memory.used_buffers", self.used_buffers),
            ("memory.free_buffers", self.free_buffers),
            ("memory.history", self.history),
            ("memory.unsaved_notes", self.unsaved_notes),
        ];
        counters
            .into_iter()
            .map(|(name, bytes)| (name, bytes as u64))
    }
}

#[cfg(feature = "ops")]
impl MemoryStatus {
    pub const PREFIX: &str = "memory.";

    pub fn budget_of(status: &NodeStatus) -> Option<u64> {
        status.counters.get(Self::BUDGET).copied()
    }

    pub fn parts_of(status: &NodeStatus) -> impl Iterator<Item = (&str, u64)> {
        let parts = status
            .counters
            .iter()
            .filter(|(name, _)| *name != Self::BUDGET);
        parts.filter_map(|(name, bytes)| Some((name.strip_prefix(Self::PREFIX)?, *bytes)))
    }
}
