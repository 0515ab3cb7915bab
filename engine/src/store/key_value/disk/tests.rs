use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;

use super::super::tests::{self, CONTEXT, Chunks, chunks_of, run};
use super::super::{KeyValue, Operation};
use super::*;
use crate::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
use crate::disk::memory::MemoryFolder;
use crate::execution::state_machine::TroubleKind;

/// A store that flushes after a few changes, with hardly any cache.
fn small(folder: &dyn Folder, waiting_bytes_max: usize) -> DiskKeyValue {
    DiskKeyValue {
        waiting_bytes_max,
        ..DiskKeyValue::create(folder, 0).unwrap()
    }
}

fn ask(store: &impl StateMachine, key: &[u8]) -> Vec<u8> {
    tests::ask(store, &Operation::Get { key })
}

fn fill(store: &mut impl StateMachine, keys: u32) {
    (0..keys).for_each(|key| put(store, key));
}

fn put(store: &mut impl StateMachine, key: u32) {
    let value = vec![key.to_le_bytes()[0]; 100 + (key % 900) as usize];
    let (key, value) = (&key.to_be_bytes(), &value);
    run(store, &Operation::Put { key, value });
}

#[derive(Clone, Debug)]
enum Step {
    Put(u8, usize),
    Get(u8),
    Delete(u8),
    Increment(u8, i64),
    Swap(u8, Option<usize>, usize),
    /// Put a value for this many milliseconds.
    PutFor(u8, u64),
    /// A decree begins at this time.
    Begin(u64),
    Garbage(Vec<u8>),
    /// Take an image, and read it at the end.
    Image,
    /// Each store restores the image of the other one.
    Exchange,
    /// Put other values to these keys, then return to the state before.
    Undo(Vec<(u8, usize)>),
}

fn step() -> impl Strategy<Value = Step> {
    let (key, len) = (0u8..40, 0usize..300);
    prop_oneof![
        6 => (key.clone(), len.clone()).prop_map(|(key, len)| Step::Put(key, len)),
        2 => key.clone().prop_map(Step::Get),
        4 => key.clone().prop_map(Step::Delete),
        4 => (key.clone(), prop_oneof![-9i64..10, Just(i64::MAX)]).prop_map(|(key, by)| Step::Increment(key, by)),
        3 => (key, prop::option::of(len.clone()), len).prop_map(|(key, old, new)| Step::Swap(key, old, new)),
        3 => (0u8..40, 0u64..9).prop_map(|(key, ttl_ms)| Step::PutFor(key, ttl_ms)),
        1 => (0u64..9).prop_map(Step::Begin),
        1 => prop::collection::vec(any::<u8>(), 0..20).prop_map(Step::Garbage),
        1 => Just(Step::Image),
        1 => Just(Step::Exchange),
        1 => prop::collection::vec((0u8..40, 0usize..300), 0..20).prop_map(Step::Undo),
    ]
}

/// One of a few values, so that swaps sometimes succeed.
fn value(len: usize) -> Vec<u8> {
    vec![b'1'; len / 100]
}

