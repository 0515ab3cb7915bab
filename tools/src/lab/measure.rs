//! The cost of a load: CPU, system calls, messages and packets of all nodes together.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use serde_json::{Value, json};
use twostep_bench::LoadReport;
use twostep_bench::baseline::NodeCounters;

use super::cluster::LocalCluster;
use super::stages::{StageSums, Stages};
use crate::numbers::rounded;

/// The counters of all nodes, added up.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeSums {
    cpu_s: f64,
    syscalls: u64,
    messages: u64,
    packets: u64,
    decrees: u64,
    /// The most that one node has certified.
    pub snapshots: u64,
    /// How many nodes have a journal, and what they have written to it.
    journals: u64,
    journal_bytes: u64,
    stages: StageSums,
}

impl NodeSums {
    /// Gets the counters of a real cluster. Fails if a node does not answer: sums without it mean
    /// nothing.
    pub fn of_cluster(cluster: &mut LocalCluster) -> Result<NodeSums> {
        let mut sums = NodeSums::default();
        for (node, status) in cluster.statuses(false) {
            let Some(status) = status else {
                bail!("node {node} did not send its counters");
            };
            let count = |name: &str| count(&status.counters, name);
            sums.cpu_s += status.cpu_s;
            sums.syscalls += count("net.reads") + count("net.writes") + count("net.polls");
            sums.messages += count("net.messages_out");
            sums.packets += count("net.packets_out");
            sums.decrees = sums.decrees.max(status.learned);
            sums.snapshots = sums.snapshots.max(count("snapshots.certified"));
            if let Some(journal) = &status.journal {
                sums.journals += 1;
                sums.journal_bytes += journal.written_bytes;
            }
            sums.stages.add(&status.stages);
        }
        Ok(sums)
    }

    pub fn of_baseline(counters: &[NodeCounters]) -> NodeSums {
        let mut sums = NodeSums::default();
        for one in counters {
            sums.cpu_s += one.cpu_ns as f64 / 1e9;
            sums.syscalls += one.syscalls;
            sums.messages += one.messages;
            sums.packets += one.packets;
        }
        sums
    }

    /// Adds the stages of the nodes during a load that took this long.
    pub fn add_stages(&self, before: &NodeSums, seconds: f64, stages: &mut Stages) {
        let decrees_per_s = (self.decrees - before.decrees) as f64 / seconds.max(f64::EPSILON);
        stages.add_nodes(&before.stages, &self.stages, decrees_per_s);
    }

    /// What an average node has written to its journal for each operation. None without journals.
    pub fn journal_bytes_per_op(&self, before: &NodeSums, operations: u64) -> Option<f64> {
        let copies = self.journals * operations;
        (copies > 0).then(|| (self.journal_bytes - before.journal_bytes) as f64 / copies as f64)
    }

    fn since(&self, before: &NodeSums) -> NodeSums {
        NodeSums {
            cpu_s: self.cpu_s - before.cpu_s,
            syscalls: self.syscalls - before.syscalls,
            messages: self.messages - before.messages,
            packets: self.packets - before.packets,
            decrees: self.decrees - before.decrees,
            ..NodeSums::default()
        }
    }
}

fn count(counters: &BTreeMap<String, u64>, name: &str) -> u64 {
    counters.get(name).copied().unwrap_or(0)
}

/// The speed of a load, and its cost per operation.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    pub operations: u64,
    pub ops_per_s: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    /// CPU time of all nodes. Microseconds.
    pub nodes_cpu_us: f64,
    pub client_cpu_us: f64,
    /// System calls of all nodes for sockets.
    pub syscalls: f64,
    pub messages: f64,
    pub messages_per_packet: f64,
    /// 0 for the baseline, which has no decrees.
    pub messages_per_decree: f64,
    pub operations_per_decree: f64,
}

impl Cost {
    /// From the counters before and after a load.
    pub fn new(report: &LoadReport, before: &NodeSums, after: &NodeSums) -> Cost {
        let (nodes, operations) = (after.since(before), report.operations);
        let per_operation = |what: f64| what / operations.max(1) as f64;
        Cost {
            operations,
            ops_per_s: report.ops_per_s,
            p50_us: report.p50_us as f64,
            p99_us: report.p99_us as f64,
            nodes_cpu_us: per_operation(nodes.cpu_s * 1e6),
            client_cpu_us: per_operation(report.client_cpu_s * 1e6),
            syscalls: per_operation(nodes.syscalls as f64),
            messages: per_operation(nodes.messages as f64),
            messages_per_packet: nodes.messages as f64 / nodes.packets.max(1) as f64,
            messages_per_decree: nodes.messages as f64 / nodes.decrees.max(1) as f64,
            operations_per_decree: operations as f64 / nodes.decrees.max(1) as f64,
        }
    }

