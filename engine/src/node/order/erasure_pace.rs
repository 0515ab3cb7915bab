//! How often a node [erases](super::erasure) expired bytes.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::shared::KeptOrder;
use crate::disk::lock;
use crate::platform;

/// The bounds of the period. An erasure costs a file of the order, new segments and two snapshots.
const PERIOD_MIN: Duration = Duration::from_secs(5);
const PERIOD_MAX: Duration = Duration::from_secs(180);
/// After a change of the retention, the shortest period holds until this long after the journal has erased
/// what had expired by then.
const URGENT_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ErasurePace(Mutex<Pace>);

#[derive(Default)]
struct Pace {
    /// The number of the last change of the retention. None before the first look.
    changes: Option<u64>,
    age: Option<Duration>,
    urgent_until: Option<Instant>,
    /// The last decree that had expired when the retention changed.
    urgent_decree: u64,
    wants_fill: bool,
}

impl ErasurePace {
    pub fn follow_setting(&self, order: &KeptOrder) {
        let state = order.recent.retention().state();
        let mut pace = lock(&self.0);
        pace.age = state.setting.and_then(|it| it.retention.age());
        if pace.changes.replace(state.changes) != Some(state.changes) && state.changes > 0 {
            pace.urgent_until = Some(platform::now() + URGENT_FOR);
            pace.urgent_decree = state.expired;
        }
    }

    /// Whether a period has passed since `last`.
    pub fn is_due(&self, last: Option<Instant>) -> bool {
        let pace = lock(&self.0);
        let period = match pace.age {
            _ if Some(platform::now()) < pace.urgent_until => PERIOD_MIN,
            Some(age) => (age / 2).clamp(PERIOD_MIN, PERIOD_MAX),
            None => PERIOD_MAX,
        };
        last.is_none_or(|at| platform::since(at) >= period)
    }

    /// Whether the next bulletin asks for a window of empty decrees.
    pub fn wants_fill(&self) -> bool {
        lock(&self.0).wants_fill
    }

    /// Each fill doubles the pause before the next one, so a wish lasts for one round.
    pub fn on_bulletin(&self) {
        lock(&self.0).wants_fill = false;
    }

    pub fn ask_for_fill(&self) {
        lock(&self.0).wants_fill = true;
    }

    pub fn changes(&self) -> Option<u64> {
        lock(&self.0).changes
    }

    /// The journal works on decrees above `clean_up_to`.
    pub fn on_work(&self, clean_up_to: u64) {
        let now = platform::now();
        let mut pace = lock(&self.0);
        if Some(now) < pace.urgent_until && clean_up_to < pace.urgent_decree {
            pace.urgent_until = Some(now + URGENT_FOR);
        }
    }
}
