use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;

use super::*;
use crate::types::{ClientId, Decree, Seq, SessionId, Timestamp};

pub(crate) const CONTEXT: Context = Context {
    decree: Decree(1),
    time: Timestamp::NONE,
    client: ClientId([0; 16]),
    session: SessionId::NONE,
    seq: Seq(1),
    reply_bytes_max: 4 << 20,
    release: 0,
};

pub(crate) fn run(store: &mut impl StateMachine, operation: &Operation<'_>) -> Vec<u8> {
    let (mut bytes, mut reply) = (Vec::new(), Vec::new());
    operation.encode(&mut bytes);
    store.execute(&CONTEXT, &bytes, &mut reply);
    reply
}

pub(super) fn ask(store: &impl StateMachine, operation: &Operation<'_>) -> Vec<u8> {
    let (mut bytes, mut reply) = (Vec::new(), Vec::new());
    operation.encode(&mut bytes);
    store.query(&bytes, &mut reply).unwrap();
    reply
}

fn check(store: &mut KeyValue, operation: &Operation<'_>, expected: &KeyValueReply<'_>) {
    let reply = run(store, operation);
    let reply = KeyValueReply::decode(&reply);
    assert_eq!(reply, Ok(*expected), "{operation:?}");
}

fn put(key: &'static str, value: &'static str) -> Operation<'static> {
    Operation::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
    }
}

fn increment(key: &'static str, by: i64) -> Operation<'static> {
    Operation::Increment {
        key: key.as_bytes(),
        by,
        padding: b"......",
    }
}

/// Chunks to restore from.
pub(super) struct Chunks(pub VecDeque<Vec<u8>>);

impl ChunkSource for Chunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        let next = self.0.pop_front();
        chunk.extend_from_slice(next.as_deref().unwrap_or_default());
        Ok(next.is_some())
    }
}

pub(super) fn chunks_of(mut reader: Box<dyn SnapshotReader>) -> VecDeque<Vec<u8>> {
    let mut chunks = VecDeque::new();
    loop {
        let mut chunk = Vec::new();
        if !reader.next(&mut chunk).unwrap() {
            return chunks;
        }
        assert!(!chunk.is_empty() && chunk.len() <= 1 << 20);
        chunks.push_back(chunk);
    }
}

#[test]
fn put_get_and_delete_work() {
    let mut store = KeyValue::new();
    let get = Operation::Get { key: b"a" };
    let delete = Operation::Delete { key: b"a" };
    check(&mut store, &get, &KeyValueReply::Absent);
    check(&mut store, &put("a", "one"), &KeyValueReply::Done);
    check(&mut store, &get, &KeyValueReply::Value(b"one"));
    check(&mut store, &put("a", ""), &KeyValueReply::Done);
    check(&mut store, &get, &KeyValueReply::Value(b""));
    check(&mut store, &delete, &KeyValueReply::Done);
    check(&mut store, &delete, &KeyValueReply::Absent);
    assert!(store.is_empty());
}

#[test]
fn a_value_that_no_reply_could_return_is_refused() {
    let mut store = KeyValue::new();
    let longest = vec![7; CONTEXT.reply_bytes_max - 1];
    let put = |value| Operation::Put { key: b"a", value };
    check(&mut store, &put(&longest), &KeyValueReply::Done);
    let reply = run(&mut store, &Operation::Get { key: b"a" });
    assert_eq!(reply.len(), CONTEXT.reply_bytes_max);
    let longer = vec![7; CONTEXT.reply_bytes_max];
    let refused = KeyValueReply::Error(KeyValueError::ValueLength);
    check(&mut store, &put(&longer), &refused);
    let swap = Operation::CompareAndSwap {
        key: b"a",
        expected: Some(&longest),
        value: &longer,
    };
    check(&mut store, &swap, &refused);
    assert_eq!(store.get(b"a"), Some(&longest[..]));
}

#[test]
fn increments_count_in_readable_numbers() {
    let mut store = KeyValue::new();
    check(&mut store, &increment("n", 1), &KeyValueReply::Number(1));
    check(&mut store, &increment("n", 41), &KeyValueReply::Number(42));
    check(&mut store, &increment("n", -50), &KeyValueReply::Number(-8));
    assert_eq!(store.get(b"n"), Some(b"-8".as_slice()));
    let overflow = KeyValueReply::Error(KeyValueError::Overflow);
    check(&mut store, &increment("n", i64::MIN), &overflow);
    check(&mut store, &put("n", "many"), &KeyValueReply::Done);
    let not_a_number = KeyValueReply::Error(KeyValueError::NotANumber);
    check(&mut store, &increment("n", 1), &not_a_number);
    let value = store.get(b"n");
    assert_eq!(value, Some(b"many".as_slice()), "an error changes nothing");
}

