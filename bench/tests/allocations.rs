//! The common path allocates nothing once it is warm. The allocator counts while a whole cluster
//! runs in one thread: from the client's call through the codec to its f+1 equal replies.

#[path = "../../net/tests/counting/mod.rs"]
mod counting;

use std::time::Duration;

use twostep_bench::__private::{cluster_in_memory, disturbances, newest_decree};
use twostep_bench::load::increment;
use twostep_engine::configuration::{Limits, Tuning};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::Decree;

/// K: as many decrees pass between two checkpoints, which may allocate: they sign and collect.
const CHECKPOINT_EVERY: u64 = 64;
/// Calls per decree, all of one session.
const CALLS: usize = 16;

fn common_path_allocates_nothing(model: FaultModel) {
    // Snapshots have a cost of their own, which this test does not measure.
    let limits = Limits {
        window: 2 * CHECKPOINT_EVERY,
        checkpoint_every: CHECKPOINT_EVERY,
        snapshot_every: 1024 * CHECKPOINT_EVERY,
        ..Limits::default()
    };
    // T0 is an hour, so nothing is retransmitted. The log is short, so it is full soon.
    let tuning = Tuning {
        t0: Duration::from_secs(3600),
        log_bytes_max: 64 << 10,
        ..Tuning::default()
    };
    let mut cluster = cluster_in_memory(model, (limits, tuning), KeyValue::new);
    let (session, operation) = (cluster.open(), increment(b"counter", 0));
    let mut allocations_up_to = |decree: u64| {
        let before = counting::allocations();
        while newest_decree(&cluster) < Decree(decree) {
            cluster.commit(session, &operation, CALLS);
        }
        counting::allocations() - before
    };
    allocations_up_to(4 * CHECKPOINT_EVERY + 1);
    let allocations = allocations_up_to(5 * CHECKPOINT_EVERY - 1);
    assert_eq!(allocations, 0, "{model}: between two checkpoints");
    // Checkpoints are signed, sent and collected: a bounded amount of work every K decrees.
    let per_checkpoint = allocations_up_to(6 * CHECKPOINT_EVERY - 1);
    assert!(
        (1..1000).contains(&per_checkpoint),
        "{model}: {per_checkpoint}"
    );
    assert_eq!(disturbances(&cluster), 0, "{model}");
}

/// One test for both modes: the counter is one for the whole process.
#[test]
fn the_common_path_allocates_nothing_once_warm() {
    common_path_allocates_nothing(FaultModel::Fab);
    common_path_allocates_nothing(FaultModel::Crash);
}
