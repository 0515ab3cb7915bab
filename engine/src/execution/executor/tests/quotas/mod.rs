//! Learners count what each client uses, and refuse its operations at its quota.

mod changes;
pub(super) mod scene;

use self::scene::{Learner, OPERATION, OTHER, WRITER, lapsed};
use super::*;
use crate::clients::ClientEntry;
use crate::configuration::testing::identity;
use crate::execution::append_batch::encode_call;
use crate::execution::producers::wire::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, ProducerRequest, Refusal,
};
use crate::execution::retention::setting::Retention;
use crate::execution::retention::wire::RetentionRequest;
use crate::message::admin::Change;
use crate::message::part::{Append, AppendFate, AppendReply, Part};
use crate::protocol::vote::Vote;
use crate::types::Regency;

const KEY: Option<[u8; 16]> = Some([7; 16]);

/// Each way to send one operation without a name.
fn unnamed_calls() -> [(RequestKind, Vec<u8>); 5] {
    let operation = &OPERATION;
    let whole = Part {
        is_last: true,
        offset: 0,
        bytes: operation,
    };
    [
        (RequestKind::Operation, operation.to_vec()),
        (
            RequestKind::Part,
            Append {
                key: None,
                operation,
            }
            .to_bytes(),
        ),
        (
            RequestKind::Part,
            Append {
                key: KEY,
                operation,
            }
            .to_bytes(),
        ),
        (RequestKind::Part, encode_call(None, &[operation])),
        (RequestKind::Part, whole.to_bytes()),
    ]
}

fn assert_refusals_are_final<S: StateMachine>(machine: impl Fn() -> S) {
    for (kind, bytes) in unnamed_calls() {
        let mut learner = Learner::with(5, machine());
        learner.set_quota(Some(150));
        learner.append(WRITER, None).unwrap();
        assert_eq!(learner.room(), Some(50));
        let mut caller = learner.open(WRITER);
        let crossing = [learner.bundle(&mut caller, kind, &bytes)];
        let reply = learner.order(&crossing).unwrap();
        assert_eq!(learner.usage().appended_bytes, 200);
        assert_eq!(learner.room(), Some(0));
        assert_eq!(
            learner.order(&crossing),
            Ok(reply),
            "a copy keeps its reply"
        );

        let mut learner = Learner::with(5, machine());
        learner.set_quota(Some(100));
        learner.append(WRITER, None).unwrap();
        let mut caller = learner.open(WRITER);
        let refused = [learner.bundle(&mut caller, kind, &bytes)];
        assert_eq!(learner.order(&refused), lapsed());
        learner.append(OTHER, None).unwrap();
        learner.set_quota(None);
        assert_eq!(learner.order(&refused), lapsed(), "a late copy never runs");
        assert_eq!(learner.usage().appended_bytes, 100);
        learner.call(WRITER, kind, &bytes).unwrap();
    }
}

#[test]
fn each_kind_of_operation_counts_and_is_refused_for_good() {
    assert_refusals_are_final(KeyValue::new);
    assert_refusals_are_final(|| external::External(Digest::ZERO));
}

#[test]
fn followers_get_no_refused_operation() {
    let mut learner = Learner::new();
    learner.executor.keep_stream(1 << 20);
    learner.set_quota(Some(1));
    learner.append(WRITER, None).unwrap();
    for (kind, bytes) in unnamed_calls() {
        assert_eq!(learner.call(WRITER, kind, &bytes), lapsed());
    }
    let mut count = 0;
    for decree in learner.executor.stream().lock().since(1).unwrap() {
        decree.operations(|_, _, _| count += 1);
    }
    assert_eq!(count, 1);
}

#[test]
fn a_known_key_keeps_its_answer_and_a_refused_key_stays_free() {
    let mut learner = Learner::new();
    let fate = |reply: scene::Ended| AppendReply::parse(&reply.unwrap()).unwrap().fate;
    learner.set_quota(Some(100));
    learner.append(WRITER, KEY).unwrap();
    assert_eq!(fate(learner.append(WRITER, KEY)), AppendFate::Repeated);
    assert_eq!(learner.append(WRITER, Some([8; 16])), lapsed());
    learner.set_quota(Some(101));
    assert_eq!(
        fate(learner.append(WRITER, Some([8; 16]))),
        AppendFate::Appended
    );
}

#[test]
fn a_withdrawal_proves_never_only_if_the_call_has_not_run() {
    let mut learner = Learner::new();
    for has_run in [false, true] {
        let mut caller = learner.open(WRITER);
        let call = [learner.bundle(&mut caller, RequestKind::Operation, &OPERATION)];
        if has_run {
            learner.order(&call).unwrap();
        }
        let withdrawal = [learner.withdrawal(&mut caller)];
        assert_eq!(learner.order(&withdrawal) == lapsed(), !has_run);
        learner.order(&call).unwrap_err();
    }
    assert_eq!(learner.usage().appended_bytes, 100);
}

