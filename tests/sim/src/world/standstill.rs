//! What brings a run nearer to its end. The runner calls it a stall if none of it changes for long,
//! however busy the nodes are.

use std::time::Duration;

use twostep_engine::types::{Decree, NodeSet};

use super::World;

/// The longest standstill without a leader change. In the longest T0 that a node may have.
const STANDSTILL_T0_MAX: u32 = 200;

/// How far a run has come. Each part can change only so often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milestones {
    committed: u64,
    certified: Decree,
    snapshot: Decree,
    /// The decrees that the learners have delivered and executed, together.
    learned: u64,
    faults: usize,
    epochs: usize,
    behind: NodeSet,
    /// The new nodes for which a change waits, and its end.
    plan: Option<(usize, Option<Decree>)>,
    /// The calls that have not ended, once clients make no more.
    unresolved: Option<usize>,
}

/// Calls and decrees beyond these bring a phase no nearer to its end.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub committed: u64,
    pub decree: Decree,
}

impl World<'_> {
    pub fn milestones(&self, goal: Goal) -> Milestones {
        let next_fault = self.faults.first().map_or(0, |fault| fault.at);
        let decree = goal.decree.max(self.end().unwrap_or(Decree::NONE));
        // The admin counts decrees until its second request.
        let decree = if self.admin.waits() {
            Decree(u64::MAX)
        } else {
            decree
        };
        let learners = self.live_learners().iter();
        let learned = learners.flat_map(|node| [self.delivered_by(node), self.executed_by(node)]);
        let plan = self.statements.endings.plan.as_ref();
        Milestones {
            committed: self.committed.min(goal.committed.max(next_fault)),
            snapshot: self.snapshot.min(decree),
            certified: self.certified.min(decree),
            learned: learned.map(|learned| learned.min(decree).0).sum(),
            faults: self.faults.len(),
            epochs: self.epochs.clusters.len(),
            behind: self.behind(),
            plan: plan.map(|plan| (plan.absent.len(), plan.end)),
            unresolved: (!self.clients[0].busy).then(|| self.unresolved()),
        }
    }

    /// Whether the milestones must have changed in this time. Each leader that fails may also take
    /// what the time-outs of the moment allow.
    pub fn is_too_long(&self, standstill: Duration) -> bool {
        let standstill = standstill.min(self.now.since(self.disks_retried_at));
        let repairs = self.scenario.t0_max() * STANDSTILL_T0_MAX;
        standstill > repairs
            && (self.correct_proposers().is_empty() || standstill > repairs + self.progress_bound())
    }
}
