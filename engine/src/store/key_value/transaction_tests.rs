//! Transactions. `tests/interop` compares their meaning with Redis.

use super::tests::CONTEXT;
use super::transaction::{Action, Condition, Expiry, Options, Step, StepReply, begin, replies};
use super::*;
use crate::disk::memory::MemoryFolder;

fn encode(is_divisible: bool, steps: &[Step<'_>]) -> Vec<u8> {
    let mut bytes = begin(is_divisible);
    steps.iter().for_each(|step| step.encode(&mut bytes));
    bytes
}

fn run(store: &mut dyn StateMachine, is_divisible: bool, steps: &[Step<'_>]) -> Vec<u8> {
    let (context, mut reply) = (
        Context {
            reply_bytes_max: 64 << 10,
            ..CONTEXT
        },
        Vec::new(),
    );
    store.execute(&context, &encode(is_divisible, steps), &mut reply);
    reply
}

fn put<'a>(key: &'a [u8], value: &'a [u8]) -> Step<'a> {
    Step::new(key, Action::Put(value, Expiry::Never))
}

#[test]
fn the_bytes_are_pinned() {
    let actions = [
        Action::Look,
        Action::Put(b"v", Expiry::After(9)),
        Action::Delete,
        Action::Increment(-1),
        Action::Append(b""),
        Action::Expire(Expiry::At(9)),
        Action::ChangeDeadline(Expiry::Later(9)),
        Action::Length,
        Action::TimeToLive,
        Action::Fingerprint,
        Action::Guard(b""),
        Action::Count,
        Action::Keys(2),
    ];
    let bytes = postcard::to_vec(&actions).unwrap();
    assert_eq!(
        hex::encode(bytes),
        "00010176010902030104000502090603090708090a000b0c02"
    );
    let step = put(b"k", b"v")
        .only_if(Condition::Equals(b"u"))
        .returning_value();
    assert_eq!(
        hex::encode(encode(true, &[step])),
        "0701016b0301750101760001"
    );
    assert_eq!(
        run(&mut KeyValue::new(), true, &[put(b"k", b"u"), step]),
        b"\x07\0\x02\x01\x01u"
    );
}

#[test]
fn a_step_without_room_for_its_reply_changes_nothing() {
    let (mut store, value) = (KeyValue::new(), vec![0; 40_000]);
    let get = |action| Step::new(b"a", action).returning_value();
    let steps = [
        put(b"a", &value),
        get(Action::Look),
        get(Action::Delete),
        put(b"b", b""),
    ];
    assert_eq!(replies(&run(&mut store, true, &steps)).unwrap().len(), 2);
    assert_eq!(store.len(), 1);
    assert_eq!(
        replies(&run(&mut store, false, &steps)).unwrap()[2..],
        [StepReply::NoRoom, StepReply::Done]
    );
    assert_eq!(store.len(), 2);
}

#[test]
fn a_question_stops_before_a_write_or_a_deadline_and_all_steps_can_be_undone() {
    let mut store = KeyValue::new();
    let before = store.digest();
    store.savepoint();
    run(
        &mut store,
        true,
        &[Step::new(b"a", Action::Put(b"", Expiry::After(5)))],
    );
    for second in [put(b"b", b""), Step::new(b"a", Action::Length)] {
        let mut reply = Vec::new();
        store
            .query(
                &encode(true, &[Step::new(b"b", Action::Length), second]),
                &mut reply,
            )
            .unwrap();
        assert_eq!(replies(&reply).unwrap(), [StepReply::Number(0)]);
    }
    store.roll_back();
    assert_eq!(store.digest(), before);
}

#[test]
fn both_stores_list_and_count_their_keys() {
    let mut on_disk = DiskKeyValue::create(&*MemoryFolder::new(), 0).unwrap();
    for store in [&mut KeyValue::new() as &mut dyn StateMachine, &mut on_disk] {
        for key in 0..200 {
            run(store, true, &[put(&[key], &[0; 8000])]);
        }
        for key in (0..200).step_by(2) {
            run(store, true, &[Step::new(&[key], Action::Delete)]);
        }
        let odd = (3..200).step_by(2).map(|key| vec![key]).collect();
        for (action, expected) in [
            (Action::Keys(500), StepReply::Keys(odd)),
            (Action::Count, StepReply::Number(100)),
        ] {
            assert_eq!(
                replies(&run(store, true, &[Step::new(&[1], action)])).unwrap(),
                [expected]
            );
        }
    }
}

#[test]
fn borrowed_values_equal_copied_ones_and_their_operation_is_freed() {
    let values = [1, 2, 3].map(|byte| [byte; 2000]);
    let steps = values.each_ref().map(|value| put(&value[..1], value));
    let operation = Arc::new(encode(false, &steps));
    let (mut borrows, mut copies) = (KeyValue::new(), KeyValue::new());
    borrows.lend(&operation);
    let context = Context {
        reply_bytes_max: 4000,
        ..CONTEXT
    };
    for store in [&mut borrows, &mut copies] {
        store.execute(&context, &operation, &mut Vec::new());
        run(
            store,
            false,
            &[put(&[3], &values[0]), Step::new(&[2], Action::Delete)],
        );
    }
    assert!(
        operation
            .as_ptr_range()
            .contains(&borrows.get(&[1]).unwrap().as_ptr())
    );
    for _ in 0..=steps.len() {
        borrows.begin(context.time);
        assert_eq!(borrows.digest(), copies.digest());
    }
    assert_eq!(Arc::strong_count(&operation), 1);
}

fn watching(store: &mut KeyValue, keys: &[&[u8]]) -> Vec<u8> {
    let mut operation = Options {
        watches: true,
        ..Options::default()
    }
    .begin();
    keys.iter()
        .for_each(|key| Step::new(key, Action::Fingerprint).encode(&mut operation));
    let (context, mut reply) = (
        Context {
            reply_bytes_max: 1 << 20,
            ..CONTEXT
        },
        Vec::new(),
    );
    store.execute(&context, &operation, &mut reply);
    match replies(&reply).unwrap()[0] {
        StepReply::Value(Some(fingerprint)) => fingerprint.to_vec(),
        ref other => panic!("{other:?}"),
    }
}

fn holds(store: &mut KeyValue, fingerprint: &[u8]) -> bool {
    let reply = run(store, false, &[Step::new(b"a", Action::Guard(fingerprint))]);
    replies(&reply).unwrap() == [StepReply::Done]
}

#[test]
fn a_watch_notices_a_key_that_changed_back_from_version_2_on() {
    for version in [1, 2] {
        let (mut store, mut restored) = (KeyValue::new(), KeyValue::new());
        store.enter_version(version);
        restored.enter_version(version);
        let fingerprint = watching(&mut store, &[b"a"]);
        assert_eq!(watching(&mut store, &[b"a"]), fingerprint);
        run(
            &mut store,
            false,
            &[put(b"b", b""), Step::new(b"a", Action::Delete)],
        );
        restored
            .restore(&mut super::tests::Chunks(super::tests::chunks_of(
                store.snapshot(),
            )))
            .unwrap();
        assert!(holds(&mut restored, &fingerprint));
        store.savepoint();
        run(
            &mut store,
            false,
            &[put(b"a", b""), Step::new(b"a", Action::Delete)],
        );
        watching(&mut store, &[b"a"]);
        assert_eq!(holds(&mut store, &fingerprint), version == 1);
        store.roll_back();
        assert!(holds(&mut store, &fingerprint));
    }
}

#[test]
fn watches_are_bounded_in_number_and_age() {
    let mut store = KeyValue::new();
    store.enter_version(2);
    let oldest = watching(&mut store, &[b"a"]);
    let others = Vec::from_iter((0..1_u32 << 15).map(u32::to_be_bytes));
    for some in others.chunks(4096) {
        assert!(holds(&mut store, &oldest));
        watching(&mut store, &Vec::from_iter(some.iter().map(|key| &key[..])));
    }
    assert!(!holds(&mut store, &oldest));
    for _ in 0..40 {
        store.begin(CONTEXT.time + std::time::Duration::from_hours(2));
    }
    assert!(store.deadlines.leases.is_empty());
}
