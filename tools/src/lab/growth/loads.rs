//! The axes of keys, clients and nodes.

use std::time::Duration;

use anyhow::{Result, ensure};
use twostep_bench::{KeySpace, LoadConfig, LoadError, LoadReport};
use twostep_sim::scale::Case;

use super::GrowthConfig;
use super::table::{Column, Growth};
use crate::lab::cluster::LocalCluster;
use crate::lab::measure::{Cost, NodeSums};
use crate::lab::{identities, key_flags};

const RATE: Column = ("ops_per_s", "operations a second");
const CPU: Column = ("nodes_cpu_us_per_op", "µs of all nodes for each");
const BATCH: Column = ("operations_per_decree", "operations in a decree");

pub fn keys(config: &GrowthConfig<'_>) -> Result<Growth> {
    let row = |keys: u32| {
        let mut cluster = config.start(&config.cluster)?;
        let load = config.load(&cluster)?;
        let space = KeySpace {
            keys: keys.into(),
            reads_per_cent: 0,
        };
        key_flags::fill(load.clone(), space, drop)?;
        let calls = || twostep_bench::run_on_keys(load, space, |_| {});
        measure(config, keys.into(), &mut cluster, calls)
    };
    Ok(Growth {
        name: "keys",
        title: "Keys: signed puts of 64 bytes",
        columns: &[("keys", "keys"), RATE, CPU, BATCH],
        rows: [100, 10_000, 1_000_000]
            .into_iter()
            .map(row)
            .collect::<Result<_>>()?,
    })
}

pub fn clients(config: &GrowthConfig<'_>) -> Result<Growth> {
    let row = |count: u16| {
        let mut plan = config.synced();
        plan.clients = count.into();
        let mut cluster = config.start(&plan)?;
        let first = LoadConfig {
            sessions: 1,
            pipeline: 1,
            ..config.load(&cluster)?
        };
        let loads = identities::configs(&first, &cluster.client(0), "--growth", count)?;
        let calls = || twostep_bench::run_many(loads, None, |_| {});
        measure(config, count.into(), &mut cluster, calls)
    };
    Ok(Growth {
        name: "clients",
        title: "Clients: each signs, and makes one call at a time; synced",
        columns: &[("clients", "clients"), RATE, CPU, BATCH],
        rows: [1, 10, 100].into_iter().map(row).collect::<Result<_>>()?,
    })
}

pub fn nodes(config: &GrowthConfig<'_>) -> Result<Growth> {
    let row = |f: usize| {
        let mut plan = config.synced();
        (plan.f, plan.learners) = (f, plan.model.learners(f));
        let mut cluster = config.start(&plan)?;
        let (load, nodes) = (config.load(&cluster)?, cluster.live().len() as f64);
        measure(config, nodes, &mut cluster, || {
            twostep_bench::run(load, |_| {})
        })
    };
    Ok(Growth {
        name: "nodes",
        title: "Nodes on this machine: signed and synced",
        columns: &[("nodes", "nodes"), RATE, CPU, BATCH],
        rows: (1..=3).map(row).collect::<Result<_>>()?,
    })
}

pub fn simulated(config: &GrowthConfig<'_>) -> Result<Growth> {
    twostep_crypto::remember_signatures();
    let row = |nodes: usize| {
        ensure!(!config.stop.is_set(), "interrupted");
        let case = Case {
            nodes,
            regions: false,
            gbit: 1,
            shards: true,
        };
        let measured = case.measure_at(Duration::from_micros(250));
        Ok(vec![nodes as f64, measured.throughput])
    };
    Ok(Growth {
        name: "simulated_nodes",
        title: "Simulated nodes: mode lean, puts of 1 KiB, 1 Gbit/s, 0.25 ms one way",
        columns: &[("nodes", "simulated nodes"), RATE],
        rows: [14, 49, 99].into_iter().map(row).collect::<Result<_>>()?,
    })
}

/// The row of a load at the place `at` of its axis.
fn measure(
    config: &GrowthConfig<'_>,
    at: f64,
    cluster: &mut LocalCluster,
    calls: impl FnOnce() -> Result<LoadReport, LoadError>,
) -> Result<Vec<f64>> {
    let before = NodeSums::of_cluster(cluster)?;
    let report = calls()?;
    config.check(&report)?;
    let cost = Cost::new(&report, &before, &NodeSums::of_cluster(cluster)?);
    Ok(vec![
        at,
        cost.ops_per_s,
        cost.nodes_cpu_us,
        cost.operations_per_decree,
    ])
}
