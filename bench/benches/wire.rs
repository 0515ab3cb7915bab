//! Messages to bytes and back.

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use twostep_bench::in_memory;
use twostep_engine::configuration::{Admission, Configuration, Limits};
use twostep_engine::message::wire::{Bounds, decode, decode_shared, encode, write_replies};
use twostep_engine::message::{Message, Outcome, Reply, ReplyEntries};
use twostep_engine::protocol::vote::Proposal;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, Regency, Seq, Value};
use twostep_net::pool::{Body, Pool};

fn wire(c: &mut Criterion) {
    let limits = Limits::default();
    let members = in_memory::members(FaultModel::Fab, 1);
    let configuration =
        Configuration::new(FaultModel::Fab, 1, members, limits, Admission::Mac, [0; 16]);
    let bounds = Bounds::of(&configuration.expect("a sound configuration"));
    let pool = Pool::default();
    let (regency, decree, value) = (Regency(1), Decree(7), Value(Digest([9; 32])));
    let replies = (1..=32).map(|seq| Reply {
        session: in_memory::SESSION,
        seq: Seq(seq),
        decree,
        outcome: Outcome::Executed(&[3, 0, 0, 0, 0, 0, 0, 0, 0]),
    });
    let mut entries = Vec::new();
    write_replies(replies, &mut entries);
    let messages = [
        (
            "Accepted",
            Message::Accepted {
                regency,
                decree,
                value,
            },
        ),
        (
            "Propose 64 KiB",
            Message::Propose {
                regency,
                decree,
                value,
                seal: None,
                body: pool.copy(&vec![1; 64 << 10]),
            },
        ),
        (
            "Replies to 32 requests",
            Message::Replies {
                regency,
                entries: ReplyEntries::new(&entries),
            },
        ),
    ];
    let mut group = c.benchmark_group("wire");
    let mut bytes = Vec::new();
    for (name, message) in &messages {
        bytes.clear();
        encode(message, &mut bytes);
        group.throughput(Throughput::Bytes(bytes.len() as u64));
        group.bench_function(format!("encode {name}"), |b| {
            b.iter(|| {
                bytes.clear();
                encode(message, &mut bytes);
                bytes.len()
            });
        });
        group.bench_function(format!("decode {name}"), |b| {
            b.iter(
                || match decode(&bytes, &pool, &bounds).expect("what was encoded decodes") {
                    Message::Replies { entries, .. } => {
                        entries.iter().filter(Result::is_ok).count()
                    }
                    _ => 1,
                },
            );
        });
    }
    group.finish();
}

/// A body that stays in the buffer of its message, and what sharing it costs beside `bytes::Bytes`.
fn shared_bodies(c: &mut Criterion) {
    let configuration = in_memory::configuration(FaultModel::Lean, 1);
    let (bounds, pool) = (Bounds::of(&configuration), Pool::default());
    let batch = in_memory::batch_of(&configuration, 64 << 10);
    let mut bytes = Vec::new();
    encode(
        &Proposal::new(Regency(1), Decree(7), batch).message(),
        &mut bytes,
    );
    let message = pool.copy(&bytes);
    let mut group = c.benchmark_group("shared");
    group.bench_function("decode Propose 64 KiB in place", |b| {
        b.iter(|| decode_shared(&message, &message, &bounds).is_some());
    });
    group.bench_function("a Body of 100 bytes for three links", |b| {
        b.iter(|| {
            let body = pool.copy(&bytes[..100]);
            [body.clone(), body.clone(), body]
        });
    });
    group.bench_function("the same as Bytes over the pool", |b| {
        b.iter(|| {
            let body = bytes::Bytes::from_owner(Owner(pool.copy(&bytes[..100])));
            [body.clone(), body.clone(), body]
        });
    });
    group.finish();
}

struct Owner(Body);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

criterion_group!(benches, wire, shared_bodies);
criterion_main!(benches);
