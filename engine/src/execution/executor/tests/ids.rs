//! Ids: named producers that expire.

use super::quotas::scene::{Learner, WRITER, client_id};
use super::*;
use crate::client::records::content::Content;
use crate::client::records::draft::encode_content;
use crate::execution::producers::ProducerTable;
use crate::execution::producers::wire::{
    Form, Generation, Join, NamedAppend, ProducerAnswer, ProducerRequest, Refusal,
};
use crate::execution::records::answer::Details;

const MINUTE_S: u64 = 60;
const DAY_S: u64 = 24 * 60 * MINUTE_S;
const SECOND_NS: u64 = 1_000_000_000;

fn join_request(name: &str, epoch: u16, sequence: u64, seen: u64) -> ProducerRequest<'_> {
    ProducerRequest::Join(Join {
        name,
        epoch,
        sequence,
        seen,
    })
}

fn ask(learner: &mut Learner, request: ProducerRequest<'_>) -> Vec<u8> {
    (learner.call(WRITER, RequestKind::Admin, &request.to_bytes())).unwrap()
}

fn join(
    learner: &mut Learner,
    name: &str,
    epoch: u16,
    sequence: u64,
) -> Result<(Generation, u64), Refusal> {
    let seen = learner.executor.executed().0;
    match ProducerAnswer::parse(&ask(learner, join_request(name, epoch, sequence, seen))).unwrap() {
        ProducerAnswer::Opened { generation, next } => Ok((generation, next)),
        ProducerAnswer::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn call_of(generation: Generation, sequence: u64) -> Vec<u8> {
    let head = NamedAppend {
        name: "id",
        generation,
        sequence,
        form: Form::Batch,
    };
    let mut content = Content::of_operations(&["tea"]);
    content.wants_time = true;
    encode_content(None, Some(head), &content, false)
}

/// The offset, the second of the agreed time, and whether it is a repeat.
fn append(
    learner: &mut Learner,
    generation: Generation,
    sequence: u64,
) -> Result<(u64, u64, bool), Refusal> {
    let answer = learner.call(WRITER, RequestKind::Admin, &call_of(generation, sequence));
    let answer = answer.unwrap();
    match ProducerAnswer::parse(&answer).unwrap() {
        ProducerAnswer::Appended { is_repeat, .. } => {
            let details: Details = ProducerAnswer::more_in(&answer).unwrap();
            Ok((
                details.offset.unwrap(),
                details.time.unwrap() / SECOND_NS,
                is_repeat,
            ))
        }
        ProducerAnswer::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_join_fences_nobody_and_five_repeats_get_their_first_offset_and_time_also_from_a_snapshot() {
    let mut learner = Learner::new();
    let (generation, _) = join(&mut learner, "id", 0, 0).unwrap();
    for sequence in 0..6 {
        learner.seconds = 100 + sequence;
        let expected = (sequence, learner.seconds, false);
        assert_eq!(append(&mut learner, generation, sequence), Ok(expected));
    }
    let mut copy = learner.reloaded();
    assert_eq!(
        copy.executor.state_digest(),
        learner.executor.state_digest()
    );
    assert_eq!(join(&mut copy, "id", 0, 3), Ok((generation, 6)));
    assert_eq!(append(&mut copy, generation, 1), Ok((1, 101, true)));
    assert_eq!(
        append(&mut copy, generation, 0),
        Err(Refusal::Taken { next: 6 })
    );
}

#[test]
fn a_higher_epoch_begins_at_zero_and_fences_the_lower_one() {
    let mut learner = Learner::new();
    let (old, next) = join(&mut learner, "id", 3, 40).unwrap();
    assert_eq!(next, 40);
    let (new, next) = join(&mut learner, "id", 4, 7).unwrap();
    assert_eq!(next, 0);
    assert_eq!(append(&mut learner, old, 40), Err(Refusal::Fenced));
    assert_eq!(join(&mut learner, "id", 3, 40), Err(Refusal::Fenced));
    assert!(append(&mut learner, new, 0).is_ok());
}

#[test]
fn an_id_expires_a_day_after_its_last_append_and_late_copies_stay_fenced() {
    let mut learner = Learner::new();
    let (generation, _) = join(&mut learner, "id", 0, 0).unwrap();
    for (sequence, idle_s) in [(0, DAY_S - MINUTE_S), (1, DAY_S - MINUTE_S)] {
        learner.seconds += idle_s;
        join(&mut learner, "other", 0, 0).unwrap();
        assert!(append(&mut learner, generation, sequence).is_ok());
    }
    let seen = learner.executor.executed().0;
    learner.seconds += DAY_S + MINUTE_S;
    join(&mut learner, "other", 0, 0).unwrap();
    let late = ask(&mut learner, join_request("id", 0, 0, seen));
    assert_eq!(ProducerAnswer::parse(&late), Some(ProducerAnswer::Outdated));
    assert_eq!(join(&mut learner, "id", 0, 2).unwrap().1, 2);
    assert_eq!(append(&mut learner, generation, 2), Err(Refusal::Fenced));
}

#[test]
fn names_and_ids_stay_apart_and_version_4_has_no_ids() {
    let mut learner = Learner::new();
    join(&mut learner, "id", 0, 0).unwrap();
    let open = |name| ProducerRequest::Open { name, seen: 99 };
    let forbidden = Some(ProducerAnswer::Refused(Refusal::Forbidden));
    assert_eq!(
        ProducerAnswer::parse(&ask(&mut learner, open("id"))),
        forbidden
    );
    ask(&mut learner, open("name"));
    assert_eq!(join(&mut learner, "name", 0, 0), Err(Refusal::Forbidden));
    let listed = ask(&mut learner, ProducerRequest::List { after: "" });
    let Some(ProducerAnswer::Names(listed)) = ProducerAnswer::parse(&listed) else {
        panic!("no list");
    };
    assert_eq!(Vec::from_iter(listed.iter().map(|it| &*it.name)), ["name"]);

    let mut old = Learner::with(4, KeyValue::new());
    let unknown = old.call(WRITER, RequestKind::Admin, b"p\x7f");
    assert_eq!(Ok(ask(&mut old, join_request("id", 0, 0, 0))), unknown);
}

#[test]
fn a_tentative_answer_has_the_time_of_the_final_one() {
    let mut learner = Learner::new();
    let (generation, _) = join(&mut learner, "id", 0, 0).unwrap();
    let mut caller = learner.open(WRITER);
    let bundle = learner.bundle(&mut caller, RequestKind::Admin, &call_of(generation, 0));
    let decree = learner.executor.executed().next();
    let batch = learner.batch(&[bundle]);
    let early = super::tentative::ask(&mut learner.executor, decree.0, &batch);
    assert_eq!(
        early,
        Some(lines(learner.executor.execute(decree, &batch).replies))
    );
}

#[test]
fn a_full_table_refuses_new_ids_until_one_has_been_idle_for_a_quarter_of_an_hour() {
    let learner = Learner::new();
    let scope = learner.configuration.scope();
    let mut table = ProducerTable::default();
    let mut ids = 0;
    let mut joins = |client: u8, minute: u64, count: usize| {
        let time = Timestamp(minute * MINUTE_S * SECOND_NS);
        let context = Context {
            client: ClientId([client; 16]),
            ..(learner.executor).context(client_id(WRITER), &open(1), Decree(9), time)
        };
        let is_created = |_: &usize| {
            ids += 1;
            let answer = table.execute(&context, &scope, join_request(&ids.to_string(), 0, 0, 9));
            answer != ProducerAnswer::Refused(Refusal::TooManyNames)
        };
        (0..count).take_while(is_created).count()
    };
    assert_eq!(joins(0, 0, 20_000), 16_384);
    assert_eq!([14, 15].map(|minute| joins(0, minute, 10)), [0, 10]);
    assert!((1..16).all(|client| joins(client, 1, 20_000) == 16_384));
    assert_eq!([14, 15].map(|minute| joins(16, minute, 100)), [8, 100]);
}
