//! `bench --laggard`: a learner misses operations while it is down, and catches up under the same
//! load.
//!
//! ```text
//! before ──► kill ──► down, until it missed enough operations ──► start ──► catching up ──► after
//! ```
//!
//! It has caught up when it has executed all that another learner had learned just before.
//! Throughput is that of all calls in the seconds of each phase. The system reports the memory of
//! every process each tenth of a second.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use serde_json::{Value, json};
use twostep_bench::{LoadConfig, LoadReport, Sample};
use twostep_engine::node::status::NodeStatus;
use twostep_engine::types::NodeId;

use super::cluster::LocalCluster;
use super::load::{LoadThread, sample_line};
use crate::interrupt::Interrupt;
use crate::numbers::{grouped, grouped_rate, rounded};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The shortest phase: it contains a whole second of the load, whenever it begins.
const PHASE_MIN: Duration = Duration::from_secs(2);

pub struct CatchUpConfig {
    pub missed: u64,
    /// How long to measure before and after.
    pub around: Duration,
    /// How long the learner may take to catch up.
    pub patience: Duration,
    pub quiet: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Before,
    Down,
    CatchingUp,
    After,
}

impl Phase {
    const ALL: [Phase; 4] = [Phase::Before, Phase::Down, Phase::CatchingUp, Phase::After];

    fn name(self) -> &'static str {
        match self {
            Phase::Before => "before",
            Phase::Down => "down",
            Phase::CatchingUp => "catching_up",
            Phase::After => "after",
        }
    }
}

pub struct CatchUpReport {
    pub report: LoadReport,
    /// From the start of the process until it had caught up; none if that took too long.
    caught_up: Option<Duration>,
    node: NodeId,
    missed_operations: u64,
    missed_decrees: u64,
    ops_per_s: [f64; 4],
    memory: BTreeMap<NodeId, [ResidentMemory; 4]>,
    /// The laggard's counters of snapshots and pulls.
    counters: BTreeMap<String, u64>,
    /// How often the others had to read a decree from their journals.
    archive_questions: u64,
    /// Milliseconds since its start, what it had executed, and what the other had learned.
    progress: Vec<(u64, u64, u64)>,
}

/// The most memory of a process in a phase. Bytes.
#[derive(Clone, Copy, Debug, Default)]
struct ResidentMemory {
    resident: u64,
    /// The part that belongs to no file.
    anonymous: u64,
}

impl ResidentMemory {
    /// Zero where the system does not report it.
    fn of(pid: u32) -> ResidentMemory {
        let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let field = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            let number = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
            number.unwrap_or(0) << 10
        };
        ResidentMemory {
            resident: field("VmRSS:"),
            anonymous: field("RssAnon:"),
        }
    }

    fn max(self, other: ResidentMemory) -> ResidentMemory {
        ResidentMemory {
            resident: self.resident.max(other.resident),
            anonymous: self.anonymous.max(other.anonymous),
        }
    }
}

impl CatchUpReport {
    /// Whether the learner caught up, and every call ended as it should.
    pub fn is_clean(&self) -> bool {
        self.caught_up.is_some() && self.report.is_clean()
    }

    /// Throughput while it caught up, as a share of that before.
    fn share(&self) -> f64 {
        self.ops_per_s[Phase::CatchingUp as usize] / self.ops_per_s[Phase::Before as usize]
    }

    fn memory_of(&self, of: impl Fn(NodeId) -> bool, figure: fn(&ResidentMemory) -> u64) -> u64 {
        let nodes = self.memory.iter().filter(|(node, _)| of(**node));
        let most = nodes
            .flat_map(|(_, memory)| memory.iter().map(figure))
            .max();
        most.unwrap_or(0)
    }

