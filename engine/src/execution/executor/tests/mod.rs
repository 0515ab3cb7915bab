//! How an executor answers requests, and what it remembers of them.

mod admin;
mod appends;
mod attribution;
mod external;
mod groups;
mod ids;
mod members;
mod parts;
mod producers;
mod quotas;
mod records;
mod replies;
mod runs;
mod stream;
mod tentative;

use std::collections::{BTreeSet, VecDeque};
use std::io;

use proptest::prelude::*;
use twostep_net::pool::{Body, Pool};

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Limits};
use crate::execution::link::{Link, Summary};
use crate::execution::state_machine::Context;
use crate::execution::state_machine::{ChunkSource, SnapshotReader, TroubleKind};
use crate::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use crate::message::{Outcome, RequestNames, Snapshot, reply_digest};
use crate::quorum::FaultModel;
use crate::store::key_value::{KeyValue, Operation};
use crate::types::{Seq, SessionId, Timestamp};

const ALICE: ClientId = ClientId([1; 16]);
const BOB: ClientId = ClientId([2; 16]);

fn configuration(limits: Limits) -> Configuration {
    cluster(FaultModel::Crash, 1, Admission::Link, limits)
}

fn small() -> Configuration {
    configuration(Limits {
        sessions_max: 4,
        sessions_per_client_max: 3,
        session_decrees: 5,
        reply_bytes_max: 16,
        ..Limits::default()
    })
}

fn id(decree: u64, index: u32) -> SessionId {
    SessionId::new(decree, index)
}

/// The Opens here name no decree.
const OPENING: SessionId = SessionId::opening(Decree::NONE);

fn open(nonce: u64) -> Request<'static> {
    Request {
        kind: RequestKind::Open,
        session: OPENING,
        seq: Seq(nonce),
        operation: b"",
    }
}

fn call(session: SessionId, seq: u64, operation: &[u8]) -> Request<'_> {
    Request {
        kind: RequestKind::Operation,
        session,
        seq: Seq(seq),
        operation,
    }
}

