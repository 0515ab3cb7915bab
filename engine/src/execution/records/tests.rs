//! The decoders of records take any bytes, and give back what was encoded.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::annex::Annex;
use super::answer::{Details, Flaw};
use super::attributes::{AttributeList, ListWriter, check, entry_of};
use super::compression::{Compressed, EXPANSION_MAX, compress, operations_in};
use super::record::Record;
use crate::execution::append_batch::write_members;
use crate::message::part::{AppendFate, AppendReply};
use crate::types::Decree;

fn record() -> impl Strategy<Value = Record> {
    let bytes = || option::of(vec(0_u8..3, 0..200));
    let headers = vec(("[aé]{0,3}", bytes()), 0..3);
    let any = (bytes(), bytes(), headers).prop_map(|(key, value, headers)| Record {
        key,
        value,
        headers,
    });
    prop_oneof![any, vec(0_u8..3, 0..50).prop_map(Record::new)]
}

/// The members and attributes of some records, and where the attributes begin.
fn content_of(records: &[Record]) -> (Vec<u8>, usize) {
    let mut content = Vec::new();
    write_members(
        &Vec::from_iter(records.iter().map(Record::operation)),
        &mut content,
    );
    let (attributes_at, mut list) = (content.len(), ListWriter::default());
    for record in records {
        list.add(entry_of(record).into_iter(), &mut content);
    }
    (content, attributes_at)
}

fn stored(count: u32, content_bytes: u32, block: &[u8]) -> Vec<u8> {
    let numbers = [count, content_bytes, u32::try_from(block.len()).unwrap()];
    [numbers.map(u32::to_le_bytes).as_flattened(), block].concat()
}

/// The records of a stored batch. The buffer begins with these bytes.
fn read(stored: &[u8], old: u8) -> Option<Vec<Record>> {
    let compressed = Compressed::parse(stored)?;
    let mut buffer = vec![old; 100];
    let members = compressed.decompress(&mut buffer)?.members.len();
    assert!(buffer.len() <= (EXPANSION_MAX * stored.len()).max(100));
    let (members, attributes) = buffer[..compressed.content_bytes].split_at(members);
    let mut list = AttributeList::new(attributes);
    let records = operations_in(members).map(|one| list.take().unwrap().to_record(one));
    let records = Vec::from_iter(records);
    assert_eq!(records.len(), compressed.count as usize);
    Some(records)
}

proptest! {
    #[test]
    fn records_come_back_as_they_were_sent(records in vec(record(), 1..40)) {
        let mut stored = Vec::new();
        compress(records.len(), &content_of(&records).0, &mut stored);
        prop_assert_eq!(read(&stored, 0), Some(records));
    }

    #[test]
    fn a_changed_batch_is_refused_or_read_alike_whatever_the_buffer_held(
        records in vec(record(), 1..10),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 64),
    ) {
        let mut whole = Vec::new();
        compress(records.len(), &content_of(&records).0, &mut whole);
        for (place, byte) in changes {
            let (mut changed, at) = (whole.clone(), place.index(whole.len()));
            changed[at] = byte;
            prop_assert_eq!(read(&changed, 0), read(&changed, 0xff));
            prop_assert_eq!(read(&whole[..at], 0), read(&whole[..at], 0xff));
        }
    }

    #[test]
    fn attributes_that_pass_the_check_can_be_read(
        records in vec(record(), 1..6),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 64),
    ) {
        let (content, attributes_at) = content_of(&records);
        let (members, whole) = content.split_at(attributes_at);
        prop_assert!(check(whole, operations_in(members)).is_some());
        for (place, byte) in changes.into_iter().filter(|_| !whole.is_empty()) {
            let mut changed = whole.to_vec();
            changed[place.index(whole.len())] = byte;
            if let Some(longest) = check(&changed, operations_in(members)) {
                let mut list = AttributeList::new(&changed);
                for operation in operations_in(members) {
                    let read = list.take().unwrap().to_record(operation);
                    prop_assert_eq!(read.operation(), operation);
                    prop_assert!(operation.len() + read.key.map_or(0, |key| key.len()) <= longest);
                }
            }
        }
    }

    #[test]
    fn any_annex_claims_at_most_its_bound(flags in 0_u8..5, mut rest in vec(prop_oneof![Just(0_u8), any::<u8>()], 0..60)) {
        rest.splice(..0, [b'x', flags]);
        let claimed = Annex::parse(&rest).and_then(|annex| annex.compressed);
        prop_assert!(claimed.is_none_or(|it| it.content_bytes <= EXPANSION_MAX * rest.len()));
    }
}

