//! Offsets, keys, headers, marks and compressed batches at one learner.

mod any_requests;
mod scene;

use std::time::Duration;

use self::scene::{ON, call_of, events, placed};
use super::appends::Chunks;
use super::quotas::scene::{Learner, OTHER, WRITER, cluster_of, cluster_with, lapsed};
use super::*;
use crate::client::records::content::Content;
use crate::client::records::draft::encode_content;
use crate::execution::append_batch::{encode_call, encode_single};
use crate::execution::edits::Edit;
use crate::execution::entries::Unpacked;
use crate::execution::founding::Founding;
use crate::execution::producers::wire::{
    Form, NamedAppend, Place, ProducerAnswer, ProducerRequest, Refusal,
};
use crate::execution::records::RECORDS_MAX;
use crate::execution::records::answer::{Details, Flaw, Opening};
use crate::execution::records::record::Record;
use crate::execution::retention::wire::{ConsumerId, RetentionRequest};
use crate::message::part::{Append, AppendReply, Part};
use crate::order::messages::{Content as Answered, DIGEST_BYTES, Question as Asked, Topic};

fn single(operation: &[u8]) -> Vec<u8> {
    encode_single(Append {
        key: None,
        operation,
    })
}

#[test]
fn both_forms_give_followers_the_same_records_at_the_same_places() {
    let records = events(50);
    for may_compress in [false, true] {
        let mut learner = Learner::compressing();
        assert_eq!(learner.send(&single(b"first")), Ok((0, Some(0))));
        let answer = learner.send(&call_of(&records, Some(1), may_compress));
        assert_eq!(answer, Ok((1, Some(1))));
        let expected = (1..)
            .zip(&records)
            .map(|(at, one)| (at, u64::from(at), one.clone()));
        assert_eq!(learner.followed_records(), Vec::from_iter(expected));
        assert_eq!(learner.executor.operations(), 1 + 1 + 50, "with the change");
        let stored = learner.last_decree().0.batch.body().len() as u64;
        assert_eq!(stored < 2000, may_compress);
        assert!(learner.usage().appended_bytes.abs_diff(stored) < 600);
        // A repeat in the other form is the same append, also after a snapshot.
        let mut learner = learner.reloaded();
        let repeat = call_of(&records, Some(1), !may_compress);
        assert_eq!(learner.send(&repeat), answer);
        assert_eq!(learner.send(&single(b"next")), Ok((0, Some(51))));
    }
}

#[test]
fn a_client_without_an_annex_gets_the_answer_that_it_knows() {
    let mut learner = Learner::new();
    let answer = learner.append(WRITER, None).unwrap();
    let (reply, details) = Details::parse_answer(&answer).unwrap();
    assert_eq!((Some(reply), details), (AppendReply::parse(&answer), None));
    assert_eq!(learner.send(&single(b"next")), Ok((0, Some(1))));
}

#[test]
fn a_batch_that_lies_appends_nothing_and_keeps_its_key_free() {
    let mut learner = Learner::compressing();
    let true_call = call_of(&events(50), Some(1), true);
    // The head, the header of the annex, and its first three bytes precede the numbers.
    let (count_at, length_at) = (33 + 25 + 3, 33 + 25 + 3 + 4);
    let length = u32::from_le_bytes(*true_call[length_at..].first_chunk().unwrap());
    for (at, lie) in [
        (count_at, 0),
        (count_at, 49),
        (count_at, 51),
        (count_at, u32::MAX),
        (length_at, length - 1),
        (length_at, length + 1),
        (length_at, u32::MAX),
        (length_at + 4, 5),
        (length_at + 4, u32::MAX),
    ] {
        let mut call = true_call.clone();
        call[at..at + 4].copy_from_slice(&u32::to_le_bytes(lie));
        assert_eq!(learner.send(&call), Err(Flaw::Malformed), "{at}: {lie}");
        assert_eq!(learner.followed_records(), []);
        assert_eq!(learner.last_decree().0.note.skipped, [1]);
    }
    assert_eq!(learner.usage().appended_bytes, 0);
    assert_eq!(learner.send(&true_call), Ok((1, Some(0))));
    let above_limit = [Record::new(vec![0; 256 << 10])];
    let call = call_of(&above_limit, None, true);
    assert_eq!(learner.send(&call), Err(Flaw::Malformed));
}