#[test]
fn compare_and_swap_returns_the_current_value() {
    let mut store = KeyValue::new();
    let swap = |expected, value| Operation::CompareAndSwap {
        key: b"k",
        expected,
        value,
    };
    let absent = KeyValueReply::Mismatch(None);
    check(&mut store, &swap(Some(b"x"), b"y"), &absent);
    check(&mut store, &swap(None, b"y"), &KeyValueReply::Done);
    let present = KeyValueReply::Mismatch(Some(b"y"));
    check(&mut store, &swap(None, b"z"), &present);
    check(&mut store, &swap(Some(b"y"), b"z"), &KeyValueReply::Done);
    assert_eq!(store.get(b"k"), Some(b"z".as_slice()));
}

#[test]
fn malformed_operations_are_answered() {
    let mut store = KeyValue::new();
    let key_length = KeyValueReply::Error(KeyValueError::KeyLength);
    check(&mut store, &put("", "x"), &key_length);
    let keys = [KEY_BYTES_MAX + 1, 70_000, KEY_BYTES_MAX].map(|len| vec![7; len]);
    let [long, longer, longest] = keys
        .each_ref()
        .map(|key| Operation::Put { key, value: b"x" });
    check(&mut store, &long, &key_length);
    check(&mut store, &longer, &key_length);
    check(&mut store, &longest, &KeyValueReply::Done);
    let swap = Operation::CompareAndSwap {
        key: b"k",
        expected: Some(b"x"),
        value: b"",
    };
    for operation in [swap, increment("n", 1), Operation::Get { key: b"k" }] {
        let mut bytes = Vec::new();
        operation.encode(&mut bytes);
        bytes.truncate(bytes.len() - operation_tail(&operation));
        let mut reply = Vec::new();
        store.execute(&CONTEXT, &bytes, &mut reply);
        let malformed = KeyValueReply::Error(KeyValueError::Malformed);
        assert_eq!(KeyValueReply::decode(&reply), Ok(malformed));
    }
    assert_eq!(store.len(), 1);
}

/// How many bytes to cut off, so that a required part is missing.
fn operation_tail(operation: &Operation<'_>) -> usize {
    match operation {
        Operation::Increment { padding, .. } => padding.len() + 1,
        _ => 1,
    }
}

#[test]
fn a_query_only_reads() {
    let mut store = KeyValue::new();
    check(&mut store, &put("a", "one"), &KeyValueReply::Done);
    let get = ask(&store, &Operation::Get { key: b"a" });
    let one = KeyValueReply::Value(b"one");
    assert_eq!(KeyValueReply::decode(&get), Ok(one));
    let refused = KeyValueReply::Error(KeyValueError::NotAQuestion);
    let reply = ask(&store, &put("a", "two"));
    assert_eq!(KeyValueReply::decode(&reply), Ok(refused));
}

#[test]
fn a_snapshot_does_not_change_and_restores_the_same_bytes() {
    let mut store = KeyValue::new();
    for key in 0..3000u32 {
        let value = vec![key.to_le_bytes()[0]; (key % 1000) as usize];
        store.pages.put(format!("key {key}").as_bytes(), &value);
    }
    let (digest, copy) = (store.digest(), store.clone());
    let snapshot = store.snapshot();
    for key in (0..3000u32).step_by(3) {
        store.pages.put(format!("key {key}").as_bytes(), &[]);
        store.pages.remove(format!("key {}", key + 1).as_bytes());
    }
    assert_ne!(store.digest(), digest);
    let chunks = chunks_of(snapshot);
    assert!(chunks.len() >= 2, "the image has several chunks");
    assert_eq!(chunks, chunks_of(copy.snapshot()));

    let mut restored = KeyValue::new();
    check(&mut restored, &put("old key", "gone"), &KeyValueReply::Done);
    restored.restore(&mut Chunks(chunks.clone())).unwrap();
    assert_eq!(restored.digest(), digest);
    let again = chunks_of(restored.snapshot());
    assert_eq!(again, chunks, "other pages with the same content");

    // The size of the chunks does not matter.
    let whole: Vec<u8> = chunks.into_iter().flatten().collect();
    let odd = whole.chunks(1013).map(<[u8]>::to_vec).collect();
    restored.restore(&mut Chunks(odd)).unwrap();
    assert_eq!(restored.digest(), digest);
}

