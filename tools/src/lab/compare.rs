//! `bench --baseline`: measures the real cluster and the baseline in turns; their medians and
//! ratios.
//!
//! All processes stay up for the whole run and sleep while they are idle, so the state of the
//! machine affects both sides alike. A round has one measurement of each kind; medians are over the
//! rounds.

use std::time::Duration;

use anyhow::{Result, bail};
use serde_json::{Value, json};
use twostep_bench::report::Percentile;
use twostep_bench::{LoadConfig, LoadReport};
use twostep_engine::node::tunables::StateMachineKind;
use twostep_net::Transport;

use super::baseline::BaselineCluster;
use super::cluster::{LocalCluster, LocalClusterConfig};
use super::drivers::Drivers;
use super::measure::{Cost, NodeSums};
use crate::interrupt::Interrupt;
use crate::numbers::{grouped_rate, rounded};

pub struct ComparisonConfig {
    /// The comparison chooses the state machine.
    pub cluster: LocalClusterConfig,
    pub rounds: usize,
    pub slice: Duration,
    /// Whether to print nothing before the end.
    pub quiet: bool,
}

/// The measurements of a round, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SliceKind {
    /// One operation at a time, real cluster, null state machine.
    Lone,
    /// One operation at a time, baseline.
    BaselineLone,
    /// Under load, real cluster, null state machine.
    Loaded,
    /// Under load, baseline.
    BaselineLoaded,
    /// Under load, real cluster, key-value store.
    KeyValue,
}

impl SliceKind {
    pub const ALL: [SliceKind; 5] = [
        SliceKind::Lone,
        SliceKind::BaselineLone,
        SliceKind::Loaded,
        SliceKind::BaselineLoaded,
        SliceKind::KeyValue,
    ];

    pub fn name(self) -> &'static str {
        match self {
            SliceKind::Lone => "lone, real",
            SliceKind::BaselineLone => "lone, baseline",
            SliceKind::Loaded => "loaded, null",
            SliceKind::BaselineLoaded => "loaded, baseline",
            SliceKind::KeyValue => "loaded, key-value",
        }
    }
}

pub struct Comparison {
    /// By [`SliceKind`].
    slices: [Vec<(Cost, Vec<Percentile>)>; 5],
    /// All loads on the real cluster with the null state machine in one.
    pub report: LoadReport,
    /// Whether every call of every slice ended as it should.
    pub clean: bool,
    pub trace_messages: usize,
    /// Those of the real clusters.
    pub drivers: Drivers,
}

impl Comparison {
    /// Runs all rounds. `load` makes the load for a cluster, as long as a slice.
    pub fn run(
        config: &ComparisonConfig,
        load: impl Fn(&LocalCluster) -> Result<LoadConfig>,
        interrupt: &Interrupt,
    ) -> Result<Comparison> {
        let with = |state_machine| {
            let mut cluster = config.cluster.clone();
            cluster.options.state_machine = state_machine;
            LocalCluster::start_ready(&cluster, interrupt)
        };
        let mut null = with(StateMachineKind::Null)?;
        let mut key_value = with(StateMachineKind::KeyValue)?;
        let wanted = load(&null)?;
        let in_flight = u32::try_from(wanted.pipeline).unwrap_or(u32::MAX);
        let in_flight = in_flight.saturating_mul(wanted.sessions);
        let mut baseline = BaselineCluster::start(&config.cluster, wanted.op_bytes, interrupt)?;
        let mut comparison = Comparison {
            slices: Default::default(),
            report: LoadReport::default(),
            clean: true,
            trace_messages: baseline.trace.messages_count(),
            drivers: null.drivers(),
        };
        comparison.drivers.add(key_value.drivers());
        let mut reports = Vec::new();
        for round in 1..=config.rounds {
            if interrupt.is_raised() {
                bail!("interrupted");
            }
            let mut lone = load(&null)?;
            (lone.sessions, lone.pipeline, lone.checked) = (1, 1, false);
            comparison.measure(SliceKind::Lone, &mut null, lone)?;
            comparison.measure_baseline(&mut baseline, None, config.slice)?;
            let mut loaded = load(&null)?;
            loaded.checked = false;
            reports.push(comparison.measure(SliceKind::Loaded, &mut null, loaded)?);
            // The pattern does not repair what datagrams lose under load.
            if config.cluster.carrier.transport == Transport::Tcp {
                comparison.measure_baseline(&mut baseline, Some(in_flight), config.slice)?;
            }
            let loaded = load(&key_value)?;
            comparison.measure(SliceKind::KeyValue, &mut key_value, loaded)?;
            if !config.quiet {
                print_line!("{}", comparison.last_round(round));
            }
        }
        comparison.report = LoadReport::together(&reports);
        Ok(comparison)
    }

