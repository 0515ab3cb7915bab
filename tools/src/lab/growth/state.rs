//! The axis of the state: what snapshots, a restart, a change of the cluster and a new node cost.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use twostep_bench::config::StopFlag;
use twostep_bench::{KeySpace, LoadConfig, LoadReport};
use twostep_engine::node::NodeStatus;
use twostep_engine::node::tunables::StateForm;
use twostep_engine::types::NodeId;

use super::GrowthConfig;
use super::table::Growth;
use crate::lab::cluster::{LocalCluster, NodeChange};
use crate::lab::key_flags;
use crate::lab::load::{LoadThread, share_of};

const PUT_BYTES: u64 = 2000;
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// How long a load runs before and after an event.
const AROUND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_mins(10);
/// It does not lead.
const NODE: NodeId = NodeId(1);

pub fn sizes(config: &GrowthConfig<'_>) -> Result<Growth> {
    let sizes = std::iter::successors(Some(30), |mb| Some(mb * 10));
    let sizes = sizes.take_while(|mb| *mb <= config.state_mb_max);
    Ok(Growth {
        name: "state",
        title: "State: --state disk, synced",
        columns: &[
            ("state_mb", "MB of state"),
            (
                "snapshots_per_journal",
                "bytes of snapshots for each of the journal",
            ),
            ("restart_s", "s to start after a kill"),
            ("change_pause_ms", "ms of pause at a change"),
            ("replace_s", "s to replace a node under half the peak load"),
            ("resident_mb", "most MB of memory of a node meanwhile"),
        ],
        rows: sizes.map(|mb| row(config, mb)).collect::<Result<_>>()?,
    })
}

fn row(config: &GrowthConfig<'_>, mb: u64) -> Result<Vec<f64>> {
    let mut plan = config.synced();
    plan.options.state = StateForm::Disk;
    let cluster = &mut config.start(&plan)?;
    let space = KeySpace {
        keys: mb * 1_000_000 / PUT_BYTES,
        reads_per_cent: 0,
    };
    let load = LoadConfig {
        op_bytes: usize::try_from(PUT_BYTES)?,
        ..config.load(cluster)?
    };
    key_flags::fill(load.clone(), space, drop)?;
    let peak = twostep_bench::run_on_keys(load.clone(), space, |_| {})?;
    config.check(&peak)?;
    let written = written(cluster, "snapshots")? / written(cluster, "journal")?;

    let executed = cluster.status(NODE).context("a node is silent")?.executed;
    cluster.kill(&[NODE]);
    let begun = Instant::now();
    cluster.restart(NODE)?;
    wait(config, cluster, |own, _| {
        own.ready && own.executed >= executed
    })?;
    let restart = begun.elapsed();

    let light = LoadConfig {
        sessions: 1,
        pipeline: 1,
        ..config.load(cluster)?
    };
    let ((), changed) = under(config, light, || cluster.set("window=512"))?;

    let half = LoadConfig {
        rate: Some(share_of(&peak, 50)),
        ..load
    };
    let ((replace, resident), _) = under(config, half, || replace(config, cluster))?;
    let pause_ms = changed.longest_pause_us as f64 / 1000.0;
    Ok(vec![
        mb as f64,
        written,
        restart.as_secs_f64(),
        pause_ms,
        replace.as_secs_f64(),
        resident,
    ])
}

/// How long it takes until the new node has caught up, and the most memory of any node. Megabytes.
fn replace(config: &GrowthConfig<'_>, cluster: &mut LocalCluster) -> Result<(Duration, f64)> {
    let begun = Instant::now();
    cluster.begin_change(NodeChange::Replace, NODE)?;
    while !cluster.finish_change()? {
        thread::sleep(LOOK_EVERY);
    }
    let (window, mut resident) = (cluster.configuration().limits().window, 0);
    wait(config, cluster, |own, first| {
        resident = resident.max(own.resident_bytes).max(first.resident_bytes);
        own.ready && !own.lacks_state && own.executed + window >= first.executed
    })?;
    Ok((begun.elapsed(), resident as f64 / 1e6))
}

/// Waits until the statuses of [`NODE`] and of the first node meet a condition.
fn wait(
    config: &GrowthConfig<'_>,
    cluster: &mut LocalCluster,
    mut is_met: impl FnMut(&NodeStatus, &NodeStatus) -> bool,
) -> Result<()> {
    let until = Instant::now() + PATIENCE;
    loop {
        cluster.check_children()?;
        let both = cluster.status(NODE).zip(cluster.status(NodeId(0)));
        if both.is_some_and(|(own, first)| is_met(&own, &first)) {
            return Ok(());
        }
        ensure!(!config.stop.is_set(), "interrupted");
        ensure!(
            Instant::now() < until,
            "node {NODE} did not catch up in ten minutes"
        );
        thread::sleep(LOOK_EVERY);
    }
}

/// Lets `event` happen under a load on counters.
fn under<T>(
    config: &GrowthConfig<'_>,
    mut load: LoadConfig,
    event: impl FnOnce() -> Result<T>,
) -> Result<(T, LoadReport)> {
    (load.duration, load.stop) = (None, StopFlag::default());
    let running = LoadThread::start(load)?;
    thread::sleep(AROUND);
    let outcome = event();
    thread::sleep(AROUND);
    running.stop.stop();
    let report = running.join()?;
    let (outcome, report) = (outcome?, report?);
    config.check(&report)?;
    Ok((outcome, report))
}

/// The bytes that the threads of this name have written in all nodes, as Linux counts them.
fn written(cluster: &LocalCluster, name: &str) -> Result<f64> {
    let mut bytes = 0.0;
    for (_, process, _) in cluster.processes() {
        for thread in fs::read_dir(format!("/proc/{process}/task"))? {
            let folder = thread?.path();
            let read = |file| fs::read_to_string(folder.join(file)).unwrap_or_default();
            if read("comm").trim_end() == name {
                let counts = read("io");
                let count = counts.lines().find_map(|line| line.strip_prefix("wchar: "));
                bytes += count
                    .context("this system does not count writes")?
                    .parse::<f64>()?;
            }
        }
    }
    Ok(bytes)
}