fn open_name(learner: &mut Learner) -> Generation {
    let seen = learner.executor.executed().0;
    let request = ProducerRequest::Open { name: "p", seen }.to_bytes();
    let reply = learner.call(WRITER, RequestKind::Admin, &request).unwrap();
    match ProducerAnswer::parse(&reply).unwrap() {
        ProducerAnswer::Opened { generation, .. } => generation,
        other => panic!("{other:?}"),
    }
}

fn named(generation: Generation, sequence: u64) -> Vec<u8> {
    let head = NamedAppend {
        name: "p",
        generation,
        sequence,
        form: Form::Batch,
    };
    head.encode_call(&[OPERATION])
}

#[test]
fn a_producer_is_refused_in_words_of_all_releases_and_resumes_without_a_gap() {
    let mut learner = Learner::new();
    learner.set_quota(Some(100));
    let generation = open_name(&mut learner);
    let mut caller = learner.open(WRITER);
    let [first, second, third, repeat, again] = [0, 1, 2, 0, 1]
        .map(|at| [learner.bundle(&mut caller, RequestKind::Admin, &named(generation, at))]);
    learner.order(&first).unwrap();
    let refusal = learner.order(&second).unwrap();
    let refused = |why| Some(ProducerAnswer::Refused(why));
    assert_eq!(ProducerAnswer::parse(&refusal), refused(Refusal::Quota));
    let read_by_0_4_0 = postcard::from_bytes(&refusal).ok();
    assert_eq!(read_by_0_4_0, refused(Refusal::Forbidden));
    assert!(matches!(
        ProducerAnswer::parse(&learner.order(&repeat).unwrap()),
        Some(ProducerAnswer::Appended {
            is_repeat: true,
            ..
        })
    ));
    learner.set_quota(Some(1000));
    assert_eq!(learner.order(&second), Ok(refusal));
    let gap = learner.order(&third).unwrap();
    assert_eq!(
        ProducerAnswer::parse(&gap),
        refused(Refusal::Gap { next: 1 })
    );
    learner.order(&again).unwrap();
    assert_eq!(learner.room(), Some(800));
}

#[test]
fn only_what_the_order_attributes_to_a_client_counts() {
    let mut learner = Learner::new();
    let generation = open_name(&mut learner);
    let mut caller = learner.open(WRITER);
    let mut closed = learner.open(WRITER);
    let keyed = unnamed_calls()[2].1.clone();
    let first = learner.bundle(&mut caller, RequestKind::Part, &keyed);
    let repeated_key = learner.bundle(&mut caller, RequestKind::Part, &keyed);
    let gap = learner.bundle(&mut caller, RequestKind::Admin, &named(generation, 5));
    let too_far = (0..100).map(|_| learner.bundle(&mut caller, RequestKind::Operation, &OPERATION));
    let too_far = Vec::from_iter(too_far).pop().unwrap();
    let late = learner.bundle(&mut closed, RequestKind::Operation, &OPERATION);
    let close = learner.withdrawal(&mut closed);
    learner.order(&[close.clone(), first.clone()]).unwrap();

    let before = learner.usage();
    learner.order(std::slice::from_ref(&repeated_key)).unwrap();
    let after = learner.usage();
    assert_eq!(after.appended_bytes, 100);
    assert_eq!(
        after.other_bytes - before.other_bytes,
        25 + keyed.len() as u64
    );
    let replayed = [first, repeated_key, gap, late, close, too_far];
    for _ in 0..3 {
        assert_eq!(learner.order(&replayed), Err("TooFar".to_owned()));
    }
    assert_eq!(learner.usage(), after);
}

#[test]
fn room_returns_with_age_although_a_consumer_holds_the_operations() {
    let mut learner = Learner::new();
    learner.set_retention(Retention::Seconds(10));
    learner.set_quota(Some(200));
    learner.append(WRITER, None).unwrap();
    learner.wait(5);
    learner.append(WRITER, None).unwrap();
    let commit = RetentionRequest::Commit {
        name: "slow".to_owned(),
        place: Place {
            decree: 1,
            index: 0,
        },
        digest: None,
    };
    learner.about_retention(WRITER, &commit);
    learner.wait(4);
    assert_eq!(learner.room(), Some(0));
    learner.wait(2);
    assert_eq!(learner.room(), Some(100));
    learner.wait(5);
    assert_eq!(learner.room(), Some(200));
    assert_eq!(learner.executor.stream().retention().state().expired, 0);
    learner.set_retention(Retention::Forever);
    assert_eq!(
        learner.room(),
        Some(200),
        "what has left does not count again"
    );
}

#[test]
fn without_an_age_only_a_size_and_later_operations_free_a_quota() {
    let mut learner = Learner::new();
    learner.set_quota(Some(100));
    learner.append(WRITER, None).unwrap();
    learner.wait(20);
    learner.set_retention(Retention::Bytes(1000));
    learner.append(OTHER, None).unwrap();
    assert_eq!(learner.room(), Some(0));
    learner.append(OTHER, None).unwrap();
    assert_eq!(learner.room(), Some(100));
}