fn bundle(configuration: &Configuration, client: ClientId, requests: &[Request<'_>]) -> Bundle {
    let scope = configuration.scope();
    let mut writer = BundleWriter::new(client);
    assert!(requests.iter().all(|request| writer.push(request)));
    let bytes = writer.finish_bare(&scope).to_vec();
    Bundle::parse(Body::from_vec(bytes), &scope, configuration.limits()).unwrap()
}

fn batch(configuration: &Configuration, bundles: &[(ClientId, &[Request<'_>])]) -> Batch {
    let bundles = bundles
        .iter()
        .map(|(client, requests)| bundle(configuration, *client, requests));
    let mut waiting: VecDeque<Bundle> = bundles.collect();
    if waiting.is_empty() {
        return Batch::noop(&configuration.scope());
    }
    let pool = Pool::default();
    let scope = configuration.scope();
    let batch = Batch::assemble(Timestamp::NONE, &pool, &scope, &mut waiting, 1 << 20);
    assert!(waiting.is_empty());
    batch
}

/// Client, session, seq, decree, and the outcome in words.
type Line = (ClientId, SessionId, u64, u64, String);

fn lines(replies: &Replies) -> Vec<Line> {
    let mut lines = Vec::new();
    for (client, entries) in replies.groups() {
        for reply in entries.iter().map(Result::unwrap) {
            let outcome = match reply.outcome {
                Outcome::Executed(bytes) => format!("= {}", String::from_utf8_lossy(bytes)),
                other => format!("{other:?}"),
            };
            lines.push((client, reply.session, reply.seq.0, reply.decree.0, outcome));
        }
    }
    lines
}

fn line(session: SessionId, seq: u64, decree: u64, outcome: &str) -> Line {
    (ALICE, session, seq, decree, outcome.to_owned())
}

/// Replies with the number of executed operations, and as many dots as the operation says. Fails
/// after the second number of operations, if there is one.
#[derive(Default)]
struct Count(u64, Option<u64>);

impl StateMachine for Count {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        assert!(reply.is_empty());
        assert_ne!(context.decree, Decree::NONE);
        self.0 += 1;
        reply.extend_from_slice(self.0.to_string().as_bytes());
        let dots = operation.first().map_or(0, |len| usize::from(*len));
        reply.resize(reply.len() + dots, b'.');
    }

    fn digest(&self) -> Digest {
        Digest([u8::try_from(self.0 % 251).unwrap(); 32])
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(crate::execution::null::Null)
    }

    fn restore(&mut self, _chunks: &mut dyn ChunkSource) -> io::Result<()> {
        Ok(())
    }

    fn trouble(&self) -> Option<StateTrouble> {
        self.1.filter(|most| self.0 >= *most).map(|_| StateTrouble {
            kind: TroubleKind::Failing,
            what: "it has counted enough".to_owned(),
            why: "the test wants it".to_owned(),
        })
    }
}

fn counting(configuration: Configuration) -> (Configuration, Executor<Count>) {
    let executor = Executor::new(&configuration, Count::default());
    (configuration, executor)
}

#[test]
fn a_failed_state_machine_answers_nothing() {
    let configuration = small();
    let mut executor = Executor::new(&configuration, Count(0, Some(3)));
    let session = id(1, 0);
    let retry = bundle(&configuration, ALICE, &[call(session, 1, b"")]);
    let first = [open(7), call(session, 1, b""), call(session, 2, b"")];
    let executed = executor.try_execute(Decree(1), &batch(&configuration, &[(ALICE, &first)]));
    let lines = lines(executed.expect("two operations succeed").replies);
    assert_eq!(lines.len(), 3);
    let question = Question::Retried(retry);
    assert!(matches!(executor.answer(&question), Some(Input::Found(_))));

    let third = batch(&configuration, &[(ALICE, &[call(session, 3, b"")])]);
    let trouble = executor.try_execute(Decree(2), &third).unwrap_err();
    let words = trouble.to_string();
    assert!(words.starts_with("it has counted enough: the test wants it; "));
    assert!(executor.answer(&question).is_none());
    let again = executor.try_execute(Decree(3), &third).unwrap_err();
    assert_eq!(again, trouble);
    assert_eq!(executor.machine().0, 3, "nothing more is executed");
}

#[test]
fn a_duplicate_is_answered_and_not_executed() {
    let (configuration, mut executor) = counting(small());
    let session = id(1, 1);
    let alices = [open(7), call(session, 1, b"")];
    let first = batch(&configuration, &[(BOB, &[open(9)]), (ALICE, &alices)]);
    let executed = executor.execute(Decree(1), &first);
    let opened = |session: SessionId| format!("Opened({session:?})");
    let expected = [
        (BOB, OPENING, 9, 1, opened(id(1, 0))),
        line(OPENING, 7, 1, &opened(session)),
        line(session, 1, 1, "= 1"),
    ];
    assert_eq!(lines(executed.replies), expected);

    let again = [
        open(7),
        call(session, 2, b""),
        call(session, 1, b""),
        call(session, 2, b""),
        call(session, 1, b"x"),
    ];
    let executed = executor.execute(Decree(2), &batch(&configuration, &[(ALICE, &again)]));
    let expected = [
        line(OPENING, 7, 1, &opened(session)),
        line(session, 2, 2, "= 2"),
        line(session, 1, 1, "= 1"),
        line(session, 2, 2, "= 2"),
        line(session, 1, 2, "SeqReused"),
    ];
    assert_eq!(lines(executed.replies), expected);
    assert_eq!(executor.machine().0, 2);
}

#[test]
fn a_refused_request_is_answered_with_the_decree_that_refused_it() {
    let (configuration, mut executor) = counting(small());
    let session = id(1, 0);
    let calls = [open(7), call(session, 64, b"")];
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &calls)]));
    let calls = [
        call(session, 0, b""),
        call(session, 129, b""),
        call(id(1, 5), 1, b""),
        call(session, u64::MAX, b""),
    ];
    let stolen = [call(session, 65, b"")];
    let refused = batch(&configuration, &[(ALICE, &calls), (BOB, &stolen)]);
    let executed = executor.execute(Decree(2), &refused);
    let expected = [
        line(session, 0, 2, "Stale"),
        line(session, 129, 2, "TooFar"),
        line(id(1, 5), 1, 2, "Stale"),
        line(session, u64::MAX, 2, "TooFar"),
        (BOB, session, 65, 2, "Stale".to_owned()),
    ];
    assert_eq!(lines(executed.replies), expected);
    assert_eq!(executor.machine().0, 1, "none of them was executed");
}

