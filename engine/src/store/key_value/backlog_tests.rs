//! More keys and leases run out at once than one decree removes.

use std::time::Duration;

use super::deadlines::EXPIRED_MAX;
use super::lease::{KeyRange, LeaseId, LeaseReply, LeaseRequest};
use super::living::SKIPPED_MAX;
use super::tests::{CONTEXT, Chunks, chunks_of};
use super::transaction::{self, Action, Expiry, Step, StepReply, replies};
use super::*;
use crate::disk::memory::MemoryFolder;

const LATE: Timestamp = Timestamp(1_000_000_000);

struct Store {
    machine: Box<dyn StateMachine>,
    now: Timestamp,
}

/// An empty store in memory, and one on disk.
fn stores(version: u32) -> [Store; 2] {
    let disk = DiskKeyValue::create(&*MemoryFolder::new(), 1 << 20).unwrap();
    let machines: [Box<dyn StateMachine>; 2] = [Box::new(KeyValue::new()), Box::new(disk)];
    machines.map(|mut machine| {
        machine.enter_version(version);
        let now = Timestamp(1);
        Store { machine, now }
    })
}

impl Store {
    fn begin(&mut self, now: Timestamp) {
        self.now = now;
        self.machine.begin(now);
    }

    fn execute(&mut self, operation: &[u8]) -> Vec<u8> {
        let (time, mut reply) = (self.now, Vec::new());
        self.machine
            .execute(&Context { time, ..CONTEXT }, operation, &mut reply);
        reply
    }

    /// The answers to a question that is ordered, and to one that is not.
    fn ask(&self, question: &[u8]) -> [Vec<u8>; 2] {
        let (mut ordered, mut unordered) = (Vec::new(), Vec::new());
        self.machine.query(question, &mut ordered).unwrap();
        self.machine
            .query_at(self.now, question, &mut unordered)
            .unwrap();
        [ordered, unordered]
    }

    /// Adds keys that live for 10 ms.
    fn fill(&mut self, prefix: &str, count: usize) {
        let keys: Vec<String> = (0..count).map(|n| format!("{prefix}{n:06}")).collect();
        for keys in keys.chunks(4000) {
            let put = Action::Put(b"1", Expiry::After(10));
            self.execute(&steps(
                keys.iter().map(|key| Step::new(key.as_bytes(), put)),
            ));
        }
    }

    /// Leaves `m` as the only key. `a`, `b`, `c` and `d` have run out, behind many others.
    fn make_backlog(&mut self) {
        self.fill("k", 2 * EXPIRED_MAX + 500);
        let put = |key, expiry| Step::new(key, Action::Put(b"41", expiry));
        let later = [b"a", b"b", b"c", b"d"].map(|key| put(key, Expiry::After(11)));
        self.execute(&steps(later.into_iter().chain([put(b"m", Expiry::Never)])));
        self.begin(LATE);
    }

    fn grant(&mut self, ttl_ms: u32, cached: Option<KeyRange>) -> LeaseId {
        let reply = self.execute(&LeaseRequest::Grant { ttl_ms, cached }.to_bytes());
        match LeaseReply::decode(&reply) {
            Ok(LeaseReply::Lasts { lease, .. }) => lease,
            other => panic!("{other:?}"),
        }
    }

    /// The size of its image. Bytes.
    fn bytes(&self) -> usize {
        chunks_of(self.machine.snapshot())
            .iter()
            .map(Vec::len)
            .sum()
    }
}

fn steps<'a>(steps: impl IntoIterator<Item = Step<'a>>) -> Vec<u8> {
    let mut bytes = transaction::begin(false);
    steps.into_iter().for_each(|step| step.encode(&mut bytes));
    bytes
}

fn plain(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}

fn increment(key: &[u8]) -> Vec<u8> {
    let (by, padding) = (1, &[][..]);
    plain(&Operation::Increment { key, by, padding })
}

fn listed(reply: &[u8]) -> (Vec<Vec<u8>>, bool) {
    let Ok(LeaseReply::Keys { keys, has_more }) = LeaseReply::decode(reply) else {
        panic!("{reply:?}");
    };
    (keys.into_iter().map(|(key, _)| key).collect(), has_more)
}

fn list(prefix: &[u8]) -> Vec<u8> {
    let (range, after) = (KeyRange::Prefix(prefix.to_vec()), &[][..]);
    LeaseRequest::List { range, after }.to_bytes()
}

#[test]
fn no_operation_finds_a_key_that_has_run_out() {
    for mut store in stores(2) {
        store.make_backlog();
        let (key, expected, value) = (b"d", None, b"new");
        for (operation, expected) in [
            (plain(&Operation::Get { key: b"a" }), KeyValueReply::Absent),
            (increment(b"b"), KeyValueReply::Number(1)),
            (
                plain(&Operation::Delete { key: b"c" }),
                KeyValueReply::Absent,
            ),
            (
                plain(&Operation::CompareAndSwap {
                    key,
                    expected,
                    value,
                }),
                KeyValueReply::Done,
            ),
        ] {
            assert_eq!(
                KeyValueReply::decode(&store.execute(&operation)),
                Ok(expected)
            );
        }
        // The new values do not inherit the old deadlines.
        for _ in 0..3 {
            let count = store.execute(&steps([Step::new(b"", Action::Count)]));
            assert_eq!(replies(&count).unwrap(), [StepReply::Number(3)]);
            let keys = store.execute(&steps([Step::new(b"", Action::Keys(9))]));
            let expected = [b"b", b"d", b"m"].map(Vec::from).to_vec();
            assert_eq!(replies(&keys).unwrap(), [StepReply::Keys(expected)]);
            store.begin(store.now + Duration::from_millis(1));
        }
    }
}