#[test]
fn compression_needs_the_admins_and_a_repeat_outlasts_it() {
    let mut learner = Learner::followed(cluster_of(5));
    let call = call_of(&events(50), Some(1), true);
    assert_eq!(learner.send(&call), Err(Flaw::Compressed));
    learner.set(ON);
    assert_eq!(learner.send(&call), Ok((1, Some(0))));
    learner.set(Edit::SetCompression { is_on: false });
    assert_eq!(learner.send(&call), Ok((1, Some(0))));
    let other = call_of(&events(50), Some(2), true);
    assert_eq!(learner.send(&other), Err(Flaw::Compressed));
}

#[test]
fn before_version_5_an_annex_gives_followers_nothing() {
    let mut learner = Learner::followed(cluster_of(4));
    let records = events(50);
    drop(learner.call(WRITER, RequestKind::Part, &call_of(&records, None, true)));
    assert_eq!(learner.followed_records(), []);
    drop(learner.call(WRITER, RequestKind::Part, &call_of(&records, None, false)));
    let got = learner.followed_records().into_iter().map(|one| one.2);
    assert!(got.eq(records.iter().map(|one| Record::new(one.operation()))));
}

#[test]
fn the_largest_batch_is_one_append() {
    let limits = Limits {
        request_bytes_max: 2 << 20,
        ..Limits::default()
    };
    let mut learner = Learner::followed(cluster_with(5, limits.with_room()));
    learner.set(ON);
    let records = vec![Record::new("x"); RECORDS_MAX];
    assert_eq!(
        learner.send(&call_of(&records, None, true)),
        Ok((1, Some(0)))
    );
    let got = learner.followed_records();
    assert_eq!(got.len(), RECORDS_MAX);
    assert_eq!(got.last(), Some(&(65_536, 65_535, Record::new("x"))));
}

#[test]
fn no_kind_of_request_passes_the_limit_of_an_operation() {
    let mut learner = Learner::compressing();
    learner.set(Edit::SetOperationLimit { bytes: Some(2000) });
    let (long, too_large) = (vec![0; 2001], Err(Flaw::TooLarge { bytes_max: 2000 }));
    let keyed = [Record::new(&long[..1990]).with_key([0; 10])];
    for may_compress in [false, true] {
        assert_eq!(
            learner.send(&call_of(&keyed, None, may_compress)),
            too_large
        );
    }
    assert_eq!(learner.send(&single(&long)), too_large);
    let part = Part {
        is_last: true,
        offset: 0,
        bytes: &long,
    };
    for (kind, call) in [
        (RequestKind::Operation, long.clone()),
        (RequestKind::Part, part.to_bytes()),
        (RequestKind::Part, encode_call(None, &[&long])),
    ] {
        assert_eq!(learner.call(WRITER, kind, &call), lapsed());
    }
    assert_eq!(learner.send(&single(&long[..2000])), Ok((0, Some(0))));
    learner.set(Edit::SetOperationLimit { bytes: None });
    assert_eq!(learner.send(&single(&long)), Ok((0, Some(1))));
}

impl Learner {
    /// Opens the name `p`. Returns the head of its next append, and its mark.
    fn open_name(&mut self) -> (NamedAppend<'static>, Vec<u8>) {
        let seen = self.executor.executed().0;
        let request = ProducerRequest::Open { name: "p", seen }.to_bytes();
        let answer = self.call(WRITER, RequestKind::Admin, &request).unwrap();
        let Some(ProducerAnswer::Opened { generation, next }) = ProducerAnswer::parse(&answer)
        else {
            panic!("{answer:?}");
        };
        let head = NamedAppend {
            name: "p",
            generation,
            sequence: next,
            form: Form::Batch,
        };
        (
            head,
            ProducerAnswer::more_in::<Opening>(&answer).unwrap().mark,
        )
    }