#[test]
fn sessions_expire_although_nothing_is_ordered() {
    let (configuration, mut executor) = counting(small());
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    for decree in 2..=6 {
        executor.execute(Decree(decree), &batch(&configuration, &[]));
        assert_eq!(executor.sessions().len(), 1);
    }
    executor.execute(Decree(7), &batch(&configuration, &[]));
    assert!(executor.sessions().is_empty(), "idle for 5 whole decrees");
}

#[test]
fn a_retry_is_answered_from_the_session_table_and_changes_nothing() {
    let (configuration, mut executor) = counting(small());
    let session = id(1, 0);
    let calls = [open(7), call(session, 1, b"")];
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &calls)]));
    let state = executor.state_digest();
    let results = executor.results();

    let fresh = [open(8), call(session, 2, b""), call(id(2, 0), 1, b"")];
    let fresh = bundle(&configuration, ALICE, &fresh);
    assert!(executor.lookup(&fresh).is_none());
    let foreign = bundle(&configuration, BOB, &calls);
    let expected = [(BOB, session, 1, 0, "Stale".to_owned())];
    assert_eq!(
        lines(executor.lookup(&foreign).unwrap()),
        expected,
        "not his"
    );
    let retried = [
        open(7),
        call(session, 2, b""),
        call(session, 1, b""),
        call(session, 1, b"other"),
        call(id(1, 9), 1, b""),
    ];
    let retried = bundle(&configuration, ALICE, &retried);
    let expected = [
        line(OPENING, 7, 1, &format!("Opened({session:?})")),
        line(session, 1, 1, "= 1"),
        line(session, 1, 0, "SeqReused"),
        line(id(1, 9), 1, 0, "Stale"),
    ];
    assert_eq!(lines(executor.lookup(&retried).unwrap()), expected);
    assert_eq!(executor.state_digest(), state);
    assert_eq!(executor.results(), results);
    assert_eq!(executor.machine().0, 1);
}

#[test]
fn requests_that_would_not_be_executed_are_settled() {
    let (configuration, mut executor) = counting(small());
    // A client has at most three sessions, so the fourth Open closes the session of the first.
    let opens = [open(7), open(8), open(9), open(10)];
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &opens)]));
    assert!(executor.sessions().opened(ALICE, Seq(7)).is_none());
    let mut settled = |client, session: SessionId, seq: u64| {
        let mut names = Vec::new();
        RequestNames::write(session, Seq(seq), &mut names);
        let question = Question::Settled {
            asker: crate::types::NodeId(3),
            client,
            names: names.clone(),
        };
        match executor.answer(&question) {
            None => false,
            Some(Input::Settled { asker, names: told }) => {
                assert_eq!((asker.0, told.client), (3, client));
                assert!(told.is_empty() || told.bytes() == names);
                !told.is_empty()
            }
            Some(other) => panic!("{other:?}"),
        }
    };
    for nonce in 7..=10 {
        assert!(settled(ALICE, OPENING, nonce), "Open {nonce} was ordered");
    }
    // Alice is at her session limit, but a leader must still order her Open.
    assert!(!settled(ALICE, OPENING, 11));
    assert!(!settled(BOB, OPENING, 7), "never ordered");
    let session = id(1, 3);
    assert!(!settled(ALICE, session, 1), "it would be executed");
    assert!(settled(ALICE, session, 65), "too far ahead");
    assert!(settled(ALICE, id(1, 9), 1), "this session never existed");
    assert!(!settled(ALICE, id(3, 0), 1), "not reached yet");
}

#[test]
fn without_sessions_a_retry_is_executed_twice() {
    let configuration = small();
    let mut executor = Executor::without_sessions(&configuration, Count::default());
    let session = id(1, 0);
    let calls = [open(7), call(session, 1, b""), call(session, 1, b"")];
    let executed = executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &calls)]));
    let expected = [line(session, 1, 1, "= 1"), line(session, 1, 1, "= 2")];
    assert_eq!(lines(executed.replies)[1..], expected);
}

