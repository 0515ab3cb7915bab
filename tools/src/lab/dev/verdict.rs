//! The verdict of `dev`: whether each operation was executed exactly once, and whether learners
//! agree.

use serde::Serialize;
use twostep_bench::LoadReport;
use twostep_engine::configuration::Configuration;
use twostep_engine::node::status::NodeStatus;

use crate::lab::agreement::{Agreement, LeftOut};
use crate::lab::faults::{LeaderTracker, list};
use crate::lab::load::{report_lines, time};
use crate::numbers::grouped;

/// The last line of `dev --json`.
#[derive(Clone, Debug, Serialize)]
pub struct DevVerdict {
    /// Whether there are no gaps, duplicates and errors, all was read back, and learners agree.
    pub clean: bool,
    /// The fault model, `fab` or `crash`.
    pub mode: String,
    pub f: usize,
    pub nodes: usize,
    /// From the start of the first process until every quorum answered. Milliseconds.
    pub ready_ms: u64,
    /// CPU time of all node processes per operation under load, user and system. Microseconds.
    pub cpu_us_per_op: f64,
    /// Whether the compared learners have equal digests of order, results and state.
    pub learners_agree: bool,
    /// The decree at which they were compared.
    pub agreed_decree: u64,
    pub learners_compared: Vec<u16>,
    pub learners_left_out: Vec<LeftOut>,
    /// The longest time without a committed reply, from READY to the end of the load. Milliseconds.
    pub longest_stall_ms: u64,
    /// How often the regency rose. `dev` looks once a second, and often while there is no leader.
    pub regency_changes: u64,
    /// The highest regency; a cluster starts in 0.
    pub regency: u64,
    /// The nodes that were killed, in order.
    pub killed: Vec<u16>,
    pub misbehaved: Vec<Misbehaved>,
    /// The throughput of a closed loop, if it was measured before. Operations per second.
    pub peak_ops_per_s: Option<f64>,
    pub costs: Vec<NodeCost>,
    #[serde(flatten)]
    pub load: LoadReport,
}

/// What `dev` saw while the load ran.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub peak_ops_per_s: Option<f64>,
    /// Whether the load that measured the peak was clean, if there was one.
    pub peak_was_clean: Option<bool>,
    /// CPU seconds of all nodes under load.
    pub cpu_s: f64,
    pub costs: Vec<NodeCost>,
    pub killed: Vec<u16>,
    pub misbehaved: Vec<Misbehaved>,
    pub longest_stall_us: u64,
}

/// A node that was ordered to lie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Misbehaved {
    pub node: u16,
    pub strategy: String,
    /// How often it lied or withheld a message.
    pub lies: u64,
}

/// What a node cost under load.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeCost {
    pub node: u16,
    /// CPU time, user and system. Seconds.
    pub cpu_s: f64,
    /// The estimated CPU time for messages that it refused. Seconds.
    pub refused_cpu_s: f64,
    pub refused: u64,
    /// By how much its resident memory grew. Bytes.
    pub grown_bytes: i64,
}

impl NodeCost {
    /// What it cost since its start.
    pub fn of(status: &NodeStatus) -> NodeCost {
        let counted = |name: &str| status.counters.get(name).copied().unwrap_or(0);
        NodeCost {
            node: status.node,
            cpu_s: status.cpu_s,
            refused_cpu_s: counted("refused.cpu_us") as f64 / 1e6,
            refused: counted("refused.messages"),
            grown_bytes: i64::try_from(status.resident_bytes).unwrap_or(i64::MAX),
        }
    }

    /// Becomes the difference to a later cost; false if the node was started again meanwhile.
    pub fn until(&mut self, after: &NodeCost) -> bool {
        let same = after.cpu_s >= self.cpu_s && after.refused >= self.refused;
        self.cpu_s = after.cpu_s - self.cpu_s;
        self.refused_cpu_s = after.refused_cpu_s - self.refused_cpu_s;
        self.refused = after.refused.saturating_sub(self.refused);
        self.grown_bytes = after.grown_bytes - self.grown_bytes;
        same
    }
}