    pub fn lines(&self) -> Vec<String> {
        let [before, down, catching_up, after] = self.ops_per_s.map(grouped_rate);
        let caught_up = self.caught_up.map_or_else(
            || "did not catch up in time".to_owned(),
            |time| format!("caught up in {:.1} s", time.as_secs_f64()),
        );
        let mib = |bytes: u64| bytes >> 20;
        let mine = |figure| mib(self.memory_of(|node| node == self.node, figure));
        let theirs = |figure| mib(self.memory_of(|node| node != self.node, figure));
        vec![
            format!(
                "node {} missed {} operations in {} decrees and {caught_up}",
                self.node,
                grouped(self.missed_operations),
                grouped(self.missed_decrees)
            ),
            format!(
                "operations per second: {before} before, {down} without it, {catching_up} while it caught up ({:.0} %), {after} after",
                100.0 * self.share()
            ),
            format!(
                "resident at most {} MiB in it, {} MiB in the others; anonymous memory {} MiB and {} MiB",
                mine(|memory| memory.resident),
                theirs(|memory| memory.resident),
                mine(|memory| memory.anonymous),
                theirs(|memory| memory.anonymous)
            ),
        ]
    }

    pub fn to_json(&self) -> Value {
        let throughput = Phase::ALL.map(|phase| {
            (
                phase.name().to_owned(),
                json!(rounded(self.ops_per_s[phase as usize])),
            )
        });
        let memory = self.memory.iter().map(|(node, memory)| {
            let phases = Phase::ALL.map(|phase| {
                let memory = memory[phase as usize];
                let fields = json!({
                    "resident_bytes": memory.resident,
                    "anonymous_bytes": memory.anonymous,
                });
                (phase.name().to_owned(), fields)
            });
            (
                node.to_string(),
                Value::Object(phases.into_iter().collect()),
            )
        });
        let memory: serde_json::Map<String, Value> = memory.collect();
        json!({
            "node": self.node.0,
            "missed_operations": self.missed_operations,
            "missed_decrees": self.missed_decrees,
            "caught_up_s": self.caught_up.map(|time| rounded(time.as_secs_f64())),
            "ops_per_s": Value::Object(throughput.into_iter().collect()),
            "share": rounded(self.share()),
            "resident_bytes_max": self.memory_of(|node| node == self.node, |memory| memory.resident),
            "resident_bytes_max_of_others": self.memory_of(|node| node != self.node, |memory| memory.resident),
            "memory": memory,
            "counters": self.counters,
            "archive_questions": self.archive_questions,
            "progress": self.progress,
        })
    }
}

/// The samples of the load, and when each of them came.
struct Samples {
    samples: Vec<(Sample, Instant)>,
    operations: u64,
    quiet: bool,
}

impl Samples {
    fn take(&mut self, load: &LoadThread) {
        for sample in load.samples.try_iter() {
            if !self.quiet {
                print_line!("{}", sample_line(&sample));
            }
            self.operations += sample.operations;
            self.samples.push((sample, Instant::now()));
        }
    }

    /// Mean throughput of the seconds that overlap a time, or of those that lie in it as a whole.
    fn rate(&self, from: Instant, to: Instant, whole: bool) -> f64 {
        let second = Duration::from_secs(1);
        let within = self.samples.iter().filter(|(_, end)| {
            let begin = end.checked_sub(second).unwrap_or(*end);
            if whole {
                begin >= from && *end <= to
            } else {
                *end >= from && begin <= to
            }
        });
        let rates: Vec<f64> = within.map(|(sample, _)| sample.ops_per_s).collect();
        rates.iter().sum::<f64>() / rates.len().max(1) as f64
    }
}

/// Runs all phases. `load` makes the load, which this ends.
pub fn run(
    config: &CatchUpConfig,
    cluster: &mut LocalCluster,
    mut load: LoadConfig,
    interrupt: &Interrupt,
) -> Result<CatchUpReport> {
    load.duration = None;
    let load = LoadThread::start(load)?;
    let measured = measure(config, cluster, &load, interrupt);
    load.stop.stop();
    let report = load.join()??;
    let mut outcome = measured?;
    outcome.report = report;
    Ok(outcome)
}

