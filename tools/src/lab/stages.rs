//! Where the calls of a load spend their time: in the client, and in each stage of the nodes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twostep_bench::__private::ClientStages;
use twostep_bench::page::Table;
use twostep_engine::node::status::StageStatus;

use super::load::time;
use crate::numbers::{rounded, whole};

/// The stages of the nodes in the order of a call, and what happens in each.
const OF_NODES: [(&str, &str); 7] = [
    ("receive", "a node opens the packets of one turn"),
    ("check", "it checks a bundle or a proposal"),
    ("batch", "the first bundle of a decree waits at the leader"),
    ("quorum", "from a proposal to its decision, with the sync"),
    ("sync", "a journal makes records durable"),
    ("execute", "the state machine executes a decree"),
    ("reply", "a learner queues the replies"),
];

/// The times that all nodes have measured so far, by stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StageSums(BTreeMap<String, Sum>);

/// As in [`StageStatus`].
#[derive(Clone, Debug, Default, PartialEq)]
struct Sum {
    count: u64,
    sum_ns: u64,
    buckets: Vec<u64>,
}

impl StageSums {
    pub fn add(&mut self, of_node: &BTreeMap<String, StageStatus>) {
        for (name, stage) in of_node {
            let sum = self.0.entry(name.clone()).or_default();
            (sum.count, sum.sum_ns) = (sum.count + stage.count, sum.sum_ns + stage.sum_ns);
            sum.buckets.resize(stage.buckets.len(), 0);
            let buckets = sum.buckets.iter_mut().zip(&stage.buckets);
            buckets.for_each(|(sum, count)| *sum += count);
        }
    }

    /// The mean since `before`, and the power of two that 99 % stay below. Microseconds.
    fn since(&self, before: &StageSums, name: &str) -> Option<(f64, u64)> {
        let (now, before) = (self.0.get(name)?, before.0.get(name).cloned());
        let before = before.unwrap_or_default();
        let count = now.count.checked_sub(before.count).filter(|it| *it > 0)?;
        let mean_us = now.sum_ns.saturating_sub(before.sum_ns) as f64 / 1e3 / count as f64;
        let mut below = 0;
        let p99 = now.buckets.iter().enumerate().position(|(place, all)| {
            below += all.saturating_sub(before.buckets.get(place).copied().unwrap_or(0));
            below * 100 >= count * 99
        })?;
        Some((mean_us, 1 << p99))
    }
}

struct Stage {
    name: &'static str,
    what: &'static str,
    mean_us: f64,
    p99_below_us: Option<u64>,
}

#[derive(Default)]
pub struct Stages {
    all: Vec<Stage>,
    /// The mean number of decrees between proposal and decision.
    decrees_in_flight: Option<f64>,
}

impl Stages {
    pub fn of_client(client: ClientStages) -> Stages {
        let stage = |name, what, mean_us| Stage {
            name,
            what,
            mean_us,
            p99_below_us: None,
        };
        Stages {
            all: vec![
                stage("client", "a call waits in its client", client.waiting_us),
                stage("cluster", "from there to its answer", client.in_flight_us),
            ],
            decrees_in_flight: None,
        }
    }

    /// Adds what the nodes measured during the load.
    pub fn add_nodes(&mut self, before: &StageSums, after: &StageSums, decrees_per_s: f64) {
        for (name, what) in OF_NODES {
            let Some((mean_us, p99)) = after.since(before, name) else {
                continue;
            };
            if name == "quorum" {
                // Little's law.
                self.decrees_in_flight = Some(decrees_per_s * mean_us / 1e6);
            }
            self.all.push(Stage {
                name,
                what,
                mean_us,
                p99_below_us: Some(p99),
            });
        }
    }

    pub fn to_json(&self) -> Value {
        let stages = self.all.iter().map(|stage| {
            let (mean_us, p99) = (rounded(stage.mean_us), stage.p99_below_us);
            let figures = json!({ "mean_us": mean_us, "p99_below_us": p99 });
            (stage.name.to_owned(), figures)
        });
        let in_flight = self.decrees_in_flight.map(rounded);
        json!({ "stages": Value::from_iter(stages), "decrees_in_flight": in_flight })
    }

    pub fn table(&self) -> Table {
        let row = |stage: &Stage| {
            let p99 = stage.p99_below_us.map(time).unwrap_or_default();
            let name = format!("{}: {}", stage.name, stage.what);
            vec![name, time(whole(stage.mean_us)), p99]
        };
        let head = ["stage", "mean", "p99 below"].map(str::to_owned).to_vec();
        let mut rows = Vec::from_iter(std::iter::once(head).chain(self.all.iter().map(row)));
        rows.extend(self.decrees_in_flight.map(|count| {
            let name = "decrees in flight".to_owned();
            vec![name, format!("{count:.1}"), String::new()]
        }));
        Table {
            title: "Where the time goes".to_owned(),
            rows,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_leave_out_what_was_measured_before_the_load() {
        let sums = |sum_ns, buckets: [u64; 4]| {
            let (count, buckets) = (buckets.iter().sum(), buckets.to_vec());
            let sum = Sum {
                count,
                sum_ns,
                buckets,
            };
            StageSums(BTreeMap::from([("quorum".to_owned(), sum)]))
        };
        let before = sums(400_000, [0, 0, 0, 50]);
        let after = sums(1_000_000, [0, 100, 100, 50]);
        let mut stages = Stages::of_client(ClientStages::default());
        stages.add_nodes(&before, &after, 500_000.0);
        let json = stages.to_json();
        let quorum = json!({ "mean_us": 3.0, "p99_below_us": 4 });
        assert_eq!(json["stages"]["quorum"], quorum);
        assert_eq!(json["decrees_in_flight"], 1.5);
    }
}