impl DevVerdict {
    pub fn new(
        configuration: &Configuration,
        observations: Observations,
        leader: LeaderTracker,
        agreement: Agreement,
        load: LoadReport,
        ready_ms: u64,
    ) -> DevVerdict {
        let operations = load.operations.max(1) as f64;
        let peak_was_clean = observations.peak_was_clean.unwrap_or(true);
        DevVerdict {
            clean: load.is_clean() && agreement.agree && peak_was_clean,
            mode: configuration.model().to_string(),
            f: configuration.f(),
            nodes: configuration.nodes().len(),
            ready_ms,
            cpu_us_per_op: (observations.cpu_s * 1e6 / operations * 10.0).round() / 10.0,
            learners_agree: agreement.agree,
            agreed_decree: agreement.decree,
            learners_compared: agreement.compared,
            learners_left_out: agreement.left_out,
            longest_stall_ms: observations.longest_stall_us / 1000,
            regency_changes: leader.changes,
            regency: leader.regency,
            killed: observations.killed,
            misbehaved: observations.misbehaved,
            peak_ops_per_s: observations.peak_ops_per_s,
            costs: observations.costs,
            load,
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let verdict = if self.clean { "CLEAN" } else { "NOT CLEAN" };
        let mut lines = report_lines(&self.load);
        let cpu_us = self.cpu_us_per_op;
        lines.push(format!(
            "{cpu_us:.1} µs of CPU per operation in all nodes together"
        ));
        lines.push(match self.regency_changes {
            0 => "the first leader led to the end".to_owned(),
            1 => format!("1 leader change, to regency {}", self.regency),
            changes => format!("{changes} leader changes, to regency {}", self.regency),
        });
        let stall = time(self.longest_stall_ms.saturating_mul(1000));
        lines.push(format!("longest stall, from READY to the end: {stall}"));
        let agree = if self.learners_agree {
            "agree"
        } else {
            "DO NOT AGREE"
        };
        let (learners, decree) = (list(&self.learners_compared), self.agreed_decree);
        lines.push(format!(
            "learners {learners} {agree} at decree {decree} on order, results and state"
        ));
        lines.extend(self.misbehaved.iter().map(|liar| {
            let lies = grouped(liar.lies);
            format!("node {} lied {lies} times: {}", liar.node, liar.strategy)
        }));
        // A leader change makes nodes refuse some messages anyway; a flood has more.
        let flooded = self.costs.iter().filter(|cost| cost.refused > 10_000);
        lines.extend(flooded.map(|cost| {
            format!(
                "node {} refused {} messages, which took {:.1} % of its CPU time; its memory grew by {:.1} MiB",
                cost.node,
                grouped(cost.refused),
                100.0 * cost.refused_cpu_s / cost.cpu_s.max(1e-9),
                cost.grown_bytes as f64 / f64::from(1 << 20)
            )
        }));
        let left_out = self.learners_left_out.iter();
        lines.extend(
            left_out.map(|left| format!("learner {} was left out: {}", left.node, left.why)),
        );
        let lines = lines.into_iter().map(|line| format!("  {line}"));
        std::iter::once(format!("verdict: {verdict}"))
            .chain(lines)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_differences_of_one_process() {
        let cost = |cpu_s, refused, bytes| NodeCost {
            node: 0,
            cpu_s,
            refused_cpu_s: 0.0,
            refused,
            grown_bytes: bytes,
        };
        let mut before = cost(1.0, 5, 100);
        assert!(before.until(&cost(3.0, 7, 90)));
        assert_eq!(before, cost(2.0, 2, -10));
        assert!(
            !cost(5.0, 5, 100).until(&cost(0.5, 7, 90)),
            "it was started again"
        );
    }
}