    fn measure(
        &mut self,
        kind: SliceKind,
        cluster: &mut LocalCluster,
        load: LoadConfig,
    ) -> Result<LoadReport> {
        let before = NodeSums::of_cluster(cluster)?;
        let report = twostep_bench::run(load, |_| {})?;
        let after = NodeSums::of_cluster(cluster)?;
        self.clean &= report.is_clean();
        let cost = Cost::new(&report, &before, &after);
        self.slices[kind as usize].push((cost, report.percentiles.clone()));
        Ok(report)
    }

    /// Measures the baseline with this many operations in flight, or one after the other.
    fn measure_baseline(
        &mut self,
        baseline: &mut BaselineCluster,
        in_flight: Option<u32>,
        slice: Duration,
    ) -> Result<()> {
        let client = &mut baseline.client;
        let before = NodeSums::of_baseline(&client.counters()?);
        let (kind, report) = match in_flight {
            None => (SliceKind::BaselineLone, client.replay(slice)?),
            Some(in_flight) => (SliceKind::BaselineLoaded, client.load(in_flight, slice)?),
        };
        let after = NodeSums::of_baseline(&client.counters()?);
        let cost = Cost::new(&report, &before, &after);
        self.slices[kind as usize].push((cost, report.percentiles));
        Ok(())
    }

    pub fn costs(&self, kind: SliceKind) -> Vec<Cost> {
        let slices = self.slices[kind as usize].iter();
        slices.map(|(cost, _)| *cost).collect()
    }

    pub fn median(&self, kind: SliceKind) -> Cost {
        Cost::median(&self.costs(kind))
    }

    /// The percentiles of the slice of a kind whose p50 is the median.
    pub fn percentiles(&self, kind: SliceKind) -> &[Percentile] {
        let p50_us = self.median(kind).p50_us;
        let mut slices = self.slices[kind as usize].iter();
        let slice = slices.find(|(cost, _)| cost.p50_us == p50_us);
        slice.map_or(&[], |(_, percentiles)| percentiles)
    }

    /// The latency of one operation at a time, real over baseline.
    pub fn latency_ratio(&self) -> Option<f64> {
        let [lone, baseline, ..] = SliceKind::ALL.map(|kind| self.median(kind));
        ratio(lone.p50_us, baseline.p50_us)
    }

    /// The CPU time of an operation under load, real over baseline, clients included.
    pub fn cpu_ratio(&self) -> Option<f64> {
        let [_, _, loaded, baseline, _] = SliceKind::ALL.map(|kind| self.median(kind));
        ratio(loaded.cpu_us(), baseline.cpu_us())
    }

