//! The load generator against real nodes.

use std::io;
use std::time::Duration;

use twostep_bench::config::StopFlag;
use twostep_bench::{LoadConfig, LoadError, LoadReport, run};
use twostep_engine::configuration::Limits;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine,
};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::Digest;

use crate::cluster::Cluster;

fn config(cluster: &Cluster) -> LoadConfig {
    let options = cluster.client().options().unwrap();
    let mut config = LoadConfig::new(options.setup, options.nodes);
    config.connect_timeout = Duration::from_secs(20);
    config.sessions = 4;
    config.pipeline = 8;
    config
}

fn assert_clean(report: &LoadReport) {
    assert!(
        report.is_clean() && report.unknown == 0 && report.busy == 0,
        "{report:#?}"
    );
}

#[test]
fn closed_and_open_loop_are_clean() {
    for mode in [FaultModel::Fab, FaultModel::Crash] {
        let cluster = Cluster::start(mode);
        let mut load = config(&cluster);
        load.operations = Some(2000);
        load.duration = Some(Duration::from_secs(30));
        let report = run(load.clone(), |_| {}).unwrap();
        assert_clean(&report);
        assert_eq!((report.operations, report.op_bytes), (2000, 64));
        assert!(
            report.p50_us > 0 && report.p50_us <= report.p99_us && report.p99_us <= report.max_us,
            "{report:#?}"
        );

        // Two seconds at 500 calls per second make at least one sample.
        load.operations = Some(1001);
        load.rate = Some(500);
        let mut samples = Vec::new();
        let report = run(load, |sample| samples.push(*sample)).unwrap();
        assert_clean(&report);
        // No call is early. `measure_speeds.py` checks that few are late.
        assert_eq!(report.operations, 1001);
        assert!(report.seconds >= 2.0, "{report:#?}");
        assert!(
            samples[0].second == 1 && samples[0].ops_per_s <= 501.0,
            "{samples:?}"
        );
    }
}

/// A client that retries at once has most of its requests ordered more than once.
#[test]
fn retries_are_executed_once() {
    let cluster = Cluster::start(FaultModel::Fab);
    let mut load = config(&cluster);
    load.setup.tuning.retry = Duration::from_micros(100);
    load.operations = Some(500);
    let report = run(load, |_| {}).unwrap();
    assert!(report.retries > 0, "{report:#?}");
    assert_eq!(report.operations, 500);
    assert_clean(&report);
}

/// A key-value store that executes every operation twice.
struct ExecutesTwice(KeyValue);

impl StateMachine for ExecutesTwice {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        let before = reply.len();
        self.0.execute(context, operation, reply);
        reply.truncate(before);
        self.0.execute(context, operation, reply);
    }

    fn digest(&self) -> Digest {
        self.0.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        self.0.snapshot()
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.0.restore(chunks)
    }
}

#[test]
fn operations_that_are_executed_twice_are_found() {
    let machine = || ExecutesTwice(KeyValue::new());
    let limits = Limits::default();
    let cluster = Cluster::start_as(
        FaultModel::Fab,
        crate::cluster::in_memory(),
        limits,
        machine,
    );
    let mut load = config(&cluster);
    load.operations = Some(500);
    let report = run(load, |_| {}).unwrap();
    assert_eq!(report.operations, 500);
    assert!(report.duplicates > 0 && report.gaps > 0, "{report:#?}");
}

#[test]
fn a_stop_flag_ends_the_load() {
    let cluster = Cluster::start(FaultModel::Crash);
    let mut load = config(&cluster);
    load.duration = None;
    let stop: StopFlag = load.stop.clone();
    let report = run(load, |_| stop.stop()).unwrap();
    assert_clean(&report);
    assert!(report.operations > 0);
}

#[test]
fn an_impossible_load_is_refused_with_the_reason() {
    let mut cluster = Cluster::start(FaultModel::Crash);
    let mut load = config(&cluster);
    load.pipeline = 65;
    let error = run(load, |_| {}).unwrap_err();
    assert_eq!(
        error.to_string(),
        "a pipeline of 65: expected 1 to 64 calls"
    );
    let mut load = config(&cluster);
    (0..3).for_each(|node| cluster.stop(node));
    load.connect_timeout = Duration::from_millis(200);
    let error = run(load, |_| {}).unwrap_err();
    assert!(
        matches!(&error, LoadError::Unreachable(missing) if missing.len() == 3),
        "{error}"
    );
}

#[test]
fn a_follower_gets_all_that_a_producer_has_appended() {
    let cluster = Cluster::start(FaultModel::Crash);
    for rate in [None, Some(500)] {
        let mut load = config(&cluster);
        load.rate = rate;
        load.duration = Some(Duration::from_millis(300));
        let (report, follower) =
            twostep_bench::__private::run_producers(&[load], &mut |_| {}).unwrap();
        assert_clean(&report);
        assert!(report.checked && report.operations > 0);
        assert_eq!(follower.operations, report.operations);
    }
}
