//! For whom the requests of a bundle count at the gate, when they are looked up and when they run.

use std::sync::atomic::Ordering::Relaxed;

use twostep_protocol::__private::{Usage, Waste};

use super::quotas::scene::{Learner, OPERATION, WRITER, client_id};
use super::*;
use crate::client::records::content::Content;
use crate::client::records::draft::encode_content;
use crate::execution::append_batch::encode_single;
use crate::execution::key_question::KeyQuestion;
use crate::execution::meter::Metered;
use crate::message::part::{Append, AppendFate, AppendReply, Part};

fn metered() -> Learner {
    let mut learner = Learner::new();
    let shared = Arc::<Metered>::default();
    shared.is_agreed.store(true, Relaxed);
    learner.executor.meter_into(shared);
    learner
}

fn last_usage(learner: &mut Learner) -> Usage {
    let mut usages = Vec::new();
    learner.executor.take_usages(&mut usages);
    usages.pop().unwrap()
}

/// The one kind of waste of a bundle, or None if all of it appends. Its forecast must say the same.
fn kind_of(learner: &mut Learner, bundle: &Bundle) -> Option<Waste> {
    learner.executor.answer(&Question::Retried(bundle.clone()));
    let forecast = last_usage(learner);
    let _ = learner.order(std::slice::from_ref(bundle));
    let usage = last_usage(learner);
    assert_eq!(forecast.wasted_bytes, usage.wasted_bytes);
    assert_eq!(forecast.appended_bytes, usage.appended_bytes);
    let cost = bundle.len() as u64 + 256;
    let kind = Waste::ALL
        .into_iter()
        .find(|it| usage.wasted_bytes[*it] > 0);
    assert_eq!(
        kind.map_or(usage.appended_bytes, |kind| usage.wasted_bytes[kind]),
        cost
    );
    kind
}

fn keyed(key: u8, operation: &[u8]) -> Vec<u8> {
    let key = Some([key; 16]);
    Append { key, operation }.to_bytes()
}

#[test]
fn a_first_execution_counts_for_the_client_and_a_replay_for_the_leader() {
    let mut learner = metered();
    let mut caller = learner.open(WRITER);
    assert!(last_usage(&mut learner).wasted_bytes[Waste::Control] > 0);
    for (kind, request, waste) in [
        (RequestKind::Part, keyed(1, &OPERATION), None),
        (
            RequestKind::Part,
            keyed(1, &OPERATION),
            Some(Waste::Refused),
        ),
        (RequestKind::Operation, OPERATION.to_vec(), None),
        (RequestKind::Query, b"?".to_vec(), Some(Waste::Control)),
        (RequestKind::Admin, b"junk".to_vec(), Some(Waste::Control)),
        (RequestKind::Close, Vec::new(), Some(Waste::Control)),
    ] {
        let bundle = learner.bundle(&mut caller, kind, &request);
        assert_eq!(kind_of(&mut learner, &bundle), waste, "{kind:?}");
        assert_eq!(kind_of(&mut learner, &bundle), Some(Waste::Replayed));
    }
    let lapsed = learner.bundle(&mut caller, RequestKind::Operation, &OPERATION);
    assert_eq!(kind_of(&mut learner, &lapsed), Some(Waste::Replayed));
}

#[test]
fn a_full_quota_makes_an_append_waste_and_leaves_no_room() {
    let mut learner = metered();
    learner.set_quota(Some(100));
    let mut caller = learner.open(WRITER);
    assert_eq!(last_usage(&mut learner).room_bytes, 100);
    for waste in [None, Some(Waste::Refused)] {
        let bundle = learner.bundle(&mut caller, RequestKind::Operation, &OPERATION);
        assert_eq!(kind_of(&mut learner, &bundle), waste);
    }
    learner.open(WRITER);
    assert_eq!(last_usage(&mut learner).room_bytes, 0);
}

#[test]
fn parts_are_waste_until_their_operation_is_finished() {
    let mut learner = metered();
    let mut caller = learner.open(WRITER);
    for (offset, is_last, appended_bytes) in [(0, false, 0), (5000, true, 10_000)] {
        let part = Part {
            offset,
            is_last,
            bytes: &[0; 5000],
        };
        let bundle = learner.bundle(&mut caller, RequestKind::Part, &part.to_bytes());
        learner.order(&[bundle]).unwrap();
        let usage = last_usage(&mut learner);
        assert!(usage.wasted_bytes[Waste::Parts] > 5000);
        assert_eq!(usage.appended_bytes, appended_bytes);
    }
}

#[test]
fn what_the_requests_of_one_bundle_do_to_each_other_counts_for_the_client() {
    let mut learner = metered();
    learner.open(WRITER);
    let session = id(learner.executor.executed().0, 0);
    let close = Request {
        kind: RequestKind::Close,
        ..call(session, 1, b"")
    };
    let requests = [close, call(session, 2, &[0; 10_000])];
    let bundle = bundle(&learner.configuration, client_id(WRITER), &requests);
    let _ = learner.order(&[bundle]);
    let usage = last_usage(&mut learner);
    assert!(usage.wasted_bytes[Waste::Refused] > 10_000);
    assert_eq!(
        (usage.appended_bytes, usage.wasted_bytes[Waste::Replayed]),
        (0, 0)
    );
}

#[test]
fn a_question_about_a_key_gets_what_an_ordered_repeat_would_get() {
    let mut learner = Learner::new();
    let ask = |learner: &mut Learner, call: &[u8]| {
        let question = Question::Query {
            client: client_id(WRITER),
            number: 1,
            question: KeyQuestion::about(call).unwrap().to_bytes(),
        };
        let Some(Input::Answered { reply, .. }) = learner.executor.answer(&question) else {
            panic!("no answer");
        };
        KeyQuestion::reply_in(reply.unwrap()).map(<[u8]>::to_vec)
    };
    let batch = encode_content(
        Some([2; 16]),
        None,
        &Content::of_operations(&[b"a", b"b"]),
        false,
    );
    let single = encode_single(Append {
        key: Some([1; 16]),
        operation: &OPERATION,
    });
    for call in [single, batch] {
        assert_eq!(ask(&mut learner, &call), None);
        learner.call(WRITER, RequestKind::Part, &call).unwrap();
        let asked = ask(&mut learner, &call);
        assert_eq!(asked, learner.call(WRITER, RequestKind::Part, &call).ok());
    }
    let reused = ask(&mut learner, &keyed(1, b"other bytes")).unwrap();
    assert_eq!(
        AppendReply::parse(&reused).unwrap().fate,
        AppendFate::KeyReused
    );
}
