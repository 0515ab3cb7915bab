//! The wall clocks of a scenario: those of correct nodes are less than D apart, and the others may show
//! anything.

use std::time::Duration;

use twostep_engine::types::{NodeId, NodeSet, Time, Timestamp};

use super::{Fault, FaultKind, LeaderFault, OPERATIONS_MIN, Scenario};
use crate::random::Random;
use crate::topology::node_id;

/// All clocks begin near this time, in the year 2006.
pub const CLOCKS_BEGIN: Timestamp = Timestamp(1 << 60);

const HOUR_NS: i64 = 3600 * 1_000_000_000;
const YEAR_NS: i64 = 365 * 24 * HOUR_NS;

/// Clocks that are wrong one after the other. Each is repaired before the next one slips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slips {
    /// How many are still to come.
    pub count: usize,
    /// Chooses the nodes, among the correct acceptors.
    pub first: usize,
    pub by_ns: i64,
    pub lasting: Duration,
    /// From a repair to the next slip.
    pub pause: Duration,
}

impl Scenario {
    /// In a fifth of the seeds all clocks are set forward or back under load. In a tenth, f+1 clocks slip.
    pub(super) fn draw_clocks(&mut self, nodes: usize, f: usize, random: &mut Random) {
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
        self.clocks = (0..nodes + self.spares).map(&mut offset).collect();
        if random.chance(200) {
            let at = random.below(OPERATIONS_MIN);
            let by_ns = *random.pick(&[-HOUR_NS, -far, far, HOUR_NS]);
            let what = FaultKind::Clocks { by_ns };
            self.faults.push(Fault { at, what });
        } else if random.chance(125) {
            // The slips are the faults of clocks, so the liars have right ones.
            let error_ns = i64::try_from(error_ns).expect("T0 is short");
            for offset in &mut self.clocks {
                *offset = offset.rem_euclid(error_ns);
            }
            let what = FaultKind::Slips(Slips {
                count: f + 1,
                first: *random.pick(&[0, 1, 2, 3]),
                by_ns: *random.pick(&[-HOUR_NS, far, HOUR_NS, HOUR_NS]),
                lasting: self.tuning.t0,
                // Nodes go by the last status of a silent peer for four intervals.
                pause: self.tuning.t0 * 5 + self.delay_max(),
            });
            let at = random.below(OPERATIONS_MIN);
            self.faults.push(Fault { at, what });
        }
        self.faults.sort_by_key(|fault| fault.at);
    }

    /// The other liars become correct nodes, so they get a right clock.
    pub(super) fn keep_liars(&mut self, stays: impl Fn(NodeId) -> bool) {
        let liars: NodeSet = self.byzantine_nodes.iter().map(|one| one.node).collect();
        let correct = (0..self.clocks.len()).find(|place| !liars.contains(node_id(*place)));
        let right = self.clocks[correct.expect("most nodes are correct")];
        for node in liars.iter().filter(|node| !stays(*node)) {
            self.clocks[usize::from(node.0)] = right;
        }
        self.byzantine_nodes.retain(|one| stays(one.node));
    }

    /// The longest time that a message between nodes takes.
    fn delay_max(&self) -> Duration {
        let slow = self.faults.iter().map(|fault| match fault.what {
            FaultKind::Leader {
                fault: LeaderFault::Slow(by_ns),
                ..
            } => by_ns,
            _ => 0,
        });
        let queue = self.links.rate.map_or(0, |_| self.links.queue_max_ns);
        Duration::from_nanos(self.links.delay_max_ns * 8 + slow.sum::<u64>() + queue)
    }
}