#[test]
fn no_question_finds_one_unless_it_is_ordered_in_version_1() {
    for version in [1, 2] {
        for mut store in stores(version) {
            store.make_backlog();
            let image = chunks_of(store.machine.snapshot());
            store.machine.restore(&mut Chunks(image)).unwrap();
            store.begin(LATE + Duration::from_millis(1));
            let questions = [
                plain(&Operation::Get { key: b"a" }),
                steps([Step::new(b"", Action::Count)]),
                steps([Step::new(b"a", Action::Keys(9))]),
                list(b""),
            ];
            let [get, count, keys, list] = questions.map(|question| {
                let [ordered, unordered] = store.ask(&question);
                assert_eq!(ordered == unordered, version == 2);
                unordered
            });
            let only = vec![b"m".to_vec()];
            assert_eq!(KeyValueReply::decode(&get), Ok(KeyValueReply::Absent));
            assert_eq!(replies(&count).unwrap(), [StepReply::Number(1)]);
            assert_eq!(replies(&keys).unwrap(), [StepReply::Keys(only.clone())]);
            assert_eq!(listed(&list), (only, false));
        }
    }
}

#[test]
fn operations_of_version_1_find_each_stored_key() {
    for mut store in stores(1) {
        store.make_backlog();
        let sum = store.execute(&increment(b"b"));
        assert_eq!(KeyValueReply::decode(&sum), Ok(KeyValueReply::Number(42)));
        store.fill("n", 10);
        let count = store.execute(&steps([Step::new(b"", Action::Count)]));
        assert_eq!(replies(&count).unwrap(), [StepReply::Number(1515)]);
    }
}

#[test]
fn a_scan_passes_a_bounded_number_of_keys_and_can_continue() {
    let [mut store, _] = stores(2);
    store.fill("k", SKIPPED_MAX + EXPIRED_MAX + 5);
    store.execute(&increment(b"m"));
    store.begin(LATE);
    let [stuck, _] = store.ask(&steps([Step::new(b"", Action::Keys(9))]));
    assert_eq!(replies(&stuck).unwrap(), [StepReply::NoRoom]);
    assert_eq!(listed(&store.ask(&list(b"k"))[1]), (Vec::new(), true));
    assert_eq!(listed(&store.ask(&list(b"j"))[1]), (Vec::new(), false));
    let [_, first] = store.ask(&steps([Step::scan(b"", 9)]));
    let [StepReply::Value(Some(passed))] = replies(&first).unwrap()[..] else {
        panic!("{first:?}");
    };
    let [_, second] = store.ask(&steps([Step::scan(passed, 9)]));
    assert_eq!(
        replies(&second).unwrap(),
        [StepReply::Keys(vec![b"m".to_vec()])]
    );
}

#[test]
fn removal_keeps_up_with_keys_and_leases() {
    let keys = |store: &mut Store, round| store.fill(&format!("{round}:"), 2 * EXPIRED_MAX);
    let leases = |store: &mut Store, _| {
        for _ in 0..2 * EXPIRED_MAX {
            store.grant(10, None);
        }
    };
    let intakes: [fn(&mut Store, u8); 2] = [keys, leases];
    for intake in intakes {
        for mut store in stores(2) {
            let sizes = [0, 1, 2].map(|round| {
                store.begin(store.now + Duration::from_secs(1_000_000));
                intake(&mut store, round);
                store.bytes()
            });
            // Later numbers may take more bytes.
            assert!(sizes[2] <= sizes[0] + sizes[0] / 20, "{sizes:?}");
        }
    }
}

#[test]
fn a_lease_that_has_run_out_is_over_with_its_keys_and_its_cache() {
    for mut store in stores(2) {
        store.fill("k", EXPIRED_MAX);
        for _ in 0..EXPIRED_MAX {
            store.grant(10, None);
        }
        let (lease, key, value) = (store.grant(20, None), b"held", b"7");
        store.execute(&LeaseRequest::Put { lease, key, value }.to_bytes());
        store.grant(20, Some(KeyRange::Key(b"cached".to_vec())));
        store.begin(LATE);
        for shown in store.ask(&LeaseRequest::Show(lease).to_bytes()) {
            assert_eq!(LeaseReply::decode(&shown), Ok(LeaseReply::Ended));
        }
        for key in [&b"held"[..], b"cached"] {
            let sum = store.execute(&increment(key));
            assert_eq!(KeyValueReply::decode(&sum), Ok(KeyValueReply::Number(1)));
        }
    }
}

#[test]
fn a_roll_back_undoes_the_removals() {
    for mut store in stores(2) {
        store.make_backlog();
        let before = store.machine.digest();
        store.machine.undo().unwrap().savepoint();
        store.execute(&increment(b"b"));
        store.fill("n", 100);
        store.machine.undo().unwrap().roll_back();
        assert_eq!(store.machine.digest(), before);
    }
}

#[test]
fn keys_that_wait_for_their_removal_wake_all_watches() {
    for mut store in stores(3) {
        store.fill("k", EXPIRED_MAX + 1);
        store.machine.take_changed_keys(&mut Vec::new());
        for names_all in [false, true] {
            store.begin(LATE);
            assert_eq!(store.machine.take_changed_keys(&mut Vec::new()), names_all);
        }
    }
}