#[test]
fn images_are_due_by_decrees_and_by_bytes() {
    let configuration = configuration(Limits {
        window: 8,
        checkpoint_every: 2,
        snapshot_every: 16,
        snapshot_every_bytes: 1000,
        ..Limits::default()
    });
    let imaged = |executor: &mut Executor<KeyValue>, decrees: std::ops::RangeInclusive<u64>| {
        let execute = |decree: &u64| {
            let large = [7; 400];
            let requests: &[_] = &[call(id(1, 0), *decree, &large)];
            let bundles = [(ALICE, requests)];
            // Three large bodies in a row, then nothing for a while.
            let few = if (4..7).contains(&(decree % 16)) {
                1
            } else {
                0
            };
            let batch = batch(&configuration, &bundles[..few]);
            let imaged = executor.execute(Decree(*decree), &batch).imaged;
            assert_eq!(imaged, executor.image.is_some());
            let image = executor.take_image();
            image.is_some_and(|image| image.decree() == Decree(*decree))
        };
        decrees.filter(execute).collect::<Vec<u64>>()
    };
    let mut first = Executor::new(&configuration, KeyValue::new());
    assert_eq!(imaged(&mut first, 1..=4), [0; 0]);
    assert_eq!(imaged(&mut first, 5..=21), [6, 16]);

    // A learner that installs an image takes the next ones at the same decrees.
    let mut source = Executor::new(&configuration, KeyValue::new());
    assert_eq!(imaged(&mut source, 1..=5), [0; 0]);
    let large = [7; 400];
    let batch = batch(&configuration, &[(ALICE, &[call(id(1, 0), 6, &large)])]);
    let results = source.execute(Decree(6), &batch).results;
    let mut image = Chunks(
        source
            .take_image()
            .expect("three bodies are above 1000 bytes"),
    );
    let snapshot = Snapshot {
        decree: Decree(6),
        chain: Digest::ZERO,
        results,
        root: Digest::ZERO,
    };
    let mut second = Executor::new(&configuration, KeyValue::new());
    assert_eq!(imaged(&mut second, 1..=5), [0; 0]);
    second
        .install(&snapshot, &mut image)
        .expect("a sound image");
    assert_eq!(imaged(&mut second, 7..=21), [16]);
    assert_eq!(imaged(&mut second, 22..=38), imaged(&mut first, 22..=38));
    assert_eq!(second.state_digest(), first.state_digest());
}

struct Chunks(Image);

impl ChunkSource for Chunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        self.0.next(chunk)
    }
}

#[test]
fn the_results_digest_covers_all_earlier_replies() {
    for version in [2, 3] {
        let (configuration, mut executor) = counting(small().with_version(version));
        executor.stream().lock().keep_bytes(1 << 20);
        let scope = configuration.scope();
        let mut chain = Digest::ZERO;
        let batches = [
            batch(&configuration, &[(ALICE, &[open(7)]), (BOB, &[open(7)])]),
            batch(&configuration, &[]),
        ];
        for (decree, batch) in (1..).zip(&batches) {
            let executed = executor.execute(Decree(decree), batch);
            let digests =
                (executed.replies.groups()).flat_map(|(_, entries)| entries.digest(&scope).0);
            let mut bytes = [&chain.0, decree.to_le_bytes().as_slice()].concat();
            bytes.extend(digests);
            let results = executed.results;
            let outcome = scope.digest(DigestContext::Results, &bytes);
            let link = Some(Link {
                before: chain,
                outcome,
            });
            chain = match version {
                2 => outcome,
                _ => {
                    let note = executor.stream().lock().get(decree).unwrap().0.note.clone();
                    Summary::of(&note, &note.to_bytes(), link)
                        .results()
                        .unwrap()
                }
            };
            assert_eq!(results, chain);
        }
        assert_eq!(executor.executed(), Decree(2));
        assert_eq!(executor.results(), chain);
    }
}

#[test]
#[should_panic(expected = "in order, each once")]
fn skipping_a_decree_panics() {
    let (configuration, mut executor) = counting(small());
    executor.execute(Decree(2), &batch(&configuration, &[]));
}