    /// CPU time of nodes and client. Microseconds.
    pub fn cpu_us(&self) -> f64 {
        self.nodes_cpu_us + self.client_cpu_us
    }

    /// The median of each figure, and the sum of the operations.
    pub fn median(all: &[Cost]) -> Cost {
        let middle = |figure: fn(&Cost) -> f64| {
            let mut figures: Vec<f64> = all.iter().map(figure).collect();
            figures.sort_unstable_by(f64::total_cmp);
            figures.get(figures.len() / 2).copied().unwrap_or(0.0)
        };
        Cost {
            operations: all.iter().map(|cost| cost.operations).sum(),
            ops_per_s: middle(|cost| cost.ops_per_s),
            p50_us: middle(|cost| cost.p50_us),
            p99_us: middle(|cost| cost.p99_us),
            nodes_cpu_us: middle(|cost| cost.nodes_cpu_us),
            client_cpu_us: middle(|cost| cost.client_cpu_us),
            syscalls: middle(|cost| cost.syscalls),
            messages: middle(|cost| cost.messages),
            messages_per_packet: middle(|cost| cost.messages_per_packet),
            messages_per_decree: middle(|cost| cost.messages_per_decree),
            operations_per_decree: middle(|cost| cost.operations_per_decree),
        }
    }

    pub fn lines(&self) -> Vec<String> {
        vec![
            format!(
                "CPU per operation {:.2} µs: {:.2} in all nodes together, {:.2} in the client",
                self.cpu_us(),
                self.nodes_cpu_us,
                self.client_cpu_us
            ),
            format!(
                "{:.2} system calls and {:.2} messages of the nodes per operation, {:.2} messages per packet, {:.1} operations \
                 per decree",
                self.syscalls, self.messages, self.messages_per_packet, self.operations_per_decree
            ),
        ]
    }

    pub fn to_json(self) -> Value {
        json!({
            "cpu_us_per_op": rounded(self.cpu_us()),
            "nodes_cpu_us_per_op": rounded(self.nodes_cpu_us),
            "clients_cpu_us_per_op": rounded(self.client_cpu_us),
            "syscalls_per_op": rounded(self.syscalls),
            "messages_per_op": rounded(self.messages),
            "messages_per_packet": rounded(self.messages_per_packet),
        })
    }

    pub fn to_json_with_speed(self) -> Value {
        let mut fields = self.to_json();
        fields["operations"] = json!(self.operations);
        fields["ops_per_s"] = json!(rounded(self.ops_per_s));
        fields["p50_us"] = json!(self.p50_us);
        fields["p99_us"] = json!(self.p99_us);
        fields
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_differences_per_operation() {
        let sums = |cpu_s, syscalls, messages, packets, decrees| NodeSums {
            cpu_s,
            syscalls,
            messages,
            packets,
            decrees,
            ..NodeSums::default()
        };
        let before = sums(1.0, 100, 1000, 500, 10);
        let after = sums(2.0, 300, 5000, 1500, 60);
        let report = LoadReport {
            operations: 1000,
            client_cpu_s: 0.5,
            ..LoadReport::default()
        };
        let cost = Cost::new(&report, &before, &after);
        assert_eq!((cost.nodes_cpu_us, cost.client_cpu_us), (1000.0, 500.0));
        assert_eq!((cost.syscalls, cost.messages), (0.2, 4.0));
        assert_eq!(cost.messages_per_packet, 4.0);
        assert_eq!(
            (cost.messages_per_decree, cost.operations_per_decree),
            (80.0, 20.0)
        );
    }

    #[test]
    fn the_median_is_taken_of_each_figure_by_itself() {
        let cost = |ops_per_s, p50_us| Cost {
            operations: 7,
            ops_per_s,
            p50_us,
            ..Cost::default()
        };
        let median = Cost::median(&[cost(1.0, 30.0), cost(3.0, 10.0), cost(2.0, 20.0)]);
        assert_eq!(
            (median.ops_per_s, median.p50_us, median.operations),
            (2.0, 20.0, 21)
        );
    }
}
