//! A whole cluster over loopback under the load generator: nodes and client on threads of this
//! process.
//!
//! The load generator measures, not criterion: 5 s per line with `cargo bench --features criterion`, 0.2 s as a test.

#[path = "../../engine/tests/cluster/mod.rs"]
#[expect(dead_code, reason = "a load needs less of a cluster than tests do")]
mod cluster;

use std::time::Duration;

use twostep_bench::{LoadConfig, run};
use twostep_engine::quorum::FaultModel;

use cluster::Cluster;

fn main() {
    let has = |flag: &str| std::env::args().any(|argument| argument == flag);
    let long = has("--bench") && !has("--test");
    for mode in [FaultModel::Fab, FaultModel::Crash] {
        for (sessions, pipeline) in [(1, 1), (32, 32)] {
            let cluster = Cluster::start(mode);
            let options = cluster.client().options().expect("a sound client");
            let mut load = LoadConfig::new(options.setup, options.nodes);
            (load.sessions, load.pipeline) = (sessions, pipeline);
            load.duration = Some(Duration::from_millis(if long { 5000 } else { 200 }));
            let report = run(load, |_| {}).expect("the cluster answers");
            assert!(report.is_clean(), "{report:#?}");
            println!(
                "{mode}, {sessions} × {pipeline} calls of {} B: {:.0} per second, p50 {} µs, p99 {} µs, p99.9 {} µs",
                report.op_bytes, report.ops_per_s, report.p50_us, report.p99_us, report.p999_us
            );
        }
    }
}
