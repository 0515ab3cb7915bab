//! Clocks jump ahead under load and come back, while f nodes may be away (protocol.md section 11).
//!
//! Faulty nodes are among these. The order must continue without them. The one exception is that of
//! docs/operating.md: more than f clocks were ahead, at most f nodes have voted for that time, and their
//! status says for how long. The order must continue after that time.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};

use super::World;
use crate::checkers::Violation;
use crate::random::Random;
use crate::topology::node_id;

const PER_MILLE: u64 = 100;
/// Far longer than any wait that the runner tolerates. Seconds.
const JUMP_S: (u64, u64) = (36_000, 72_000);

/// Clocks that have come back.
pub(crate) struct ClockJumps {
    jumped: NodeSet,
    away: NodeSet,
}

impl World<'_> {
    /// The world is healed. Returns when the clocks are right again; the nodes are still away.
    pub(crate) fn jump_clocks(&mut self, seed: u64) -> Result<Option<ClockJumps>, Violation> {
        let random = &mut Random::fork(seed, "clock jumps");
        let (all, t0) = (self.configuration.nodes(), self.scenario.tuning.t0);
        let is_faulty = |node: &NodeId| !self.nodes[*node].is_up || !self.is_correct(*node);
        let faulty: NodeSet = all.iter().filter(is_faulty).collect();
        if !self.has_operator() || self.trusts_a_liar() || !random.chance(PER_MILLE) {
            return Ok(None);
        }
        let f = self.configuration.f();
        let away = self.filled(faulty, *random.pick(&[0, f, f]), NodeSet::EMPTY, random);
        let for_good = Duration::from_secs(JUMP_S.1);
        self.cut(away, all, for_good);
        self.cut(all, away, for_good);
        // Meanwhile the others forget the clocks of the liars.
        self.run(random.times(t0, 6, 8) + self.scenario.queue(), |_| false)?;
        let committed = self.committed;
        self.run(self.progress_bound(), |world| world.committed > committed)?;
        let leader = self.leader();
        let clocks = *random.pick(&[1, 1, f + 1, f + 1, 2 * f + 1]);
        let jumped = self.filled(NodeSet::one(leader), clocks, away, random);
        let jumps = ClockJumps { jumped, away };

        // The leader has a bundle to propose in the turn of the jump.
        self.clocks.called = NodeSet::EMPTY;
        self.run(t0, |world| world.clocks.called.contains(leader))?;
        let intercepts = self.intercepts.len();
        if random.chance(400) {
            let senders: Vec<u16> = all.iter().map(|node| node.0).collect();
            for node in all.minus(NodeSet::one(leader)).iter() {
                self.lose(&senders, node.0, "Status", u32::MAX);
            }
        }
        let repairs = self.set_ahead(&jumps, random);
        self.run(random.times(t0, 0, 6), |_| false)?;
        for (node, by_ns) in repairs {
            self.shift_clock(node, by_ns);
        }
        self.intercepts.truncate(intercepts);
        self.reached.note("clocks jumped ahead and came back");
        // A status names the right wait once the node has heard the repaired clocks.
        self.run(t0 * 6 + self.scenario.queue(), |_| false)?;
        Ok(Some(jumps))
    }

    /// For how long the manual lets the order wait for the nodes that are away.
    pub(crate) fn stated_wait(&self, jumps: &ClockJumps) -> Option<Duration> {
        let f = self.configuration.f();
        if jumps.jumped.len() <= f || jumps.away.is_empty() {
            return None;
        }
        let present = self.configuration.nodes().minus(jumps.away).iter();
        let waits: Vec<Duration> = present.filter_map(|node| self.vote_ahead(node)).collect();
        waits.iter().copied().max().filter(|_| waits.len() <= f)
    }

    /// Sets all clocks to the end of a wait, which is too long to simulate.
    pub(crate) fn skip_wait(&mut self, wait: Duration) {
        self.reached.note("status named a vote for a future time");
        let by_ns = i64::try_from(wait.as_nanos()).expect("less than a day");
        let all: NodeSet = (0..self.nodes.0.len()).map(node_id).collect();
        for node in all.minus(self.byzantine).iter() {
            self.set_clock(node, by_ns);
        }
    }

    pub(crate) fn end_absence(&mut self) {
        self.network.cuts.clear();
    }

    /// Adds acceptors that are not `spared`, until there are `count` nodes.
    fn filled(
        &self,
        nodes: NodeSet,
        count: usize,
        spared: NodeSet,
        random: &mut Random,
    ) -> NodeSet {
        let others = self.configuration.acceptors().minus(nodes).minus(spared);
        let mut others: Vec<NodeId> = others.iter().collect();
        others.sort_by_cached_key(|_| random.below(u64::MAX));
        others.truncate(count.saturating_sub(nodes.len()));
        nodes.iter().chain(others).collect()
    }

    /// Returns the shifts that repair the clocks.
    fn set_ahead(&mut self, jumps: &ClockJumps, random: &mut Random) -> Vec<(NodeId, i64)> {
        let is_crash = self.configuration.model() == FaultModel::Crash;
        let faults = jumps.jumped.len() + if is_crash { jumps.away.len() } else { 0 };
        let moves_time = faults > self.configuration.f();
        let with_timers = random.chance(600);
        let jump = |node| {
            let by = Duration::from_secs(random.between(JUMP_S.0, JUMP_S.1));
            let by_ns = i64::try_from(by.as_nanos()).expect("less than a day");
            if with_timers {
                self.jump_timers(node, by);
            } else {
                self.shift_clock(node, by_ns);
            }
            if moves_time {
                // The agreed time may follow this clock, as if it was a correct one.
                self.set_clock(node, 0);
            }
            (node, -by_ns)
        };
        jumps.jumped.iter().map(jump).collect()
    }
}