#[test]
fn unfinished_parts_fill_a_quota_and_leave_it_with_the_retention() {
    let part = Part {
        is_last: false,
        offset: 0,
        bytes: &OPERATION,
    };
    for is_quota_first in [true, false] {
        let mut learner = Learner::new();
        learner.set_retention(Retention::Seconds(10));
        learner.set_quota(is_quota_first.then_some(100));
        learner
            .call(WRITER, RequestKind::Part, &part.to_bytes())
            .unwrap();
        if !is_quota_first {
            learner.set_quota(Some(100));
        }
        assert_eq!(
            learner.call(WRITER, RequestKind::Part, &part.to_bytes()),
            lapsed()
        );
        let table = learner.executor.stream().retention().wake_at();
        assert!(table.is_some(), "an idle cluster lets them age");
        learner.wait(11);
        assert_eq!(learner.room(), Some(100));
    }
}

#[test]
fn a_tentative_chain_ends_before_the_quota_could_refuse_a_call() {
    for (quota, tentative) in [(100, 1), (10_000, 3)] {
        let mut learners = [Learner::new(), Learner::new()];
        let [_, bundles] = learners.each_mut().map(|learner| {
            learner.set_quota(Some(quota));
            let mut caller = learner.open(WRITER);
            let calls = unnamed_calls().into_iter().take(3);
            Vec::from_iter(calls.map(|(kind, bytes)| [learner.bundle(&mut caller, kind, &bytes)]))
        });
        let [eager, plain] = &mut learners;
        let mut answered = 0;
        for (bundle, decree) in bundles.iter().zip(eager.executor.executed().0 + 1..) {
            let batch = eager.batch(bundle);
            answered += tentative::ask(&mut eager.executor, decree, &batch)
                .iter()
                .len();
        }
        assert_eq!(answered, tentative);
        for bundle in &bundles {
            assert_eq!(eager.order(bundle), plain.order(bundle));
        }
        assert_eq!(eager.usage().appended_bytes, 100 * tentative as u64);
        assert_eq!(eager.image_bytes(), plain.image_bytes());
    }
}

#[test]
fn a_commit_ends_no_tentative_chain_although_its_client_may_not_append() {
    let commit = RetentionRequest::Commit {
        name: "replica".to_owned(),
        place: Place {
            decree: 1,
            index: 0,
        },
        digest: None,
    };
    for is_read_only in [false, true] {
        let mut learners = [Learner::new(), Learner::new()];
        let [_, decrees] = learners.each_mut().map(|learner| {
            learner.executor.keep_stream(1 << 20);
            learner.set_quota(Some(100));
            learner.append(WRITER, None).unwrap();
            if is_read_only {
                let entry = ClientEntry {
                    read_only: true,
                    ..ClientEntry::new(identity(WRITER).public())
                };
                learner.change_as_of_old(Change::SetClient(Box::new(entry)));
            }
            let mut consumer = learner.open(WRITER);
            let mut producer = learner.open(OTHER);
            let commits = [(); 3]
                .map(|()| learner.bundle(&mut consumer, RequestKind::Admin, &commit.to_bytes()));
            let appends =
                unnamed_calls().map(|(kind, bytes)| learner.bundle(&mut producer, kind, &bytes));
            let ([a, b, c], [one, two, three, four, _]) = (commits, appends);
            [vec![one, a, two], vec![b], vec![c, three, four]]
        });
        let [eager, plain] = &mut learners;
        let first = eager.executor.executed().0 + 1;
        let batches = decrees.map(|bundles| eager.batch(&bundles));
        let mut early = Vec::new();
        for (batch, decree) in batches.iter().zip(first..) {
            let replies = tentative::ask(&mut eager.executor, decree, batch).unwrap();
            let vote = Vote::new(Regency(0), Decree(decree), batch.value());
            eager.executor.stream().on_tentative_answer(vote);
            let note = eager
                .executor
                .stream()
                .lock()
                .tentative
                .get(decree)
                .unwrap()
                .0
                .note
                .clone();
            early.push((replies, note));
        }
        assert_eq!(Vec::from_iter(early.iter().map(|it| it.0.len())), [2, 0, 2]);
        for ((batch, decree), (replies, note)) in batches.iter().zip(first..).zip(early) {
            let expected = plain.executor.execute(Decree(decree), batch);
            let found = eager.executor.execute(Decree(decree), batch);
            assert_eq!(
                (found.replies, found.results),
                (expected.replies, expected.results)
            );
            assert!(
                replies
                    .iter()
                    .all(|one| lines(expected.replies).contains(one))
            );
            assert_eq!(
                plain.executor.stream().lock().get(decree).unwrap().0.note,
                note
            );
        }
        assert_eq!(eager.image_bytes(), plain.image_bytes());
    }
}
