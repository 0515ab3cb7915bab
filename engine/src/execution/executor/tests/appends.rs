//! Appends name their place, and a key is executed once.

use super::*;
use crate::execution::append_batch::{encode_call, requests_of};
use crate::execution::snapshot::Image;
use crate::message::part::{Append, AppendFate, AppendReply};

const KEY: Option<[u8; 16]> = Some([7; 16]);

/// The fate, the decree, the index and the reply.
type Place = (AppendFate, u64, u32, String);

pub(super) struct Chunks(pub Image);

impl ChunkSource for Chunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        self.0.next(chunk)
    }
}

struct Learner {
    configuration: Configuration,
    executor: Executor<Count>,
}

impl Learner {
    fn new(configuration: Configuration) -> Learner {
        Learner {
            executor: Executor::new(&configuration, Count::default()),
            configuration,
        }
    }
}

fn append(
    learner: &mut Learner,
    client: ClientId,
    appends: &[Append<'_>],
) -> (Vec<Place>, Vec<u32>) {
    send(
        learner,
        client,
        &Vec::from_iter(appends.iter().map(|one| one.to_bytes())),
    )
}

/// Each call has a session of its own, as if another process sent it, and comes twice. Returns the
/// replies and the stream.
fn send(learner: &mut Learner, client: ClientId, calls: &[Vec<u8>]) -> (Vec<Place>, Vec<u32>) {
    let executor = &mut learner.executor;
    let decree = executor.executed().next();
    let mut requests = Vec::new();
    for bytes in calls {
        let index = u32::try_from(requests.len()).unwrap();
        let part = Request {
            kind: RequestKind::Part,
            ..call(id(decree.0, index), 1, bytes)
        };
        requests.push(open(100 * decree.0 + u64::from(index)));
        requests.extend(requests_of(&part).unwrap_or(vec![part]).repeat(2));
    }
    let batch = batch(&learner.configuration, &[(client, &requests)]);
    executor.keep_stream(1 << 20);
    let replies = executor
        .execute(decree, &batch)
        .replies
        .groups()
        .flat_map(|(_, all)| all.iter());
    let replies = replies.filter_map(|reply| match reply.unwrap().outcome {
        Outcome::Executed(bytes) => AppendReply::parse(bytes),
        _ => None,
    });
    let words = |reply: Option<&[u8]>| String::from_utf8_lossy(reply.unwrap_or(b"-")).into_owned();
    let replies = replies
        .map(|one| (one.fate, one.decree.0, one.index, words(one.reply)))
        .collect();
    let recent = executor.stream().lock();
    let mut indexes = Vec::new();
    let executed = recent.since(decree.0).unwrap().next().unwrap();
    executed.operations(|index, _, _| indexes.push(index));
    (replies, indexes)
}

#[test]
fn a_key_is_executed_once_also_after_a_snapshot() {
    let start = || Learner::new(configuration(Limits::default()).with_version(2));
    let mut learner = start();
    let mut restored = start();
    let one = Append {
        key: KEY,
        operation: b"",
    };
    let other = Append {
        key: KEY,
        operation: b"\x01",
    };
    let (replies, stream) = append(
        &mut learner,
        ALICE,
        &[one, one, other, Append { key: None, ..one }],
    );
    let first = |fate, reply: &str| (fate, 1, 1, reply.to_owned());
    let repeated = first(AppendFate::Repeated, "1");
    let plain = (AppendFate::Appended, 1, 10, "2".to_owned());
    assert_eq!(
        replies,
        [
            first(AppendFate::Appended, "1"),
            repeated.clone(),
            first(AppendFate::KeyReused, "-"),
            plain
        ]
    );
    assert_eq!(stream, [1, 10]);

    let mut image = Chunks(learner.executor.image_now());
    let results = learner.executor.results();
    restored
        .executor
        .load(Decree(1), results, &mut image, Count::restore)
        .unwrap();
    assert_eq!(
        append(&mut restored, ALICE, &[one]),
        (vec![repeated], vec![])
    );
    assert_eq!(
        append(&mut restored, BOB, &[one]).1,
        [1],
        "each client has its own keys"
    );
}

#[test]
fn version_1_executes_no_append() {
    let mut learner = Learner::new(configuration(Limits::default()).with_version(1));
    let appended = append(
        &mut learner,
        ALICE,
        &[Append {
            key: KEY,
            operation: b"",
        }],
    );
    assert_eq!(
        (appended, learner.executor.machine().0),
        ((vec![], vec![]), 0)
    );
}

#[test]
fn a_batch_gets_consecutive_places_once() {
    let mut learner = Learner::new(configuration(Limits::default()));
    let three = encode_call(KEY, &[b""; 3]);
    let other = encode_call(KEY, &[b""; 2]);
    let (replies, stream) = send(&mut learner, ALICE, &[three.clone(), three, other]);
    let fates = [
        AppendFate::Appended,
        AppendFate::Repeated,
        AppendFate::KeyReused,
    ];
    assert_eq!(replies, fates.map(|fate| (fate, 1, 2, "-".to_owned())));
    assert_eq!((stream, learner.executor.machine().0), (vec![2, 3, 4], 3));
}

#[test]
fn version_2_executes_nothing_of_a_batch() {
    let mut learner = Learner::new(configuration(Limits::default()).with_version(2));
    let appended = send(&mut learner, ALICE, &[encode_call(None, &[b""; 2])]);
    assert_eq!(
        (appended, learner.executor.machine().0),
        ((vec![], vec![]), 0)
    );
}

#[test]
fn the_retry_of_a_batch_has_one_answer() {
    let mut learner = Learner::new(configuration(Limits::default()));
    let bytes = encode_call(None, &[b""; 2]);
    send(&mut learner, ALICE, std::slice::from_ref(&bytes));
    let part = Request {
        kind: RequestKind::Part,
        ..call(id(1, 0), 1, &bytes)
    };
    let retry = bundle(&learner.configuration, ALICE, &requests_of(&part).unwrap());
    let [(.., outcome)] = &lines(learner.executor.lookup(&retry).unwrap())[..] else {
        panic!("expected one reply");
    };
    assert!(outcome.starts_with("= "), "{outcome}");
}

/// Executes one call of Alice in the session that decree 1 has opened. Returns its outcome in
/// words.
fn in_first_session(learner: &mut Learner, seq: u64, bytes: &[u8]) -> String {
    let part = Request {
        kind: RequestKind::Part,
        ..call(id(1, 0), seq, bytes)
    };
    let batch = batch(
        &learner.configuration,
        &[(ALICE, &requests_of(&part).unwrap_or(vec![part]))],
    );
    let decree = learner.executor.executed().next();
    lines(learner.executor.execute(decree, &batch).replies)
        .remove(0)
        .4
}

fn with_small_table(version: u32) -> Learner {
    let mut learner = Learner::new(configuration(Limits::default()).with_version(version));
    learner.executor.key_limits = KeyLimits::small(4);
    learner.executor.execute(
        Decree(1),
        &batch(&learner.configuration, &[(ALICE, &[open(1)])]),
    );
    learner
}

fn keyed(number: u8) -> Vec<u8> {
    Append {
        key: Some([number; 16]),
        operation: b"",
    }
    .to_bytes()
}

#[test]
fn from_version_4_on_a_copy_that_outlives_its_key_is_refused() {
    for (version, runs_twice) in [(3, true), (4, false)] {
        for payment in [keyed(7), encode_call(KEY, &[b""; 2])] {
            let mut learner = with_small_table(version);
            let mut restored = with_small_table(version);
            send(&mut learner, ALICE, std::slice::from_ref(&payment));
            for number in 10..20 {
                send(&mut learner, ALICE, &[keyed(number)]);
            }
            let decree = learner.executor.executed();
            let results = learner.executor.results();
            let mut image = Chunks(learner.executor.image_now());
            restored
                .executor
                .load(decree, results, &mut image, Count::restore)
                .unwrap();
            for mut learner in [learner, restored] {
                let before = learner.executor.machine().0;
                let outcome = in_first_session(&mut learner, 1, &payment);
                assert_eq!(learner.executor.machine().0 > before, runs_twice);
                assert_eq!(outcome == "SessionLapsed", !runs_twice);
            }
        }
    }
}

#[test]
fn a_busy_session_outlives_many_tables_of_keys() {
    let mut learner = with_small_table(4);
    for number in 1..=100 {
        in_first_session(&mut learner, number.into(), &keyed(number));
    }
    assert_eq!(learner.executor.machine().0, 100);
}
