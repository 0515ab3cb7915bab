//! The snapshots with which an epoch opens (protocol.md section 9).
//!
//! Learners without a state wait for them, and beside a liar their certificate needs each correct
//! learner that has one. Such a learner may lag without a bound, so no newer snapshot displaces them.

use crate::configuration::Configuration;
use crate::configuration::version::Rule;
use crate::types::Decree;

#[derive(Clone, Copy, Debug, Default)]
pub struct OpeningSnapshots {
    /// The last decree of the epoch before. This snapshot needs no decision, so learners make it if a
    /// late one does not vote yet.
    pub base: Option<Decree>,
    /// All learners make a snapshot at the first checkpoint.
    pub checkpoint: Option<Decree>,
}

impl OpeningSnapshots {
    pub fn of(configuration: &Configuration) -> OpeningSnapshots {
        let base = configuration.base();
        let every = configuration.limits().checkpoint_every;
        let has_late_learners =
            configuration.epoch().0 > 0 && Rule::SafeState.holds_in(configuration.version());
        OpeningSnapshots {
            base: has_late_learners.then_some(base),
            checkpoint: (base > Decree::NONE).then(|| Decree((base.0 / every + 1) * every)),
        }
    }

    pub fn contains(self, decree: Decree) -> bool {
        [self.base, self.checkpoint].contains(&Some(decree))
    }
}
