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
            wasted_bytes: counter(WASTED)?,
            wasteful_leaders: counter(WASTEFUL_LEADERS)?,
            rationed: rationed.map(str::to_owned).collect(),
        })
    }

    pub(crate) fn counters(self) -> impl Iterator<Item = (String, u64)> {
        let figures = [
            (RESERVE_FILE, self.reserve_file_bytes),
            (GATE_SHUT, self.is_gate_shut.into()),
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
        let (count, unit) = match self.lasts_seconds {
            None => return "shows no steady growth".to_owned(),
            Some(0) => return "is full".to_owned(),
            Some(seconds @ ..120) => (seconds, "s"),
            Some(seconds @ ..7200) => (seconds / 60, "minutes"),
            Some(seconds @ ..172_800) => (seconds / 3600, "hours"),
            Some(seconds) => (seconds / 86_400, "days"),
        };
        format!("lasts {count} {unit} at the present rate")
    }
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
            "lasts 3 hours at the present rate"
        );
        assert!(space.is_filling(2000.0) && !space.is_filling(60.0));
        assert_eq!(SpaceStatus::of(&status), Some(space));
    }
}
