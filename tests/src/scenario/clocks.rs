//! The wall clocks of a scenario: those of correct nodes are less than D apart, and the others may show
//! anything.

use twostep_engine::types::Time;

use super::{Fault, FaultKind, OPERATIONS_MIN, Scenario};
use crate::random::Random;
use crate::topology::node_id;

const HOUR_NS: i64 = 3600 * 1_000_000_000;
const YEAR_NS: i64 = 365 * 24 * HOUR_NS;

impl Scenario {
    /// In a fifth of the seeds all clocks are set back under load.
    pub(super) fn draw_clocks(&mut self, random: &mut Random) {
        let t0_us = (Time(0) + self.tuning.t0).0 / 1000;
        self.limits.clock_error_max_us = t0_us.max(1) * random.between(1, 4);
        let error_ns = self.limits.clock_error_max_us * 1000;
        let far = i64::try_from(error_ns).expect("T0 is short") * 3;
        let byzantine = self.byzantine_nodes.iter().map(|one| one.node);
        let byzantine: Vec<_> = byzantine.collect();
        let mut offset = |place: usize| {
            let correct = i64::try_from(random.below(error_ns)).expect("T0 is short");
            let wrong = *random.pick(&[correct, YEAR_NS, -YEAR_NS, far, -far]);
            if byzantine.contains(&node_id(place)) {
                wrong
            } else {
                correct
            }
        };
        self.clocks = (0..self.roles().len() + self.spares)
            .map(&mut offset)
            .collect();
        if random.chance(200) {
            let at = random.below(OPERATIONS_MIN);
            let by_ns = *random.pick(&[-HOUR_NS, -far, far, HOUR_NS]);
            let what = FaultKind::Clocks { by_ns };
            self.faults.push(Fault { at, what });
            self.faults.sort_by_key(|fault| fault.at);
        }
    }
}
