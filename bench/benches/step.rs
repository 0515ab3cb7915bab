//! The computation of a whole cluster for one decree, without links and disks.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use twostep_bench::in_memory::InMemoryCluster;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValue, Operation};

fn step(c: &mut Criterion) {
    let mut group = c.benchmark_group("whole cluster, one decree");
    for model in [FaultModel::Fab, FaultModel::Crash] {
        for requests in [1, 32] {
            let mut cluster = InMemoryCluster::new(model, 1, KeyValue::new);
            let session = cluster.open();
            let mut operation = Vec::new();
            Operation::Increment {
                key: b"counter",
                by: 1,
                padding: &[0; 46],
            }
            .encode(&mut operation);
            group.throughput(Throughput::Elements(requests as u64));
            group.bench_function(format!("{model}, {requests} requests of 64 B"), |b| {
                b.iter(|| cluster.commit(session, &operation, requests));
            });
        }
    }
    group.finish();
}

criterion_group!(benches, step);
criterion_main!(benches);