#[test]
fn the_state_digest_covers_sessions_and_machine() {
    let configuration = small();
    let after = |batches: &[Batch]| {
        let mut executor = Executor::new(&configuration, Count::default());
        for (decree, batch) in (1..).zip(batches) {
            executor.execute(Decree(decree), batch);
        }
        executor.state_digest()
    };
    let noop = || batch(&configuration, &[]);
    let opening = batch(&configuration, &[(ALICE, &[open(7)])]);
    let calling = |operation| batch(&configuration, &[(ALICE, &[call(id(1, 0), 1, operation)])]);
    let idle = after(&[opening.clone(), noop()]);
    assert_ne!(idle, after(&[noop(), noop()]), "one more session");
    let one = [opening.clone(), calling(&[1])];
    let two = [opening, calling(&[2])];
    assert_ne!(after(&one), after(&two), "another operation");
    assert_eq!(after(&one), after(&one));
}

/// Requests to a key-value store in one decree: (alice, open, session, seq, key).
fn requests() -> impl Strategy<Value = Vec<(bool, bool, u64, u64, u8)>> {
    let alice = any::<bool>();
    let open = prop::bool::weighted(0.1);
    prop::collection::vec((alice, open, 0u64..6, 0u64..80, 0u8..4), 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn learners_agree_and_no_request_runs_twice(decrees in prop::collection::vec(requests(), 1..30)) {
        let configuration = small();
        let mut one = Executor::new(&configuration, KeyValue::new());
        let mut other = Executor::new(&configuration, KeyValue::new());
        let mut executed_once = BTreeSet::new();
        for (decree, requests) in (1..).zip(decrees) {
            let operations: Vec<Vec<u8>> = requests.iter().map(|request| {
                let mut bytes = Vec::new();
                Operation::Increment { key: &[request.4 + 1], by: 1, padding: &[] }.encode(&mut bytes);
                bytes
            }).collect();
            let bundles: Vec<(ClientId, [Request<'_>; 1])> = requests.iter().zip(&operations).map(|(request, bytes)| {
                let (alice, opening, session, seq, _) = *request;
                let client = if alice { ALICE } else { BOB };
                (client, [if opening { open(seq) } else { call(id(session + 1, 0), seq, bytes) }])
            }).collect();
            let views: Vec<(ClientId, &[Request<'_>])> =
                bundles.iter().map(|(client, requests)| (*client, requests.as_slice())).collect();
            let batch = batch(&configuration, &views);
            let executed = one.execute(Decree(decree), &batch);
            let replies = executed.replies.clone();
            let results = executed.results;
            let executed = other.execute(Decree(decree), &batch);
            prop_assert_eq!((&replies, results), (executed.replies, executed.results));
            prop_assert_eq!(one.state_digest(), other.state_digest());
            prop_assert_eq!(replies.groups().flat_map(|(_, entries)| entries.iter()).count(), requests.len());
            for (_, session, seq, _, outcome) in lines(&replies) {
                if outcome.starts_with('=') {
                    executed_once.insert((session, seq));
                }
            }
        }
        let value = |key: u8| one.machine().get(&[key]).map_or("0", |text| std::str::from_utf8(text).unwrap());
        let increments: usize = (1..=4).map(|key| value(key).parse::<usize>().unwrap()).sum();
        prop_assert_eq!(increments, executed_once.len());
    }
}

/// Otherwise one correct learner and f liars could end the wait for a request whose client has no
/// answer.
#[test]
fn what_was_executed_after_the_decree_of_the_asker_is_not_settled() {
    let (configuration, mut executor) = counting(small());
    let session = SessionId {
        decree: Decree(1),
        index: 0,
    };
    let call = Request {
        kind: RequestKind::Operation,
        session,
        seq: Seq(1),
        operation: b"x",
    };
    executor.execute(Decree(1), &batch(&configuration, &[(ALICE, &[open(7)])]));
    executor.execute(Decree(2), &batch(&configuration, &[(ALICE, &[call])]));
    let settled = [0_u64, 1, 2].map(|up_to| {
        let mut names = Vec::new();
        RequestNames::write(OPENING, Seq(7), &mut names);
        RequestNames::write(session, Seq(1), &mut names);
        names.extend(up_to.to_le_bytes());
        executor.settled(ALICE, &names).unwrap().iter().count()
    });
    assert_eq!(settled, [0, 1, 2]);
}