    pub fn lines(&self) -> Vec<String> {
        let [lone, baseline_lone, loaded, baseline, key_value] =
            SliceKind::ALL.map(|kind| self.median(kind));
        let row = |name: &str, real: &Cost, bare: &Cost, figure: fn(&Cost) -> f64, unit: &str| {
            let (real, bare) = (figure(real), figure(bare));
            let ratio = times(ratio(real, bare));
            let (real, bare) = (short(real), short(bare));
            format!("{name:<44} {real:>12} {bare:>12} {unit:<3} {ratio:>12}")
        };
        let lone = |name, figure| row(name, &lone, &baseline_lone, figure, "µs");
        let null = |name: &str, figure, unit| {
            let name = format!("loaded, null, {name}");
            row(&name, &loaded, &baseline, figure, unit)
        };
        let key_value = |name, figure, unit| row(name, &key_value, &baseline, figure, unit);
        let messages = self.trace_messages;
        vec![
            format!(
                "{:<44} {:>12} {:>12}     {:>12}",
                "medians", "real", "baseline", "ratio"
            ),
            lone("lone operation, p50", |cost| cost.p50_us),
            lone("lone operation, p99", |cost| cost.p99_us),
            lone("lone operation, CPU with the client", Cost::cpu_us),
            null("operations per second", |cost| cost.ops_per_s, ""),
            null("CPU per operation with client", Cost::cpu_us, "µs"),
            null("CPU of the nodes alone", |cost| cost.nodes_cpu_us, "µs"),
            null("CPU of the client alone", |cost| cost.client_cpu_us, "µs"),
            null("system calls per operation", |cost| cost.syscalls, ""),
            null("messages per operation", |cost| cost.messages, ""),
            null("messages per packet", |cost| cost.messages_per_packet, ""),
            key_value("loaded, key-value, per second", |cost| cost.ops_per_s, ""),
            key_value("loaded, key-value, CPU with the client", Cost::cpu_us, "µs"),
            format!("one operation takes {messages} messages between processes"),
        ]
    }

    pub fn to_json(&self) -> Value {
        let [lone, baseline_lone, real, loaded, key_value] =
            SliceKind::ALL.map(|kind| self.median(kind));
        let mut fields = real.to_json();
        fields["lone"] = lone.to_json_with_speed();
        fields["key_value"] = key_value.to_json_with_speed();
        let mut baseline = json!({});
        if loaded.operations > 0 {
            baseline = loaded.to_json();
            baseline["ops_per_s"] = json!(rounded(loaded.ops_per_s));
            baseline["loaded"] = loaded.to_json_with_speed();
        }
        baseline["p50_us"] = json!(baseline_lone.p50_us);
        baseline["lone"] = baseline_lone.to_json_with_speed();
        baseline["messages_of_a_lone_operation"] = json!(self.trace_messages);
        fields["baseline"] = baseline;
        let over = |real: f64, baseline: f64| ratio(real, baseline).map(rounded);
        fields["ratio"] = json!({
            "latency": over(lone.p50_us, baseline_lone.p50_us),
            "cpu": over(real.cpu_us(), loaded.cpu_us()),
            "cpu_nodes": over(real.nodes_cpu_us, loaded.nodes_cpu_us),
            "cpu_clients": over(real.client_cpu_us, loaded.client_cpu_us),
            "cpu_key_value": over(key_value.cpu_us(), loaded.cpu_us()),
            "ops_per_s": over(real.ops_per_s, loaded.ops_per_s),
        });
        fields
    }

    fn last_round(&self, round: usize) -> String {
        let [lone, baseline_lone, loaded, baseline, key_value] = SliceKind::ALL.map(|kind| {
            let last = self.slices[kind as usize].last();
            last.map_or_else(Cost::default, |(cost, _)| *cost)
        });
        let speed = |cost: Cost| {
            let (rate, cpu_us) = (grouped_rate(cost.ops_per_s), cost.cpu_us());
            format!("{rate} ops/s at {cpu_us:.2} µs CPU")
        };
        format!(
            "round {round}: lone {} µs, baseline {} µs; loaded {}, baseline {}, key-value {}",
            lone.p50_us,
            baseline_lone.p50_us,
            speed(loaded),
            speed(baseline),
            speed(key_value)
        )
    }
}

/// None where the baseline was not measured.
fn ratio(real: f64, baseline: f64) -> Option<f64> {
    (baseline > 0.0).then(|| real / baseline)
}

pub fn times(ratio: Option<f64>) -> String {
    ratio.map_or_else(
        || "not measured".to_owned(),
        |ratio| format!("{ratio:.2} ×"),
    )
}

/// Three digits, or whole thousands.
fn short(figure: f64) -> String {
    if figure >= 1000.0 {
        grouped_rate(figure)
    } else if figure >= 100.0 {
        format!("{figure:.0}")
    } else {
        format!("{figure:.2}")
    }
}