    fn send_named(&mut self, head: NamedAppend<'_>, mark: &[u8]) -> Result<Option<u64>, Refusal> {
        let records = events(20);
        let mut content = Content::of_records(&records);
        content.mark = mark;
        let call = encode_content(None, Some(head), &content, true);
        let answer = self.call(WRITER, RequestKind::Admin, &call).unwrap();
        match ProducerAnswer::parse(&answer).unwrap() {
            ProducerAnswer::Refused(refusal) => Err(refusal),
            _ => Ok(ProducerAnswer::more_in::<Details>(&answer).unwrap().offset),
        }
    }
}

#[test]
fn a_name_keeps_only_the_mark_of_its_last_append() {
    let mut learner = Learner::compressing();
    learner.send(&single(b"first")).unwrap();
    let (head, _) = learner.open_name();
    assert_eq!(learner.send_named(head, b"line 20"), Ok(Some(1)));
    let mut learner = learner.reloaded();
    assert_eq!(learner.send_named(head, b"a repeat"), Ok(Some(1)));
    let (head, mark) = learner.open_name();
    assert_eq!(mark, b"line 20");
    assert_eq!(learner.send_named(head, b""), Ok(Some(21)));
    let (mut head, mark) = learner.open_name();
    assert_eq!(mark, b"");
    // A gap would count against the leader.
    learner.set(Edit::SetCompression { is_on: false });
    head.sequence += 1;
    let refused = learner.send_named(head, b"never");
    assert_eq!(refused, Err(Refusal::Flawed(Flaw::Compressed)));
}

#[test]
fn a_follower_can_cut_a_decree_between_any_two_compressed_batches() {
    let mut learner = Learner::compressing();
    let mut caller = learner.open(WRITER);
    let records = events(30);
    let bundles = [true, false, true, true].map(|may_compress| {
        let call = call_of(&records, None, may_compress);
        learner.bundle(&mut caller, RequestKind::Part, &call)
    });
    assert_eq!(
        placed(&learner.order(&bundles).unwrap()),
        Ok((95, Some(90)))
    );
    let (decree, _) = learner.last_decree();
    let (mut from, mut pieces, mut got) = (10, 0, Vec::new());
    while from > 0 {
        let mut part = Unpacked::part(decree.clone(), from, 1).unwrap();
        part.first_offset = Some(0);
        got.extend(part.entries().map(|one| {
            assert_eq!(one.ends_batch, one.offset.unwrap() % 30 == 29);
            assert_eq!(one.ends_decree, one.offset == Some(119));
            (
                one.index,
                one.offset.unwrap(),
                one.attributes.to_record(one.operation),
            )
        }));
        (from, pieces) = (part.indexes.end.wrapping_add(1), pieces + 1);
    }
    assert_eq!((pieces, &got[..]), (3, &learner.followed_records()[9..]));
}

/// Has nothing on a disk.
struct Unsaved;

impl crate::order::answers::Saved for Unsaved {
    fn note(&mut self, _: u64) -> Option<(&[u8], usize)> {
        None
    }

    fn body(&mut self, _: u64, _: &mut Vec<u8>) -> bool {
        false
    }

    fn next_after(&self, _: u64) -> Option<u64> {
        None
    }

    fn expects(&self, _: u64) -> bool {
        false
    }

    fn other(&mut self, _: Asked) -> Option<Vec<u8>> {
        None
    }
}

#[test]
fn an_earlier_reader_gets_no_digest_of_a_compressed_batch() {
    let mut learner = Learner::compressing();
    learner.send(&call_of(&events(50), None, true)).unwrap();
    let compressed = learner.executor.executed().0;
    learner.send(&single(b"plain")).unwrap();
    let digests = |question| {
        let recent = learner.executor.stream();
        match crate::order::answers::answer(recent, &mut Unsaved, ALICE, question).content {
            Answered::Bytes(bytes) => Some((bytes.len() / DIGEST_BYTES) as u64),
            other => (other != Answered::Withheld).then(|| panic!("{other:?}")),
        }
    };
    let of_old = |decree| digests(Asked::about(Topic::Digests, decree));
    assert_eq!(
        [1, compressed, compressed + 1].map(of_old),
        [Some(compressed - 1), None, Some(2)]
    );
    assert_eq!(digests(Asked::for_digests(1)), Some(compressed + 2));
}

