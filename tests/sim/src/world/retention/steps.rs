//! What an operator does that could shorten the retention: wrong options, and wrong clocks.

use twostep_engine::__private::mark;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};

use super::{set_limits, wrong_limits};
use crate::checkers::{Finding, Violation};
use crate::disk::DiskFate;
use crate::judge::kept::OwnLimits;
use crate::random::Random;
use crate::scenario::{Fault, FaultKind};
use crate::world::World;

const SECOND_NS: i64 = 1_000_000_000;
const MONTH_NS: i64 = 30 * 86_400 * SECOND_NS;

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// The learner with this rank restarts with wrong options, once the others are repaired.
    MistuneOne(usize),
    Correct(NodeId),
    /// All learners restart at once with wrong options, if the cluster has a setting.
    MistuneAll,
    SetClocks {
        by_ns: i64,
    },
    /// All clocks run a month ahead. The runbook's way back follows.
    RunAhead,
    SetTimeBack,
}

pub(super) fn under_a_setting(random: &mut Random) -> Vec<Step> {
    let count = random.below(3);
    let step = |_| match random.below(6) {
        0 | 1 => Step::MistuneAll,
        2 => Step::RunAhead,
        _ => Step::SetClocks {
            by_ns: *random.pick(&[SECOND_NS / 2, SECOND_NS, 3 * SECOND_NS]),
        },
    };
    (0..count).map(step).collect()
}

pub(super) fn mistakes_in_turn(random: &mut Random) -> Vec<Step> {
    let ranks = (random.count(0, 6)..).take(random.count(1, 4));
    ranks.map(Step::MistuneOne).collect()
}

impl World<'_> {
    /// Takes the next step. False if there is none.
    pub(crate) fn endanger_retention(&mut self) -> Result<bool, Violation> {
        let Some(step) = self.retaining.steps.pop() else {
            return Ok(false);
        };
        self.trace.line(|| format!("the operator: {step:?}"));
        let taken = self.take_retention_step(step);
        taken
            .map(|()| true)
            .map_err(|finding| self.violation(finding))
    }

    fn take_retention_step(&mut self, step: Step) -> Result<(), Finding> {
        let learners = Vec::from_iter(self.correct_learners().iter());
        let has_setting = self.retaining.ledger.setting().is_some();
        let wrong = wrong_limits(&mut self.retaining.random);
        match step {
            Step::MistuneOne(rank) => {
                let node = learners[rank % learners.len()];
                self.while_idle(World::await_repair)?;
                self.forfeit(self.configuration.learners().minus(NodeSet::one(node)));
                self.restart_with(node, wrong);
                self.retaining.steps.push(Step::Correct(node));
            }
            Step::Correct(node) => {
                self.while_idle(|world| world.run_for(world.second() * 2, |_| false))?;
                self.restart_with(node, self.retaining.intended[&node]);
                let must_refill = self.nodes[node].holdings().floor > self.kept_from(node);
                self.reached.note_times(
                    "wrong options corrected after a deletion",
                    must_refill.into(),
                );
            }
            Step::MistuneAll if has_setting => {
                self.reached
                    .note("all learners restarted with wrong options");
                for node in learners {
                    self.restart_with(node, wrong);
                }
            }
            Step::SetClocks { by_ns } => self.set_all_clocks(by_ns),
            // The model of the store knows no time that falls.
            Step::RunAhead if has_setting && self.scenario.clients.mix.store_per_mille == 0 => {
                self.set_all_clocks(MONTH_NS);
                self.retaining.steps.push(Step::SetTimeBack);
            }
            Step::SetTimeBack => {
                if self.scenario.model == FaultModel::Lean {
                    // The nodes hear each other's clocks before an operator can act. A shorter jump of
                    // more than f clocks may stall this mode (epochs.md section 11).
                    mark("operator waits before it sets the time back");
                    self.while_idle(|world| world.run_for(world.second(), |_| false))?;
                }
                let mut now = self.wall_clock(learners[0]);
                now.0 -= MONTH_NS.unsigned_abs();
                self.set_all_clocks(-MONTH_NS);
                self.set_time_back(now);
            }
            Step::MistuneAll | Step::RunAhead => {}
        }
        Ok(())
    }

    fn restart_with(&mut self, node: NodeId, limits: OwnLimits) {
        let fate = *self
            .retaining
            .random
            .pick(&[DiskFate::Kept, DiskFate::TailLost]);
        self.crash_and_restart(node, fate, Some(self.scenario.tuning.t0));
        set_limits(&mut self.nodes[node].options, limits);
    }

    fn set_all_clocks(&mut self, by_ns: i64) {
        self.faults.push(Fault {
            at: self.committed,
            what: FaultKind::Clocks { by_ns },
        });
    }
}
