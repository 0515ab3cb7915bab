//! What the session table costs a learner for 32 calls: in a run, and each with its own header.

use std::collections::VecDeque;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use twostep_bench::in_memory::{self, SESSION};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::null::Null;
use twostep_engine::message::batch::{Batch, Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Seq, SessionId, Timestamp};
use twostep_net::pool::Pool;

const CALLS: u64 = 32;

fn batch<'a>(
    configuration: &Configuration,
    requests: impl Iterator<Item = Request<'a>>,
    is_run: bool,
) -> Batch {
    let (scope, pool) = (configuration.scope(), Pool::new(0));
    let identity = in_memory::client(&in_memory::configuration(FaultModel::Crash, 1)).identity;
    let mut writer = BundleWriter::new(identity.public().client_id());
    writer.begin_dated(Timestamp::NONE);
    for request in requests {
        assert!(writer.push_marked(&request, is_run));
    }
    let bytes = pool.copy(writer.finish_signed(&scope, identity.signing()));
    let bundle = Bundle::parse(bytes, &scope, configuration.limits()).expect("well-formed");
    Batch::assemble(
        Timestamp::NONE,
        &pool,
        &scope,
        &mut VecDeque::from([bundle]),
        usize::MAX,
    )
}

fn runs(c: &mut Criterion) {
    let configuration = in_memory::configuration(FaultModel::Crash, 1);
    let open = Request {
        kind: RequestKind::Open,
        session: SessionId::opening(Decree::NONE),
        seq: Seq(1),
        operation: &[],
    };
    let open = batch(&configuration, [open].into_iter(), false);
    let mut group = c.benchmark_group("runs");
    group.throughput(Throughput::Elements(CALLS));
    for (bytes, is_run) in [(64, false), (64, true), (4096, false), (4096, true)] {
        let operation = vec![7; bytes];
        let calls = (1..=CALLS).map(|seq| Request {
            kind: RequestKind::Operation,
            session: SESSION,
            seq: Seq(seq),
            operation: &operation,
        });
        let calls = batch(&configuration, calls, is_run);
        let opened = || {
            let mut executor = Executor::new(&configuration, Null);
            executor.execute(Decree(1), &open);
            executor
        };
        let execute = |executor: &mut Executor<Null>| {
            executor.execute(Decree(2), &calls);
            assert_eq!(executor.operations(), CALLS);
        };
        let form = if is_run { "in a run" } else { "one by one" };
        group.bench_function(format!("{bytes} bytes {form}"), |b| {
            b.iter_batched_ref(opened, execute, BatchSize::SmallInput);
        });
    }
    group.finish();
}

criterion_group!(benches, runs);
criterion_main!(benches);