#[test]
fn a_consumer_within_the_last_decree_waits() {
    let mut learner = Learner::compressing();
    learner.send(&call_of(&events(1000), None, true)).unwrap();
    let (decree, time) = (learner.executor.executed().0, learner.executor.time().0);
    for (index, waiting) in [(1, 999), (999, 1), (1000, 0)] {
        let place = Place { decree, index };
        let (name, digest) = ("c".to_owned(), None);
        learner.about_retention(
            OTHER,
            &RetentionRequest::Commit {
                name,
                place,
                digest,
            },
        );
        let copy = learner.reloaded();
        let table = copy.executor.stream().retention();
        let state = table
            .consumers_after(&ConsumerId::default())
            .next()
            .unwrap();
        assert_eq!(state.waiting_since, (waiting > 0).then_some(time));
        assert_eq!(table.operations_after(place), Some(waiting));
    }
}

#[test]
fn a_tentative_answer_has_the_final_offset_and_a_malformed_batch_gets_none() {
    let mut learner = Learner::compressing();
    let mut caller = learner.open(WRITER);
    let mut broken = call_of(&events(50), None, true);
    broken[17 + 25 + 3] += 1;
    let calls = [call_of(&events(50), None, true), single(b"next"), broken];
    let batches = calls.map(|call| {
        let bundle = learner.bundle(&mut caller, RequestKind::Part, &call);
        learner.batch(&[bundle])
    });
    let first = learner.executor.executed().next().0;
    let mut plain = learner.reloaded();
    for count in [2, 3] {
        let mut early = learner.reloaded();
        let asked = (first..).zip(&batches[..count]);
        let asked = asked.map(|(decree, batch)| tentative::ask(&mut early.executor, decree, batch));
        let asked = Vec::from_iter(asked);
        assert!(asked[..2].iter().all(Option::is_some) && asked[2..].iter().all(Option::is_none));
        plain = learner.reloaded();
        for ((decree, batch), tentative) in (first..).zip(&batches).zip(asked) {
            let expected = lines(plain.executor.execute(Decree(decree), batch).replies);
            assert_eq!(
                lines(early.executor.execute(Decree(decree), batch).replies),
                expected
            );
            assert!(tentative.is_none_or(|it| it == expected));
        }
        assert_eq!(early.image_bytes(), plain.image_bytes());
    }
    assert_eq!(plain.send(&single(b"last")), Ok((0, Some(51))));
}

#[test]
fn the_founders_choose_compression_and_a_restore_its_first_offset() {
    let founding = Founding {
        restored_at: Some(Duration::from_millis(1_800_000_000_500)),
        has_compression: true,
        limits_operations: false,
    };
    let plain = cluster_of(5);
    let (model, members) = (plain.model(), plain.members().to_vec());
    let nonce = founding.mark([7; 16]);
    let marked = Configuration::new(model, 1, members, *plain.limits(), plain.admission(), nonce);
    let marked = marked.unwrap().with_version(5);
    assert_eq!(Founding::of(&marked), founding);
    assert_eq!(Founding::of(&plain), Founding::default());
    assert!(!Founding::of(&marked.clone().with_version(4)).has_compression);

    let mut old = Learner::new();
    old.send(&single(b"before")).unwrap();
    let mut loaded = Executor::new(&plain, KeyValue::new());
    let (decree, results) = (old.executor.executed(), old.executor.results());
    let mut chunks = Chunks(old.executor.image_now());
    loaded
        .load(decree, results, &mut chunks, KeyValue::restore)
        .unwrap();
    let mut restored = Learner::followed(marked);
    restored.executor.succeed(loaded);
    let first = 1_800_000_000 * (1 << 24) + (1 << 23);
    let answer = restored.send(&call_of(&events(50), None, true));
    assert_eq!(answer, Ok((1, Some(first))));
    assert_eq!(
        restored.executor.offsets.scale.as_ref().unwrap().across(1),
        first
    );
}
