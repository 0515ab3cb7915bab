//! What the status of a node says about its copy of the order, its scrub and its disk. The figures
//! travel among its counters.

use super::status::NodeStatus;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageStatus {
    /// The least number of learners that have a decree within retention. None until the node knows it.
    pub copies: Option<u64>,
    /// The other nodes that say that they repair something.
    pub repairing_peers: u64,
    /// The decrees that this node still has to fetch, and those that no learner can give it.
    pub lacking: u64,
    pub lost: u64,
    pub last_lost: u64,
    /// What this process has fetched.
    pub repaired: u64,
    pub repaired_bytes: u64,
    /// How long the repair takes at its recent rate. None unless it advances.
    pub repair_seconds: Option<u64>,
    /// Whether it cannot write its order.
    pub is_unsaved: bool,
    /// Files whose damage is not mended yet, and all that this process has found.
    pub damaged_files: u64,
    pub damage_found: u64,
    pub scrubbed_bytes: u64,
    /// By how much a pass of the scrub exceeds its period. None unless one does.
    pub scrub_late_seconds: Option<u64>,
    pub disk_bytes: Option<u64>,
    /// The free space of the disk, and what all stores need of it next.
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

const UNSAVED: &str = "storage.unsaved";

impl StorageStatus {
    /// Begins the names of its counters.
    pub const PREFIX: &str = "storage.";

    /// None if the node has no disk, or runs a release before 0.3.0.
    pub fn of(status: &NodeStatus) -> Option<StorageStatus> {
        let mut storage = StorageStatus {
            is_unsaved: *status.counters.get(UNSAVED)? > 0,
            ..StorageStatus::default()
        };
        for (name, figure) in storage.figures() {
            *figure = *status.counters.get(name)?;
        }
        for (name, figure) in storage.optional_figures() {
            *figure = status.counters.get(name).copied();
        }
        Some(storage)
    }

    pub(crate) fn counters(mut self) -> impl Iterator<Item = (&'static str, u64)> {
        let figures = self.figures().map(|(name, figure)| (name, *figure));
        let optional = self
            .optional_figures()
            .map(|(name, it)| Some((name, (*it)?)));
        let others = optional.into_iter().flatten();
        let unsaved = (UNSAVED, self.is_unsaved.into());
        figures.into_iter().chain(others).chain([unsaved])
    }

    fn optional_figures(&mut self) -> [(&'static str, &mut Option<u64>); 4] {
        [
            ("storage.copies", &mut self.copies),
            ("storage.repair_seconds", &mut self.repair_seconds),
            ("storage.scrub_late_seconds", &mut self.scrub_late_seconds),
            ("storage.disk_bytes", &mut self.disk_bytes),
        ]
    }

    fn figures(&mut self) -> [(&'static str, &mut u64); 11] {
        [
            ("storage.repairing_peers", &mut self.repairing_peers),
            ("storage.lacking", &mut self.lacking),
            ("storage.lost", &mut self.lost),
            ("storage.last_lost", &mut self.last_lost),
            ("storage.repaired", &mut self.repaired),
            ("storage.repaired_bytes", &mut self.repaired_bytes),
            ("storage.damaged_files", &mut self.damaged_files),
            ("storage.damage_found", &mut self.damage_found),
            ("storage.scrubbed_bytes", &mut self.scrubbed_bytes),
            ("storage.free_bytes", &mut self.free_bytes),
            ("storage.reserve_bytes", &mut self.reserve_bytes),
        ]
    }

    /// Whether the node lacks something that it can get back.
    pub fn is_repairing(&self) -> bool {
        self.lacking > 0 || self.damaged_files > 0 || self.is_unsaved
    }

    pub fn is_low_on_space(&self) -> bool {
        self.free_bytes < self.reserve_bytes
    }
}