fn measure(
    config: &CatchUpConfig,
    cluster: &mut LocalCluster,
    load: &LoadThread,
    interrupt: &Interrupt,
) -> Result<CatchUpReport> {
    let learners: Vec<NodeId> = cluster.configuration().learners().iter().collect();
    let mut memory: BTreeMap<NodeId, [ResidentMemory; 4]> = BTreeMap::new();
    let mut seconds = Samples {
        samples: Vec::new(),
        operations: 0,
        quiet: config.quiet,
    };
    let mut check = |cluster: &mut LocalCluster, seconds: &mut Samples, phase: Phase| {
        thread::sleep(CHECK_EVERY);
        if interrupt.is_raised() {
            bail!("interrupted");
        }
        cluster.check_children()?;
        for (node, pid, _) in cluster.processes() {
            let most = &mut memory.entry(node).or_default()[phase as usize];
            *most = most.max(ResidentMemory::of(pid));
        }
        seconds.take(load);
        if load.is_finished() {
            bail!("the load has ended by itself");
        }
        Ok(())
    };

    while seconds.samples.is_empty() {
        check(cluster, &mut seconds, Phase::Before)?;
    }
    let began = Instant::now();
    while began.elapsed() < config.around.max(PHASE_MIN) {
        check(cluster, &mut seconds, Phase::Before)?;
    }
    let (leader, learned_before) = ask(cluster, learners[0])?;
    // The last learner that does not lead; another one shows how far the cluster is.
    let node = *learners
        .iter()
        .rev()
        .find(|node| node.0 != leader)
        .expect("more than one learner");
    let other = *learners
        .iter()
        .find(|other| **other != node)
        .expect("more than one learner");

    let killed = Instant::now();
    cluster.kill(&[node]);
    let operations_before = seconds.operations;
    while seconds.operations - operations_before < config.missed || killed.elapsed() < PHASE_MIN {
        check(cluster, &mut seconds, Phase::Down)?;
    }
    let missed_operations = seconds.operations - operations_before;
    let missed_decrees = ask(cluster, other)?.1 - learned_before;

    let started = Instant::now();
    cluster.restart(node)?;
    let mut caught_up = None;
    let mut progress = Vec::new();
    while caught_up.is_none() && started.elapsed() < config.patience {
        check(cluster, &mut seconds, Phase::CatchingUp)?;
        let (_, learned) = ask(cluster, other)?;
        let Ok(NodeStatus { executed, .. }) = status(cluster, node) else {
            continue;
        };
        let since = started.elapsed();
        progress.push((
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
            executed,
            learned,
        ));
        caught_up = (executed >= learned).then_some(since);
    }
    let ended = Instant::now();
    let statuses = cluster.statuses(false);
    let counters = statuses
        .into_iter()
        .filter_map(|(id, status)| Some((id, status?.counters)));
    let (mine, theirs): (Vec<_>, Vec<_>) = counters.partition(|(id, _)| *id == node);
    let asked = theirs
        .iter()
        .filter_map(|(_, counters)| counters.get("archive.questions"));
    let archive_questions = asked.sum();
    while ended.elapsed() < config.around.max(PHASE_MIN) {
        check(cluster, &mut seconds, Phase::After)?;
    }
    let ops_per_s = [
        seconds.rate(began, killed, true),
        seconds.rate(killed, started, true),
        seconds.rate(started, ended, false),
        seconds.rate(ended, Instant::now(), true),
    ];
    let is_reported = |(name, _): &(String, u64)| {
        ["snapshots.", "retransmitted."]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    Ok(CatchUpReport {
        report: LoadReport::default(),
        caught_up,
        node,
        missed_operations,
        missed_decrees,
        ops_per_s,
        memory,
        counters: mine
            .into_iter()
            .flat_map(|(_, counters)| counters)
            .filter(is_reported)
            .collect(),
        archive_questions,
        progress,
    })
}

/// The leader, and what `node` has learned.
fn ask(cluster: &mut LocalCluster, node: NodeId) -> Result<(u16, u64)> {
    let status = status(cluster, node)?;
    Ok((status.leader, status.learned))
}

fn status(cluster: &mut LocalCluster, node: NodeId) -> Result<NodeStatus> {
    let status = cluster.status(node);
    status.ok_or_else(|| anyhow!("node {node} does not answer"))
}
