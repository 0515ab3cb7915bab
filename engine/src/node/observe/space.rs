//! What the status of a node says about the future of its disk, and about its gate. The figures
//! travel among its counters. Releases before 0.4.0 have none of them.

use super::status::NodeStatus;

/// A disk that lasts less than this is a finding. `deploy/alerts.yml` has the same limit.
const WARNING_SECONDS: u64 = 6 * 3600;
/// A younger forecast may take the first tooth of a sawtooth for growth.
const SETTLED_SECONDS: f64 = 1800.0;

const LASTS: &str = "storage.lasts_seconds";
const RESERVE_FILE: &str = "storage.reserve_file_bytes";
const GATE_SHUT: &str = "storage.gate_shut";
const GATE_NEEDS_NODE: &str = "storage.gate_needs_node";
const WASTED: &str = "storage.wasted_bytes";
const WASTEFUL_LEADERS: &str = "storage.wasteful_leaders";
/// The id of a client follows this.
const RATIONED: &str = "storage.rationed.";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceStatus {
    /// How long the disk lasts at the present rate. None unless it is filling.
    pub lasts_seconds: Option<u64>,
    pub reserve_file_bytes: u64,
    /// Whether the node takes no operations, because too few disks have space.
    pub is_gate_shut: bool,
    /// Whether the gate is open, and would shut without this node.
    pub gate_needs_node: bool,
    /// What this process has seen ordered beside executed operations.
    pub wasted_bytes: u64,
    /// How often the node has suspected a leader for that in this epoch.
    pub wasteful_leaders: u64,
    /// The ids of the clients that have wasted too much.
    pub rationed: Vec<String>,
}

impl SpaceStatus {
    /// None if the node runs a release before 0.4.0.
    pub fn of(status: &NodeStatus) -> Option<SpaceStatus> {
        let counter = |name| status.counters.get(name).copied();
        let rationed = status
            .counters
            .keys()
            .filter_map(|name| name.strip_prefix(RATIONED));
        Some(SpaceStatus {
            lasts_seconds: counter(LASTS),
            reserve_file_bytes: counter(RESERVE_FILE)?,
            is_gate_shut: counter(GATE_SHUT)? > 0,
            gate_needs_node: counter(GATE_NEEDS_NODE) > Some(0),
            wasted_bytes: counter(WASTED)?,
            wasteful_leaders: counter(WASTEFUL_LEADERS)?,
            rationed: rationed.map(str::to_owned).collect(),
        })
    }

    pub(crate) fn counters(self) -> impl Iterator<Item = (String, u64)> {
        let figures = [
            (RESERVE_FILE, self.reserve_file_bytes),
            (GATE_SHUT, self.is_gate_shut.into()),
            (GATE_NEEDS_NODE, self.gate_needs_node.into()),
            (WASTED, self.wasted_bytes),
            (WASTEFUL_LEADERS, self.wasteful_leaders),
        ];
        let figures = figures
            .into_iter()
            .chain(self.lasts_seconds.map(|seconds| (LASTS, seconds)));
        let rationed = self
            .rationed
            .into_iter()
            .map(|client| (format!("{RATIONED}{client}"), 1));
        figures
            .map(|(name, figure)| (name.to_owned(), figure))
            .chain(rationed)
    }

    /// Whether the disk of a node with this uptime will be full within hours, and is not yet.
    pub(crate) fn is_filling(&self, uptime_s: f64) -> bool {
        uptime_s > SETTLED_SECONDS && matches!(self.lasts_seconds, Some(1..WARNING_SECONDS))
    }

    /// Completes "the disk …".
    pub fn forecast_in_words(&self) -> String {
        match self.lasts_seconds {
            None => "shows no steady growth".to_owned(),
            Some(0) => "is full".to_owned(),
            Some(seconds) => format!("lasts {} at the current rate", rough_time(seconds)),
        }
    }
}

/// In the largest unit of which it has at least two.
pub(super) fn rough_time(seconds: u64) -> String {
    let (count, unit) = match seconds {
        ..120 => (seconds, "s"),
        120..7200 => (seconds / 60, "minutes"),
        7200..172_800 => (seconds / 3600, "hours"),
        _ => (seconds / 86_400, "days"),
    };
    format!("{count} {unit}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::storage::StorageStatus;
    use crate::node::observe::testing::learner;

    #[test]
    fn the_figures_stand_beside_those_of_earlier_releases() {
        let mut status = learner(0, 9, "a");
        let old = StorageStatus::default().counters();
        status
            .counters
            .extend(old.map(|(name, figure)| (name.to_owned(), figure)));
        assert!(StorageStatus::of(&status).is_some());
        assert_eq!(SpaceStatus::of(&status), None);
        let space = SpaceStatus {
            lasts_seconds: Some(11_000),
            rationed: vec!["ab".to_owned()],
            ..SpaceStatus::default()
        };
        status.counters.extend(space.clone().counters());
        assert_eq!(
            space.forecast_in_words(),
            "lasts 3 hours at the current rate"
        );
        assert!(space.is_filling(2000.0) && !space.is_filling(60.0));
        assert_eq!(SpaceStatus::of(&status), Some(space));
    }
}
