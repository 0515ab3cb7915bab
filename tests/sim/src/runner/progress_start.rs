//! When the bound on progress begins, after the links and the disks have healed.

use twostep_engine::types::{Decree, Time};

use crate::world::World;

pub(super) struct ProgressStart {
    /// When the last hung sync ends.
    pub settled: Time,
    /// By this time, clients have retried each call that waits.
    pub retried_by: Time,
    /// The highest decree at the time of healing.
    pub before: Decree,
}

impl ProgressStart {
    pub fn is_reached(&self, world: &World<'_>) -> bool {
        // A lying leader may let one learner alone have the only call. Its retry then counts as ordered.
        let is_half_ordered = world.now >= self.retried_by && world.decrees() > self.before;
        world.now >= self.settled && world.work_is_known() || is_half_ordered
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::quorum::FaultModel;
    use twostep_engine::types::NodeSet;

    use super::*;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::testing::{UNIT, UNIT_NS, nodes, open_sessions};
    use crate::topology::Topology;

    /// Otherwise the runner waits for a retry that no proposer will note, and reports a stall.
    #[test]
    fn a_call_that_one_learner_alone_has_starts_the_bound_on_progress() {
        let scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
        let mut world = World::new(scenario, 1, &Honest, false);
        open_sessions(&mut world);
        world.run(UNIT * 20, |_| false).unwrap();
        let start = ProgressStart {
            settled: world.now,
            retried_by: world.now + UNIT * 20,
            before: world.decrees(),
        };
        for learner in 1..4 {
            for kind in ["Accepted", "Pulled"] {
                world.lose(&[0, 1, 2, 3, 4, 5], learner, kind, u32::MAX);
            }
        }
        world.ask(0, 1);
        let starts = |world: &World<'_>| start.is_reached(world);
        assert_eq!(world.run(UNIT * 19, starts), Ok(false));
        let learners = world.correct_learners().iter();
        let moved = learners.filter(|node| world.delivered_by(*node) > start.before);
        assert_eq!(moved.collect::<NodeSet>(), nodes([0]));
        world.run(UNIT * 2, |_| false).unwrap();
        assert!(!world.work_is_known());
        assert!(starts(&world));
    }
}