/// A new version of the decoder must give the same verdicts, or learners would diverge.
#[test]
fn doubtful_blocks_keep_their_pinned_verdicts() {
    // One empty operation is 25 zeros.
    for (block, is_valid) in [
        (
            "f00a 00000000000000000000000000000000000000000000000000",
            true,
        ),
        // One literal and a match of 19, then five literals.
        ("1f 00 0100 00 50 0000000000", true),
        // The format wants five literals at the end, but this decoder takes none.
        ("1f 00 0100 05 00", true),
        // It ends with the match.
        ("1f 00 0100 05", false),
        // The distances 0 and 2 would read what the buffer held before.
        ("1f 00 0000 00 50 0000000000", false),
        ("1f 00 0200 00 50 0000000000", false),
        // One byte too few, one too many, and a length that never ends.
        ("1f 00 0100 00 40 00000000", false),
        ("1f 00 0100 00 60 000000000000", false),
        ("1f 00 0100 ffffffff", false),
        ("", false),
    ] {
        let bytes = hex::decode(block.replace(' ', "")).unwrap();
        let expected = is_valid.then(|| vec![Record::new("")]);
        assert_eq!(read(&stored(1, 25, &bytes), 0), expected, "{block}");
    }
}

#[test]
fn attributes_keep_their_pinned_bytes_and_refuse_what_does_not_fit() {
    let mut last = Record::null().with_key("k").with_header("a", "1");
    last.headers.push(("a".to_owned(), None));
    let (content, at) = content_of(&[Record::new("x"), last]);
    assert_eq!(hex::encode(&content[at..]), "0109056b01610231016100");
    for (list, why) in [
        ("000101", "a null mark on a value"),
        ("00040001ff00", "a name that is not UTF-8"),
        ("020100", "an entry for a third record"),
        ("01010000", "bytes left over"),
        ("0002040000", "bytes behind an entry"),
        ("808080808000", "a number of six bytes"),
    ] {
        let operations = [&b"x"[..], b""].into_iter();
        assert_eq!(
            check(&hex::decode(list).unwrap(), operations),
            None,
            "{why}"
        );
    }
}

#[test]
fn a_batch_that_shrinks_too_far_is_padded_and_refused_without_that() {
    let records = [Record::new(vec![0; 200_000])];
    let mut padded = Vec::new();
    compress(1, &content_of(&records).0, &mut padded);
    assert_eq!(padded.len(), 200_025_usize.div_ceil(EXPANSION_MAX));
    assert_eq!(read(&padded, 0).unwrap(), records);
    assert_eq!(Compressed::parse(&padded[..padded.len() - 1]), None);
}

#[test]
fn an_answer_gives_up_its_reply_before_its_offset() {
    let reply = AppendReply {
        fate: AppendFate::Appended,
        decree: Decree(7),
        index: 1,
        reply: Some(b"done"),
    };
    let details = Details {
        offset: Some(300),
        may_compress: true,
        time: None,
    };
    let bare = AppendReply {
        reply: None,
        ..reply
    };
    for (bytes_max, expected) in [
        (22, (reply, Some(details))),
        (21, (bare, Some(details))),
        (17, (bare, None)),
    ] {
        let answer = details.answer(reply, bytes_max);
        assert_eq!(Details::parse_answer(&answer), Some(expected));
        assert_eq!(Flaw::in_answer(&answer), None);
    }
}