/// Changes a store in all ways, and undoes that.
fn change_and_undo(store: &mut impl StateMachine, changes: &[(u8, usize)]) {
    let before = store.digest();
    store.undo().unwrap().savepoint();
    store.begin(Timestamp(4_000_000));
    for (key, len) in changes {
        let key = &[*key];
        let value = &value(*len);
        run(store, &Operation::Delete { key: &[key[0] ^ 1] });
        run(store, &Operation::Put { key, value });
        let (by, padding) = (1, &[][..]);
        run(store, &Operation::Increment { key, by, padding });
    }
    store.undo().unwrap().roll_back();
    assert_eq!(store.digest(), before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn both_stores_have_the_same_replies_and_images(
        steps in prop::collection::vec(step(), 0..300),
        waiting_bytes_max in prop_oneof![Just(0usize), 0usize..4000, Just(WAITING_BYTES)],
    ) {
        let folder = MemoryFolder::new();
        let (mut memory, mut disk) = (KeyValue::new(), small(&*folder, waiting_bytes_max));
        let mut images = Vec::new();
        for step in steps {
            let mut bytes = Vec::new();
            match &step {
                Step::Put(key, len) => Operation::Put { key: &[*key], value: &value(*len) }.encode(&mut bytes),
                Step::Get(key) => Operation::Get { key: &[*key] }.encode(&mut bytes),
                Step::Delete(key) => Operation::Delete { key: &[*key] }.encode(&mut bytes),
                Step::Increment(key, by) => {
                    Operation::Increment { key: &[*key], by: *by, padding: b"." }.encode(&mut bytes);
                }
                Step::Swap(key, old, new) => {
                    let old = old.map(value);
                    let swap = Operation::CompareAndSwap { key: &[*key], expected: old.as_deref(), value: &value(*new) };
                    swap.encode(&mut bytes);
                }
                Step::PutFor(key, ttl_ms) => {
                    let put = Operation::Put { key: &[*key], value: b"1" };
                    put.encode_for(Duration::from_millis(*ttl_ms), &mut bytes);
                }
                Step::Begin(ms) => {
                    let time = Timestamp(ms * 1_000_000);
                    memory.begin(time);
                    disk.begin(time);
                    prop_assert_eq!(memory.wake_at(), disk.wake_at());
                }
                Step::Garbage(garbage) => bytes.clone_from(garbage),
                Step::Image => images.push((memory.snapshot(), disk.snapshot())),
                Step::Exchange => {
                    let (of_memory, of_disk) = (chunks_of(memory.snapshot()), chunks_of(disk.snapshot()));
                    memory.restore(&mut Chunks(of_disk)).unwrap();
                    disk.restore(&mut Chunks(of_memory)).unwrap();
                }
                Step::Undo(changes) => {
                    change_and_undo(&mut memory, changes);
                    change_and_undo(&mut disk, changes);
                }
            }
            if !matches!(step, Step::Begin(_) | Step::Image | Step::Exchange | Step::Undo(_)) {
                let (mut one, mut other) = (Vec::new(), Vec::new());
                memory.execute(&CONTEXT, &bytes, &mut one);
                disk.execute(&CONTEXT, &bytes, &mut other);
                prop_assert_eq!(one, other, "{:?}", step);
            }
        }
        prop_assert_eq!(memory.digest(), disk.digest());
        prop_assert_eq!(memory.snapshot_bytes(), disk.snapshot_bytes());
        images.push((memory.snapshot(), disk.snapshot()));
        for (of_memory, of_disk) in images {
            prop_assert_eq!(chunks_of(of_memory), chunks_of(of_disk));
        }
        for key in 0..40 {
            prop_assert_eq!(ask(&memory, &[key]), ask(&disk, &[key]));
        }
        prop_assert_eq!(disk.trouble(), None);
    }
}

#[test]
#[ignore = "slow"]
fn both_stores_have_the_same_large_image_while_execution_continues() {
    let folder = MemoryFolder::new();
    let (mut memory, mut disk) = (KeyValue::new(), DiskKeyValue::create(&*folder, 0).unwrap());
    fill(&mut memory, 8000);
    fill(&mut disk, 8000);
    let big = Operation::Put {
        key: b"\0\0\x10",
        value: &vec![7; 3 << 20],
    };
    assert_eq!(run(&mut memory, &big), run(&mut disk, &big));
    let (digest, image) = (memory.digest(), disk.snapshot());
    assert_eq!(disk.digest(), digest);
    let chunks = chunks_of(memory.snapshot());
    assert!(chunks.len() > 6, "the image has several chunks");
    for key in 0..8000_u32 {
        let key = key.to_be_bytes();
        run(&mut disk, &Operation::Delete { key: &key });
    }
    assert_ne!(disk.digest(), digest);
    assert_eq!(chunks_of(image), chunks);

    // Restoring replaces the state.
    disk.restore(&mut Chunks(chunks.clone())).unwrap();
    assert_eq!(disk.digest(), digest);
    assert_eq!(chunks_of(disk.snapshot()), chunks);
    let mut broken = chunks;
    broken.pop_back();
    disk.restore(&mut Chunks(broken)).unwrap_err();
    assert_eq!(disk.trouble(), None, "the disk did not fail");
}

#[test]
fn both_stores_refuse_an_image_whose_keys_do_not_ascend() {
    let folder = MemoryFolder::new();
    let (mut memory, mut disk) = (KeyValue::new(), small(&*folder, 0));
    for keys in [*b"ba", *b"aa"] {
        let mut image = b"kv 2\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0".to_vec();
        for key in keys {
            image.extend([1, 0, key, 0, 0, 0, 0]);
        }
        let chunks = || Chunks(VecDeque::from([image.clone()]));
        let why = memory.restore(&mut chunks()).unwrap_err();
        assert!(why.to_string().contains("keys do not ascend"), "{why}");
        let why = disk.restore(&mut chunks()).unwrap_err();
        assert!(why.to_string().contains("keys do not ascend"), "{why}");
    }
    assert_eq!(disk.trouble(), None);
}

#[test]
#[ignore = "slow"]
fn overwriting_values_does_not_make_the_file_grow() {
    let folder = MemoryFolder::new();
    let mut store = small(&*folder, 50_000);
    let size = || folder.open(DATABASE_FILE).unwrap().size().unwrap();
    // A commit that is late would be larger than the others.
    let fill = |store: &mut DiskKeyValue, keys| {
        for key in 0..keys {
            put(store, key);
            store.await_commits().unwrap();
        }
    };
    fill(&mut store, 2000);
    let mut image = store.snapshot();
    (0..3).for_each(|_| fill(&mut store, 2000));
    assert!(image.next(&mut Vec::new()).unwrap());
    drop(image);
    let before = size();
    (0..30).for_each(|_| fill(&mut store, 2000));
    assert!(size() <= before, "{before} bytes became {}", size());
}

#[test]
fn a_new_store_ignores_the_file_of_an_earlier_run() {
    let folder = MemoryFolder::new();
    let mut store = small(&*folder, 0);
    fill(&mut store, 100);
    drop(store);
    let file = folder.open(DATABASE_FILE).unwrap();
    file.write_at(&[0x55; 5000], 100).unwrap();
    let store = small(&*folder, 0);
    assert_eq!(store.digest(), KeyValue::new().digest());
    assert_eq!(folder.list().unwrap(), [DATABASE_FILE]);
}

#[test]
fn a_full_disk_is_reported_and_stops_the_store() {
    let (below, handle) = (MemoryFolder::new(), DiskFaultHandle::new());
    let folder = FaultyFolder::new(below, handle.scratch());
    let mut store = small(&*folder, 10_000);
    fill(&mut store, 100);
    store.await_commits().unwrap();
    handle.set(DiskFaults {
        full: true,
        ..DiskFaults::default()
    });
    fill(&mut store, 1000);
    let trouble = store.trouble().expect("nothing can be written");
    assert_eq!(trouble.kind, TroubleKind::Full);
    let words = trouble.to_string();
    assert!(words.contains("key-value.redb: cannot "));
    assert!(words.contains("make room and start the node again"));

    // The failure is final, although there is room again.
    handle.set(DiskFaults::default());
    assert_eq!(run(&mut store, &Operation::Get { key: b"a" }), b"");
    assert_eq!(ask(&store, b"a"), b"");
    assert_eq!(store.trouble(), Some(trouble));
    let image = store.snapshot().next(&mut Vec::new());
    image.expect_err("it has no image");
    let empty = chunks_of(KeyValue::new().snapshot());
    let restored = store.restore(&mut Chunks(empty));
    restored.expect_err("it cannot be restored either");

    handle.set(DiskFaults {
        read_only: true,
        ..DiskFaults::default()
    });
    let Err(trouble) = DiskKeyValue::create(&*folder, 0) else {
        panic!("the disk is read-only");
    };
    assert_eq!(trouble.kind, TroubleKind::Failing);
}

/// Changes one byte of every block.
fn damage(folder: &MemoryFolder) {
    let file = folder.open(DATABASE_FILE).unwrap();
    for at in (0..file.size().unwrap()).step_by(4096) {
        let mut byte = [0];
        file.read_at(&mut byte, at + 77).unwrap();
        file.write_at(&[byte[0] ^ 4], at + 77).unwrap();
    }
}

#[test]
fn damage_on_the_disk_stops_the_store_and_is_never_an_answer() {
    type Look = fn(&mut DiskKeyValue);
    let looks: [Look; 4] = [
        |store| assert_eq!(run(store, &Operation::Get { key: &[0, 0, 0, 9] }), b""),
        |store| assert_eq!(ask(store, &[0, 0, 0, 9]), b""),
        |store| assert_eq!(store.digest(), Digest::ZERO),
        |store| fill(store, 5000),
    ];
    for look in looks {
        let folder = MemoryFolder::new();
        let mut store = small(&*folder, 10_000);
        fill(&mut store, 1000);
        store.await_commits().unwrap();
        damage(&folder);
        look(&mut store);
        let trouble = store.trouble().expect("the damage is detected");
        assert_eq!(trouble.kind, TroubleKind::Damaged, "{trouble}");
        assert!(trouble.to_string().contains("not those that were written"));
    }
}

#[test]
fn an_image_reports_damage_to_its_store() {
    let folder = MemoryFolder::new();
    let mut store = small(&*folder, 10_000);
    fill(&mut store, 5000);
    store.await_commits().unwrap();
    let mut image = store.snapshot();
    let (mut chunk, mut chunks) = (Vec::new(), VecDeque::new());
    assert!(image.next(&mut chunk).unwrap());
    assert_eq!(store.trouble(), None);
    damage(&folder);
    let failed = loop {
        chunk.clear();
        match image.next(&mut chunk) {
            Ok(more) => assert!(more, "the image ends"),
            Err(why) => break why,
        }
        chunks.push_back(chunk.clone());
    };
    let trouble = store.trouble().expect("the damage is detected");
    assert_eq!(failed.to_string(), trouble.to_string());
    assert_eq!(run(&mut store, &Operation::Get { key: b"a" }), b"");
}

/// A store that has kept 1,000 keys and a deadline with a note, and has committed more since. Also
/// returns the digest of what it kept.
pub(super) fn kept(folder: &Arc<dyn Folder>) -> (DiskKeyValue, Digest) {
    let mut store = DiskKeyValue::open(folder, 0).unwrap();
    store.waiting_bytes_max = 50_000;
    fill(&mut store, 1000);
    let (key, value, mut put) = (&b"lease"[..], &b"1"[..], Vec::new());
    Operation::Put { key, value }.encode_for(Duration::from_secs(9), &mut put);
    store.execute(&CONTEXT, &put, &mut Vec::new());
    let digest = store.digest();
    store.keep(KeyValue::new().snapshot());
    for key in 0..1000_u32 {
        run(
            &mut store,
            &Operation::Delete {
                key: &key.to_be_bytes(),
            },
        );
    }
    fill(&mut store, 500);
    store.await_commits().unwrap();
    (store, digest)
}

#[test]
fn a_store_opens_with_what_it_kept_after_an_end_or_a_crash() {
    for crashes in [false, true] {
        let folder: Arc<dyn Folder> = MemoryFolder::new();
        let (store, digest) = kept(&folder);
        if crashes {
            std::mem::forget(store);
        } else {
            drop(store);
        }
        // The first start leaves it as it was, too.
        drop(DiskKeyValue::open(&folder, 0).unwrap());
        let mut store = DiskKeyValue::open(&folder, 0).unwrap();
        assert_eq!(store.digest(), digest);
        let mut memory = KeyValue::new();
        memory
            .restore(&mut Chunks(chunks_of(store.snapshot())))
            .unwrap();
        assert_eq!(store.snapshot_bytes(), memory.snapshot_bytes());
        let mut note = Vec::new();
        assert!(store.note().unwrap().next(&mut note).unwrap());
        assert_eq!(note, chunks_of(KeyValue::new().snapshot())[0]);
        store.clear();
        drop(store);
        let store = DiskKeyValue::open(&folder, 0).unwrap();
        assert_eq!(store.digest(), KeyValue::new().digest());
        assert!(store.note().is_none());
    }
}

#[test]
fn a_kept_store_with_a_damaged_file_never_answers_wrongly_and_then_begins_empty() {
    for name in [DATABASE_FILE, SUMS_FILE] {
        let folder: Arc<dyn Folder> = MemoryFolder::new();
        drop(kept(&folder));
        let file = folder.open(name).unwrap();
        file.write_at(&vec![0x55; 200_000], file.size().unwrap() / 3)
            .unwrap();
        let store = DiskKeyValue::open(&folder, 0).unwrap();
        if store.note().is_some() {
            assert_eq!(store.digest(), Digest::ZERO, "{name}");
            assert_eq!(store.trouble().unwrap().kind, TroubleKind::Damaged);
        }
        drop(store);
        let store = DiskKeyValue::open(&folder, 0).unwrap();
        assert_eq!(store.digest(), KeyValue::new().digest(), "{name}");
        let is_aside = || folder.open("key-value.redb.damaged").is_ok();
        assert!(is_aside(), "{name}");
        drop(store);
        drop(kept(&folder));
        assert!(!is_aside(), "{name}");
    }
}

#[test]
fn a_failed_installation_leaves_the_state_and_what_was_kept() {
    let folder: Arc<dyn Folder> = MemoryFolder::new();
    let (mut store, kept) = kept(&folder);
    let (before, mut other) = (store.digest(), KeyValue::new());
    for key in 0..9_u8 {
        let (key, value) = (&[key], &[key; 100]);
        run(&mut other, &Operation::Put { key, value });
    }
    let mut cut = chunks_of(other.snapshot());
    cut.back_mut().unwrap().pop();
    store.restore(&mut Chunks(cut)).unwrap_err();
    assert_eq!((store.digest(), store.trouble()), (before, None));
    drop(store);
    assert_eq!(DiskKeyValue::open(&folder, 0).unwrap().digest(), kept);
}