#[test]
fn a_value_larger_than_a_chunk_is_split() {
    let mut store = KeyValue::new();
    store.pages.put(b"big", &vec![7; 3 << 20]);
    let chunks = chunks_of(store.snapshot());
    assert_eq!(chunks.len(), 4);
    let mut restored = KeyValue::new();
    restored.restore(&mut Chunks(chunks)).unwrap();
    assert_eq!(restored.digest(), store.digest());
}

#[test]
fn an_empty_store_has_an_image() {
    let empty = KeyValue::new();
    let mut restored = KeyValue::new();
    check(&mut restored, &put("a", "one"), &KeyValueReply::Done);
    let image = chunks_of(empty.snapshot());
    restored.restore(&mut Chunks(image)).unwrap();
    assert!(restored.is_empty());
    let nothing = restored.restore(&mut Chunks(VecDeque::new()));
    assert!(nothing.is_err(), "no bytes are not an image");
}

fn is_a_reply(reply: &[u8]) -> bool {
    KeyValueReply::decode(reply).is_ok()
        || super::transaction::replies(reply).is_ok()
        || super::lease::LeaseReply::decode(reply).is_ok()
}

#[test]
fn a_transaction_without_steps_has_a_reply() {
    let mut reply = Vec::new();
    KeyValue::new().execute(&CONTEXT, &super::transaction::begin(false), &mut reply);
    assert!(is_a_reply(&reply));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(
        mut bytes in prop::collection::vec(any::<u8>(), 0..80),
        start in prop::option::of((0u8..8, 0u8..12)),
    ) {
        if let (Some((tag, key_len)), [first, second, third, ..]) = (start, bytes.as_mut_slice()) {
            [*first, *second, *third] = [tag, key_len, 0];
        }
        let mut store = KeyValue::new();
        let mut reply = Vec::new();
        store.execute(&CONTEXT, &bytes, &mut reply);
        prop_assert!(is_a_reply(&reply));
        if let Ok(operation) = Operation::decode(&bytes) {
            let mut again = Vec::new();
            operation.encode(&mut again);
            prop_assert_eq!(&again, &bytes, "one operation, one encoding");
        }
        if let Ok(reply) = KeyValueReply::decode(&bytes) {
            let mut again = Vec::new();
            reply.encode(&mut again);
            prop_assert_eq!(&again, &bytes, "one reply, one encoding");
        }
    }

    #[test]
    fn a_damaged_image_is_refused_or_gives_another_state(
        keys in prop::collection::btree_map(prop::collection::vec(any::<u8>(), 1..4), prop::collection::vec(any::<u8>(), 0..4), 1..8),
        at in any::<prop::sample::Index>(),
        bit in 0u8..8,
        cut in any::<bool>(),
    ) {
        let mut store = KeyValue::new();
        for (key, value) in &keys {
            run(&mut store, &Operation::Put { key, value });
        }
        let mut image: Vec<u8> = chunks_of(store.snapshot()).into_iter().flatten().collect();
        let at = at.index(image.len());
        if cut {
            image.truncate(at);
        } else {
            image[at] ^= 1 << bit;
        }
        let mut restored = KeyValue::new();
        if restored.restore(&mut Chunks(VecDeque::from([image]))).is_ok() {
            prop_assert!(!cut);
            prop_assert_ne!(restored.digest(), store.digest());
        }
    }

    #[test]
    fn the_digest_depends_only_on_the_content(
        steps in prop::collection::vec((0u8..20, prop::option::of(0u8..3)), 0..100),
    ) {
        let (mut store, mut map) = (KeyValue::new(), BTreeMap::new());
        for (key, value) in &steps {
            match value {
                Some(value) => {
                    run(&mut store, &Operation::Put { key: &[*key], value: &[*value] });
                    map.insert(*key, *value);
                }
                None => {
                    run(&mut store, &Operation::Delete { key: &[*key] });
                    map.remove(key);
                }
            }
        }
        let mut direct = KeyValue::new();
        for (key, value) in map.iter().rev() {
            run(&mut direct, &Operation::Put { key: &[*key], value: &[*value] });
        }
        prop_assert_eq!(store.digest(), direct.digest());
    }
}
